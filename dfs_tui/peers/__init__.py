"""The Peers view: the connections between nodes."""
