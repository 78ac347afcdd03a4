"""Runs every verb that prints JSON on a running cluster, and lists the fields that came and what was in them.

    python -m tests.released.json_output > tests/released/printed.json

lists those of the last released program. `test_json_output.py` compares them with today's, and names the verbs that
need more than a running cluster.
"""

import contextlib
import io
import json
import os
import re
import sys
import tempfile
from pathlib import Path
from typing import Any
from unittest import mock

from dfs_core.cli.main import main
from dfs_core.local import LocalCluster

from .archives import running
from .names import written
from .program import LAST_COMMIT, run_here_or_there

_AN_ID = re.compile("[0-9a-f]{64}")
_SAY_HOW_IT_IS = ("check", "doctor", "health", "repair", "scrub", "verify")  # by their exit code, too


# In the order in which they run; {node} is n3, {line} an invitation.
RUNS = """
store file
store -r . --prefix tree
rm file
rm -r tree
restore file
restore -r tree --dry-run
restore -r tree
ls
find file
stat file --chunks
history file
verify file
status
health
health --items
peers
invite
layout
layout show
layout set {node} --zone attic
settings
settings copies
access create somebody
access list
alerts add mail cat
alerts list
alerts test
check . tree
diff tree --from 1d
doctor
du
copies tree 2 --yes
copies
free
lost
queue
sync . tree
collect --dry-run
scrub
repair
workers
rotate
recovery snapshot
recovery snapshot --list
init --data-dir other --listen 127.0.0.1:0
join {line} --data-dir operator
local status
local up
"""


def fields(cluster: LocalCluster, folder: Path) -> dict[str, Any]:
    """By command line: the type of each field of what it printed. `folder` is for files that this makes."""
    (folder / "file").write_bytes(b"content" * 1000)
    (invited,) = _printed(cluster, folder, "invite", "--role", "operator", "--json")
    values = {"node": cluster.node("n3").node_id[:12], "line": invited["line"]}
    found = {}
    for line in RUNS.strip().splitlines():
        as_json = () if line.startswith("rm ") else ("--json",)
        found[line] = _shape(_printed(cluster, folder, *line.format(**values).split(), *as_json))
    return {line: shape for line, shape in found.items() if shape != [{}]}


def _printed(cluster: LocalCluster, folder: Path, *words: str) -> list[Any]:
    """The objects on standard output, one a line. AssertionError: the command failed."""
    printed, said = io.TextIOWrapper(io.BytesIO()), io.TextIOWrapper(io.BytesIO())
    variables = {"DFS_HOME": str(cluster.root.parent), "DFS_MDNS": "off"}
    with (
        mock.patch.dict(os.environ, variables),
        mock.patch.object(sys, "stderr", said),
        contextlib.redirect_stdout(printed),
        contextlib.chdir(folder),
    ):
        code = main(words)
    assert code == 0 or words[0] in _SAY_HOW_IT_IS, (words, said.buffer.getvalue().decode())
    return [json.loads(line) for line in printed.buffer.getvalue().splitlines() if "--json" in words]


def _shape(value: Any) -> Any:
    """Types instead of values; of a list, what its items have in common."""
    if isinstance(value, list):
        items: Any = {}
        for item in value:
            items = _joined(items, _shape(item))
        return [items]
    if isinstance(value, dict):
        if value and all(_AN_ID.fullmatch(name) for name in value):
            return {"an id": _shape(list(value.values()))[0]}
        return {name: _shape(item) for name, item in value.items()}
    return "none" if value is None else "number" if type(value) in (int, float) else type(value).__name__


def _joined(one: Any, other: Any) -> Any:
    if isinstance(one, dict) and isinstance(other, dict):
        return {name: _joined(one.get(name, "none"), other.get(name, "none")) for name in {**one, **other}}
    if isinstance(one, list) and isinstance(other, list):
        return [_joined(one[0], other[0])]
    return other if one in ("none", {}, [{}]) else one


def made() -> dict[str, Any]:
    """The fields that this program prints, with a new cluster."""
    with tempfile.TemporaryDirectory(prefix="dfs-") as name, running(Path(name)) as cluster:
        work = Path(name, "work")
        work.mkdir()
        return fields(cluster, work)


if __name__ == "__main__":
    run_here_or_there("tests.released.json_output", lambda: written(made()), LAST_COMMIT)
