"""The parts of the Home view: the map of nodes and connections, health, the newest files and traffic."""
