"""The Log view: events from the nodes, incidents, and the user's actions."""
