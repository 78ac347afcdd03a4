"""The client's two SQLite databases about local files: the stat cache and the sync base.

Either may be lost, damaged or out of date at any time. It is then recreated empty, and files are read again.
"""
