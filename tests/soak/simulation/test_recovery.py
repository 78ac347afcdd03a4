"""Run a few seeds of the recovery simulation. `make soak WHAT=recoveries` runs many more."""

import pytest

from tests.soak.simulation.emergencies import simulate_recovery
from tests.soak.simulation.fires import SITUATIONS


@pytest.mark.parametrize("seed", [4, 80, 281])  # in 281, an older snapshot arrives last, and has the later date
@pytest.mark.model
def test_no_recovery_procedure_makes_a_readable_file_unreadable(seed):
    simulate_recovery(seed)


@pytest.mark.model
def test_a_recovery_returns_or_names_every_file_on_the_surviving_disks():
    steps, _ = simulate_recovery(35)
    assert set(SITUATIONS) <= set(steps), "the seed has moved: choose an odd one that has all situations"
