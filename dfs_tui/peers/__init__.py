"""The box Peers of the Nodes view: the connections between nodes."""
