"""The Textual app that ties the views together, with its controllers, command line, settings and status lines."""
