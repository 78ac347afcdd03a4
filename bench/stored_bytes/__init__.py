"""Count the bytes that dfs and other programs store and send for real files and typical edits. See `__main__.py`."""
