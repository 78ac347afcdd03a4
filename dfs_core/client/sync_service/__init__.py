"""Folders that are kept the same with the store, after each start of the machine (`dfs-core folder`).

`listed` has the list that a person makes, `state` what is known of each folder, and `runner` the process that keeps all
of them the same. The process only reads the list, and is the only one that writes the states.
"""
