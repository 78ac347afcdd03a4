"""Each procedure of docs/emergencies.md has a test. `make suite WHAT=emergencies` runs those."""

from importlib import import_module
from pathlib import Path

import pytest

from tests.support.emergencies import FOLLOWED, PROCEDURES

NO_PROCEDURES = ("What happened?", "What happened", "Disasters", "What cannot be saved")
NO_PROCEDURES += ("Rare recoveries", "Files that only a vault lists", "Special cases of `force-quorum`")
NO_PROCEDURES += ("Files that the cluster has lost", "Files whose newest version is not on the vaults")


@pytest.mark.smoke
def test_every_procedure_and_console_block_of_the_page_has_a_test():
    for path in (Path(__file__).parents[2] / "system/emergencies").glob("test_*.py"):
        import_module(f"tests.system.emergencies.{path.stem}")
    on_the_page = {title: len(procedure.blocks) for title, procedure in PROCEDURES.items()}
    assert on_the_page == dict.fromkeys(NO_PROCEDURES, 0) | FOLLOWED
