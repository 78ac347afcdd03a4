"""Run a few seeds of the recovery simulation. `make recoveries` runs many more."""

import pytest

from tests.simulation.emergencies import simulate_recovery


@pytest.mark.parametrize("seed", [4, 80])
@pytest.mark.model
def test_no_recovery_procedure_makes_a_readable_file_unreadable(seed):
    simulate_recovery(seed)
