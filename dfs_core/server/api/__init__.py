"""Handlers for the requests of clients: files, keys, settings and status. `server/dispatch.py` routes to them."""
