"""The parts of the Home view: the map of nodes and connections, health and the newest files."""
