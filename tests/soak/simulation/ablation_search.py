"""Search for the seeds of a simulation that fail without a rule."""

import logging
import sys
from collections.abc import Mapping
from unittest.mock import patch

from tests.soak.simulation.seeds import try_seed

SEARCH_SEEDS = 600

Replacement = tuple[object, str, object]  # the owner of a function, its name, and a function that omits the rule


def first_failure(kind: str, replacement: Replacement) -> str:
    """Return the first seed that fails only with `replacement`, with its error, or "" if there is none."""
    for seed in range(1, SEARCH_SEEDS + 1):
        with patch.object(*replacement):
            error = try_seed(seed, kind=kind).error
        if error and not try_seed(seed, kind=kind).error:
            return f"seed {seed}: {[line for line in error.splitlines() if 'Error' in line][-1].strip()}"
    return ""


def print_first_failures(kind: str, ablations: Mapping[str, Replacement]) -> int:
    """Search for each rule on the command line, or else for all. Return 1 if no seed exposes one of them."""
    logging.disable()
    unexposed = 0
    for name in sys.argv[1:] or ablations:
        failure = first_failure(kind, ablations[name])
        unexposed += not failure
        print(f"{kind}: {name}: {failure or 'no seed exposes it'}", flush=True)
    return int(unexposed > 0)
