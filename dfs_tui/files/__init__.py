"""The dashboard's Files view: browse the cluster's files and folders, preview them, and manage their versions.

`cluster/key_feed.py` keeps the list of keys complete, and `copy_counter.py` their copies current; a pane names its rows
in `shown_files`. While the list is loading, a missing key proves nothing unless its folder `is_listed`, so an action
that looks at the list first waits through `listing_waits.py`.

The lists have a `KeyRow` (`key_row.py`) in place of each `KeyEntry`, so a new number that they show needs a field
there. A text also needs a column in `key_index.py`, like `author`. The details of the selected file have the whole
entry.
"""
