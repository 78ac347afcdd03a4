"""The stages of starting a node: open its data directory, build its parts, and register their handlers."""
