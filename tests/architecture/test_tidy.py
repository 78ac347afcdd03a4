"""Conventions that apply to the whole code base, checked automatically."""

import ast
import re
import subprocess
from functools import cache

import pytest

from .source_tree import ROOT, Source, sources, sources_with, text_of, tracked_files

pytestmark = pytest.mark.xdist_group("source tree")  # one worker parses it, once


def lines_with(pattern: str, endings: tuple[str, ...] = ("",)) -> str:
    found = []
    for name in tracked_files():
        text = text_of(name) if name.endswith(endings) else None
        if text and re.search(pattern, text):
            lines = enumerate(text.splitlines(), 1)
            found += [f"{name}:{number}: {line.strip()[:120]}" for number, line in lines if re.search(pattern, line)]
    return "\n".join(found)


def test_no_file_has_a_todo_marker():
    marks = r"\b(TO" + r"DO|FIX" + r"ME|XX" + r"X|HA" + r"CK)\b"
    assert not lines_with(marks, (".py", ".md", ".toml", ".tcss", "Makefile", "run"))


MAY_SKIP = {
    "tests/architecture/test_tidy.py",
    "tests/quick.py",  # only when time runs out
    "tests/support/programs.py",  # `require`, and never in CI
}


def test_no_test_is_skipped_or_expected_to_fail():
    marks = re.compile(r"pytest\.(mark\.)?(skip|xfail|importorskip)|mark\.skipif|collect_ignore")
    wrong = {name for name in tracked_files() if name.startswith("tests/") and marks.search(text_of(name) or "")}
    assert not wrong - MAY_SKIP, "use the mark `needs`"


def swallows(handler: ast.ExceptHandler) -> bool:
    """Return whether the handler catches BaseException, and so cancellation, without raising at its end."""
    named = isinstance(handler.type, ast.Name) and handler.type.id == "BaseException"
    return named and not isinstance(handler.body[-1], ast.Raise)


def test_cancellation_is_never_swallowed():
    wrong = [
        f"{source.path}:{node.lineno}"
        for source in sources_with("BaseException")
        for node in source.nodes
        if isinstance(node, ast.ExceptHandler) and swallows(node)
    ]
    assert not wrong, wrong


IMPURE = r"\b(time\.(time|monotonic|perf_counter|sleep)|datetime\.now|os\.urandom|uuid\.\w+)\b"


@cache
def calls(source: Source) -> list[tuple[int, str]]:
    return [
        (node.lineno, f"{node.func.value.id}.{node.func.attr}")
        for node in source.nodes
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and isinstance(node.func.value, ast.Name)
    ]


def test_the_core_uses_only_injected_clocks_and_randomness():
    """Simulated code must replay from a seed, so it may use no clock but `dfs_core.clock` and no global randomness."""
    packages = ("cli/", "local/", "client/", "sync/", "gateway/", "mount/", "s3_import/", "reader/", "clock.py")
    shell = tuple(f"dfs_core/{each}" for each in packages)
    wrong = []
    for source in sources_with(IMPURE):
        if source.path.startswith(shell) or not source.path.startswith("dfs_core/"):
            continue
        wrong += [f"{source.path}:{line}: {name}" for line, name in calls(source) if re.fullmatch(IMPURE, name)]
    assert not wrong, "\n".join(wrong)


def test_no_module_uses_the_global_random_generator():
    wrong = [
        f"{source.path}:{line}: {name}"
        for source in sources_with("random")
        for line, name in calls(source)
        if re.match(r"^random\.[a-z]", name)
    ]
    wrong += [
        f"{source.path}:{node.lineno}: from random import {alias.name}"
        for source in sources_with("random")
        for node in source.nodes
        if isinstance(node, ast.ImportFrom) and node.module == "random"
        for alias in node.names
        if alias.name not in ("Random", "SystemRandom")
    ]
    assert not wrong, "\n".join(wrong)


# The patterns are split so that this file does not match them.
FORBIDDEN_TEXT = {
    "a path of one machine": r"(?<![\w.~-])/(?:ro" + r"ot|wo" + r"rk|work" + r"space|bui" + r"lds|Us" + r"ers/\w+)/\w",
    "a temporary path of one machine": r"/tmp/(?:ve" + r"nv|pl" + r"an|bash" + r"_jobs)",
    "a package host": r"(?:pypi\.o" + r"rg|pythonhosted\.o" + r"rg|npmjs\.o" + r"rg|proxy\.golang\.o" + r"rg)",
    "a package index": r"(?:index-u" + r"rl|trusted-ho" + r"st|PIP_IND" + r"EX)",
}


