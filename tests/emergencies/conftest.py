"""The procedures of docs/emergencies.md that take too long for `make test`. `make emergencies` runs them."""

from tests.support.emergencies import site

__all__ = ["site"]
