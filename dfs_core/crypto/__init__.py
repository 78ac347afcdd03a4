"""Encryption, secrets and node identities. Nothing in this package opens files or sockets."""
