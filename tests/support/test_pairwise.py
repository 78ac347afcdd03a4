"""The sample that the mark `pairwise` takes of a cross product."""

import json
import shutil
import subprocess
import sys
from itertools import combinations, product

import pytest

from tests.support import pairwise

TABLE = """
import pytest

@pytest.mark.pairwise(once_failed=["3-3-2"])
@pytest.mark.parametrize("c", range(4))
@pytest.mark.parametrize("b", range(4))
@pytest.mark.parametrize("a", range(4))
def test_table(a, b, c): ...
"""


def pairs_of(cases):
    return {pair for case in cases for pair in combinations(enumerate(case), 2)}


@pytest.mark.slow
def test_the_sample_has_every_pair_and_the_cases_that_have_caught_a_fault(tmp_path):
    (tmp_path / "test_it.py").write_text(TABLE)
    (tmp_path / "tests").mkdir()
    (tmp_path / pairwise.MUTANTS).write_text(json.dumps({"noticed": [{"test": "test_it.py::test_table[3-2-2]"}]}))
    shutil.copy(pairwise.__file__, tmp_path)
    command = [sys.executable, "-m", "pytest", "-p", "pairwise", "--collect-only", "-q"]
    listed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    cases = [line.partition("[")[2].removesuffix("]").split("-") for line in listed.splitlines() if "::" in line]
    assert pairs_of(cases) == pairs_of(product("0123", repeat=3))
    assert ["3", "3", "2"] in cases
    assert ["3", "2", "2"] in cases
    assert len(cases) < 32
