"""Folders of this machine that are kept the same with the store."""
