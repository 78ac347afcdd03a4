"""Handlers for the requests of clients: files, keys, settings and status. `dispatch` routes requests to them."""
