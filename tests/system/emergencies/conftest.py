"""The procedures of docs/emergencies.md that take too long for `make test`. `make suite WHAT=emergencies` runs them.

The tests also follow docs/reference/recovery-cases.md. They run on four node processes that hold a file of 40 chunks,
take the commands from the page, and answer questions on a terminal.

A new section, table row or console block of these pages needs a test that names it with `@follows`, or `make scenarios`
fails. `dashboard/` follows each emergency and each state of a machine on the dashboard's screen.
"""

from tests.support.emergencies import site

__all__ = ["site"]
