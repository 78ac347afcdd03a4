"""Starting and stopping the dashboard: the splash screen, the terminal driver, and shutdown on signals."""
