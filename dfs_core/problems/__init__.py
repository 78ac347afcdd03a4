"""What can be wrong, and how dfs says it: the type `Problem`, the table of its kinds, and the advice.

This package lies below all others, so that the part that notices a problem also words it. `dfs_core.server.problems`
collects the problems of a cluster, and `dfs_core.doctor` adds those of the user's machine. Every command imports
`advice`, so this file imports nothing.

No code searches a message. An error that a program must tell apart gets a field, and its advice is passed as an
`Explanation` (`explained` in `advice.py`). Only `text_parsers.py` reads texts: those that are stored, and those of
channels without fields, such as the event log, a peer's goodbye and a child's error output.

A new kind of problem touches up to five files; then run `make refresh`:

1. Its entry in a table of kinds, such as `cluster_kinds.py`.
2. The code that detects it, in a check of `doctor/` or of the list ('How a problem reaches the owner' in design.md).
3. The call that registers the check, if that is new; for most of the list, in `server/problems/check_registration.py`.
4. `dfs_tui/home/remedies.py`: the dashboard's steps in `STEPS`, if the advice names a `dfs-core` command.
5. `tests/cluster/problems`: a row that causes the problem and removes its cause. If a node reports it about itself,
   also a row in `serving_table.py`, which decides whether its machine may keep the shared address.
"""
