"""Repair, upgrade and migrate the databases of a node: its log, its catalog and its own state."""
