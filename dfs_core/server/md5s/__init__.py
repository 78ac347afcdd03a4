"""The MD5s of stored contents, which dfs itself does not use. rclone compares files by them.

They are computed on request, and are not in the log: a read must not need a majority, or make the log grow.
"""
