"""The parts of the Home view: the map of nodes and connections, health and the newest files.

`layouts.py` places the cards and the lines between them. The dialog "To do" is here too.
"""
