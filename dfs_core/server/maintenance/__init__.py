"""Background maintenance of a node: repair, garbage collection, health reports and alerts."""
