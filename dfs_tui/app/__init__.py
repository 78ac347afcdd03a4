"""The Textual app that ties the views together, with its controllers, command line, settings and status lines.

`event_bridge.py` applies events in batches, four times a second, and builds the view model. Expensive frames lower the
frame rate (`frame_pacer.py`). Ages are redrawn once a second, and every five seconds while nothing happens. A key or
paste waits for the effect of the one before it (`key_queue.py`). The layouts of the views Home and Nodes are here too.
"""
