"""Small promises about all the code, so that nobody has to remember them."""

import ast
import re
from functools import cache

import pytest

from .source_tree import Source, sources, sources_with, text_of, tracked_files

pytestmark = pytest.mark.xdist_group("source tree")  # one worker parses it, once


def lines_with(pattern: str, endings: tuple[str, ...] = ("",)) -> str:
    found = []
    for name in tracked_files():
        text = text_of(name) if name.endswith(endings) else None
        if text and re.search(pattern, text):
            lines = enumerate(text.splitlines(), 1)
            found += [f"{name}:{number}: {line.strip()[:120]}" for number, line in lines if re.search(pattern, line)]
    return "\n".join(found)


def test_nothing_is_left_to_be_done_later():
    marks = r"\b(TO" + r"DO|FIX" + r"ME|XX" + r"X|HA" + r"CK)\b"
    assert not lines_with(marks, (".py", ".md", ".toml", ".tcss", "Makefile", "run"))


MAY_SKIP = {
    "tests/architecture/test_tidy.py",
    "tests/moving/test_documents.py",  # without the servers of other stores
    "tests/quick.py",  # only for want of time
    "tests/unit/server/test_receivers.py",  # without the mail programs of some systems
}


def test_no_test_is_skipped_or_expected_to_fail():
    marks = re.compile(r"pytest\.(mark\.)?(skip|xfail|importorskip)|mark\.skipif")
    wrong = {name for name in tracked_files() if name.startswith("tests/") and marks.search(text_of(name) or "")}
    assert wrong <= MAY_SKIP


def swallows(handler: ast.ExceptHandler) -> bool:
    """It catches BaseException, and so cancellation, and does not raise it again at its end."""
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


def test_the_core_is_told_the_time_and_handed_its_dice():
    """What the simulation runs must replay from a seed: no clock but `dfs_core.clock`, no dice of the whole process."""
    shell = tuple(f"dfs_core/{each}" for each in ("cli/", "local/", "client/", "gateway/", "s3_import/", "clock.py"))
    wrong = []
    for source in sources_with(IMPURE):
        if source.path.startswith(shell) or not source.path.startswith("dfs_core/"):
            continue
        wrong += [f"{source.path}:{line}: {name}" for line, name in calls(source) if re.fullmatch(IMPURE, name)]
    assert not wrong, "\n".join(wrong)


def test_nobody_rolls_the_dice_of_the_whole_process():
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


# Split so that this file does not name what it forbids.
FORBIDDEN_TEXT = {
    "a path of one machine": r"(?<![\w.~-])/(?:ro" + r"ot|wo" + r"rk|work" + r"space|bui" + r"lds|Us" + r"ers/\w+)/\w",
    "a temporary path of one machine": r"/tmp/(?:ve" + r"nv|pl" + r"an|bash" + r"_jobs)",
    "a package host": r"(?:pypi\.o" + r"rg|pythonhosted\.o" + r"rg|npmjs\.o" + r"rg|proxy\.golang\.o" + r"rg)",
    "a package index": r"(?:index-u" + r"rl|trusted-ho" + r"st|PIP_IND" + r"EX)",
}


@pytest.mark.parametrize("what", FORBIDDEN_TEXT)
def test_no_file_names_the_place_where_it_was_made(what):
    assert not lines_with(FORBIDDEN_TEXT[what])


def test_no_lock_file_is_handed_on():
    """A lock file names the host that its author's packages came from."""
    locks = {"poetry.lock", "uv.lock", "Pipfile.lock", "pdm.lock", "requirements.lock"}
    assert not [name for name in tracked_files() if name.rpartition("/")[2] in locks]


MAY_REACH_IN = {
    "tests/cluster/test_raft_ablation.py": "it takes rules out of Raft",
    "tests/cluster/test_raft_scenarios.py": "it takes rules out of Raft",
    "tests/unit/catalog/test_damage.py": "it takes safeguards out of the databases",
    "tests/unit/crypto/test_seal.py": "it takes the associated data out of a seal",
    "tests/unit/store/test_packs_crash.py": "it takes safeguards out of the packs",
}
# Names that are defined: by `def` and `class`, in a module, or for the object's own use.
_DEFINED = re.compile(r"(?:def |class |self\.|^)(_(?!_)\w+)", re.MULTILINE)
# Names that are used: of another object, from another module, or as the string that `monkeypatch` gets.
_USED = re.compile(r"(?:(?<!self)\.|import (?:.*, )?|^    |(?<!r)\")(_(?!_)\w+)", re.MULTILINE)


def private_of_ours(text: str, ours: set[str]) -> set[str]:
    return ours.intersection(_USED.findall(text)).difference(_DEFINED.findall(text))


def test_tests_use_no_private_names_of_the_program():
    """Otherwise a change of structure looks like a broken promise."""
    ours = {name for source in sources() for name in _DEFINED.findall(source.text)} - {"_replace"}
    tests = [name for name in tracked_files() if re.match(r"tests/.*\.py$", name)]
    found = {name: used for name in tests if (used := private_of_ours(text_of(name) or "", ours))}
    assert not {name: used for name, used in found.items() if name not in MAY_REACH_IN}
    assert not MAY_REACH_IN.keys() - found.keys(), "they need not be listed any more"
