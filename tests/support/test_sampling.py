"""The samples that the marks `pairwise` and `sampled` take of a table."""

import json
import shutil
import subprocess
import sys
from itertools import combinations, product

import pytest

from tests.support import sampling

TABLE = """
import pytest

@pytest.mark.MARK(once_failed=["3-3-2"])
@pytest.mark.parametrize("c", range(4))
@pytest.mark.parametrize("b", range(4))
@pytest.mark.parametrize("a", range(4))
def test_table(a, b, c): ...
"""


def pairs_of(cases):
    return {pair for case in cases for pair in combinations(enumerate(case), 2)}


def sample(folder, mark):
    (folder / "test_it.py").write_text(TABLE.replace("MARK", mark))
    (folder / "tests").mkdir()
    (folder / sampling.MUTANTS).write_text(json.dumps({"noticed": [{"test": "test_it.py::test_table[3-2-2]"}]}))
    shutil.copy(sampling.__file__, folder)
    command = [sys.executable, "-m", "pytest", "-p", "sampling", "--collect-only", "-q"]
    listed = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout
    return [line.partition("[")[2].removesuffix("]").split("-") for line in listed.splitlines() if "::" in line]


@pytest.mark.slow
@pytest.mark.parametrize("mark", sampling.MARKS)
def test_the_sample_is_small_and_has_the_cases_that_have_caught_a_fault(tmp_path, mark):
    cases = sample(tmp_path, mark)
    if mark == "pairwise":
        assert pairs_of(cases) == pairs_of(product("0123", repeat=3))
    else:
        assert 3 * len(cases) >= 4**3
    assert ["3", "3", "2"] in cases
    assert ["3", "2", "2"] in cases
    assert len(cases) < 32
