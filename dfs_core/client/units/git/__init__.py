"""What dfs knows about git directories. git itself is never run.

`names` says which files are git's own, `state` reads one side's refs, and `rules` decides which side's state counts and
what survives of the other. `upload`, `download` and the sync's `plan.repository_units` apply these decisions.
"""
