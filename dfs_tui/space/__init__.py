"""The box Space of the Nodes view: what uses the space of the nodes, when it is freed, and how to free it now."""