@pytest.mark.parametrize("what", FORBIDDEN_TEXT)
def test_no_file_contains_a_local_path_or_package_host(what):
    assert not lines_with(FORBIDDEN_TEXT[what])


@cache
def files_in_git() -> set[str]:
    command = ["git", "-c", f"safe.directory={ROOT}", "ls-files", "-z"]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    return {name for name in listed.split("\0") if (ROOT / name).is_file()}


@pytest.mark.needs("history")
def test_these_checks_see_every_file_in_git():
    assert not files_in_git().difference(tracked_files()), "add them to the lists in source_tree.py"


MAY_USE_PRIVATE_NAMES = {
    "tests/support/virtual_time.py": "it turns data lanes off",
    "tests/world.py": "it restarts a node whose work ends for a conversion",
    "tests/cluster/server/autolock/test_lock_keepers.py": "it starts a node's process without signals and logging",
    "tests/unit/tui/app_driver.py": "it reads the screen from Textual's compositor",
    "tests/unit/tui/quick_textual.py": "it adds caches to Textual",
    "tests/unit/tui/random_input/__main__.py": "it collects all errors, and disables quitting",
    "tests/unit/tui/random_input/user.py": "it resizes the window of Textual",
    "tests/soak/simulation/test_vault_copies.py": "it disables the rules of restore points",
    "tests/unit/tui/virtual_pilot.py": "it runs the frame timer of Textual",
    "tests/unit/server/files/test_transfer_costs.py": "it counts the calls of syncfs",
    "tests/unit/server/creation/test_cluster_join.py": "it cuts a join off between two steps",
    "tests/unit/transport/test_data_lanes.py": "it shortens the timeout of a blocked socket",
    "tests/cluster/server/recovery/test_disaster.py": "it disables a rule for promoting learners",
    "tests/cluster/replication/log/test_lost_entries.py": "it disables rules that keep numbers unique",
    "tests/cluster/model/consensus/test_raft_ablation.py": "it disables rules of Raft",
    "tests/cluster/model/consensus/test_raft_scenarios.py": "it disables rules of Raft",
    "tests/cluster/server/members/test_rejected_nodes.py": "it disables the screening of clones",
    "tests/soak/simulation/alert_ablations.py": "it disables the rules of alerts",
    "tests/soak/simulation/procedures.py": "it interrupts recovery commands between their steps",
    "tests/system/emergencies/test_interrupted_force.py": "it cuts force-quorum off between two steps",
    "tests/unit/tui/transfers/test_drop_handler.py": "it delays the clock of a timer of Textual",
    "tests/soak/simulation/recovery_ablations.py": "it disables the rules of recovery",
    "tests/support/shim.py": "it imports `_signal` of the standard library, not the name in dfs",
    "tests/soak/sync_model/computer.py": "it gives each computer its own mount table",
    "tests/unit/catalog/test_damage.py": "it disables safeguards of the databases",
    "tests/unit/crypto/test_seal.py": "it removes the associated data from a seal",
    "tests/unit/replication/chunks/test_gc_fence.py": "it disables the guard of a new member's first query",
    "tests/unit/server/files/test_compression.py": "it derives a chunk's secret from the uncompressed content",
    "tests/unit/store/local/test_packs_crash.py": "it disables safeguards of the packs",
}
# Private names that a file defines: with `def` or `class`, at module level, or as an attribute of `self`.
_DEFINED = re.compile(r"(?:def |class |self\.|^)(_(?!_)\w+)", re.MULTILINE)
# Private names that a file uses: as an attribute of another object, in an import, or in a string for `monkeypatch`.
_USED = re.compile(r"(?:(?<!self)\.|import (?:.*, )?|^    |(?<!r)\")(_(?!_)\w+)", re.MULTILINE)


def private_of_ours(text: str, ours: set[str]) -> set[str]:
    return ours.intersection(_USED.findall(text)).difference(_DEFINED.findall(text))


def test_tests_use_no_private_names_of_the_program():
    """Otherwise a refactoring would break tests although behaviour has not changed."""
    ours = {name for source in sources() for name in _DEFINED.findall(source.text)} - {"_replace"}
    tests = [name for name in tracked_files() if re.match(r"tests/.*\.py$", name)]
    found = {name: used for name in tests if (used := private_of_ours(text_of(name) or "", ours))}
    assert not {name: used for name, used in found.items() if name not in MAY_USE_PRIVATE_NAMES}
    assert not MAY_USE_PRIVATE_NAMES.keys() - found.keys(), "remove these files from MAY_USE_PRIVATE_NAMES"
