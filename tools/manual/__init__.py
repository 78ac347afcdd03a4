"""Generators for the parts of the manual that are derived from the code. `make refresh` runs them."""
