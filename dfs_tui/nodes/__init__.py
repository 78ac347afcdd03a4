"""The Nodes view: the state and load of each node, and the actions on nodes."""
