"""The only package that uses private names of Textual. Check it whenever the version of Textual changes.

docs/internals/decisions/0060-dashboard.md says what each use is for.
"""
