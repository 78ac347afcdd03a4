"""Turning autolock on and off, and unlocking a node with the help of the others."""
