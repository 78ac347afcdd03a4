"""What the command line and the dashboard both print or parse."""
