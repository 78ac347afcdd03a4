"""The Logs, Timeline and Activity views: events from the nodes, incidents, and the user's actions."""
