"""What can be wrong, and how dfs says it: the type `Problem`, the table of its kinds, and the advice.

This package lies below all others, so that the part that notices a problem also words it. `dfs_core.server.problems`
collects the problems of a cluster, and `dfs_core.doctor` adds those of the user's machine. Every command imports
`advice`, so this file imports nothing.
"""
