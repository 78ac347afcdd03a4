"""Move, copy, remove and restore files within the cluster, for the commands, the dashboard and fsspec.

Each operation has two stages. A function `plan_...` only reads, raises the error of an operation that would be refused,
and returns a plan with typed warnings. The plan's `execute` then makes the changes, and records them in an `Outcome`.
A front end asks the user in between, and displays the results.
"""
