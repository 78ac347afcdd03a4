"""Connections ("links") between nodes and from clients: the wire protocol, sockets, TLS, and the peer mesh."""
