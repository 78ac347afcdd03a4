"""Serve the dashboard to a web browser (`dfs-tui --web`)."""
