"""This machine's own node: create a real cluster or join one, start the node, and read its log."""
