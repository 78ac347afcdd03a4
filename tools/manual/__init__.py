"""Generators for the parts of the manual that are derived from the code. `make docs` runs them."""
