"""Build the Debian package and the relocatable archive of dfs (`make packages`).

Both contain the same tree, with its own Python, so that an upgrade of the system's Python cannot break a node.
`runtime` assembles Python and the libraries, `tree` adds dfs, and `formats` wraps the result.
"""
