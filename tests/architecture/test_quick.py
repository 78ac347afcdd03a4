"""`make suite WHAT=quick` finds the tests of a changed module."""

import pytest

from tests.quick import nearest

from .source_tree import ROOT


@pytest.mark.parametrize("module", ["keeper", "kept_keys"])
def test_a_cluster_test_that_imports_the_module_precedes_the_other_tests_of_its_package(module, monkeypatch):
    monkeypatch.chdir(ROOT)
    found = nearest([f"dfs_core/server/autolock/{module}.py"])
    assert found.index("tests/cluster/server/autolock/test_keepers.py") < found.index(
        "tests/unit/server/members/test_addresses.py"
    )
