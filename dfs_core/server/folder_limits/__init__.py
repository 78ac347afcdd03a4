"""Enforce the limit of an operator to folders (`model/members/folder_limit.py`).

Such an operator learns no name or content from outside its folders, and changes nothing there. Everything that is not
listed is forbidden: `request_table` lists its requests, `replies` the messages that it gets, and `status_fields` what
it sees of the cluster. `gate` applies all three, so that handlers need not know of limits. Only a handler that searches
all keys must keep to `Exchange.folder_limit`.

A path outside the folders is refused, and never answered with an empty list: a sync would take that for a deletion.
"""
