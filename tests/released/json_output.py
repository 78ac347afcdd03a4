"""Run every command that prints JSON against a live cluster, and list the fields of its output with their types.

    python -m tests.released.json_output > tests/released/printed.json

records the fields of the last release. `test_json_output.py` compares them with the current ones, and lists the
commands that need more than a running cluster.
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
from .program import LAST_RELEASE, run_here_or_there

_AN_ID = re.compile("[0-9a-f]{64}")
_STATUS_COMMANDS = ("check", "doctor", "health", "repair", "scrub", "verify")  # a non-zero exit code is a finding


# In the order in which they run; {node} is n3, {line} an invitation.
RUNS = """
store file
put file --key other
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
layout groups
layout set {node} --zone attic
settings
settings copies
access create somebody --bucket tree
access list
alerts add mail cat
alerts test
expect file 3d
expect
dismiss no_vault
dismiss
quota tree 1G
quota
shared-address set 192.0.2.100 --name files.example.org
shared-address
shared-address replace-authority --yes
shared-address unset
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
gc --dry-run
scrub
repair
workers
workers pause scrub
alerts mute worker_paused
alerts list
workers resume scrub
disk add ../disk --capacity 100M
disk
disk list
disk remove ../disk
autolock status
rotate
recovery snapshot
recovery snapshot --list
init --data-dir other --listen 127.0.0.1:0
join {line} --data-dir operator
local status
local up
"""
OF_STOPPED_NODE = "recovery force-quorum --yes"  # on n1, after the loss of the others


def fields(cluster: LocalCluster, folder: Path) -> dict[str, Any]:
    """Return the type of each output field, by command line. `folder` is the commands' working directory."""
    (folder / "file").write_bytes(b"content" * 1000)
    values = {"node": cluster.node("n3").node_id[:12]}
    found = {}
    for line in RUNS.strip().splitlines():
        if "{line}" in line:  # only now, because `rotate` ends earlier invitations
            (invited,) = _printed(cluster, folder, "invite", "--role", "operator", "--json")
            values["line"] = invited["line"]
        as_json = () if line.startswith("rm ") else ("--json",)
        found[line] = _shape(_printed(cluster, folder, *line.format(**values).split(), *as_json))
    return {line: shape for line, shape in found.items() if shape != [{}]}


def _printed(cluster: LocalCluster, folder: Path, *words: str) -> list[Any]:
    """Run a command and return the JSON objects that it printed, one per line. Raises AssertionError if it fails."""
    printed, stderr = io.TextIOWrapper(io.BytesIO()), io.TextIOWrapper(io.BytesIO())
    variables = {"DFS_HOME": str(cluster.root.parent), "DFS_MDNS": "off"}
    with (
        mock.patch.dict(os.environ, variables),
        mock.patch.object(sys, "stderr", stderr),
        contextlib.redirect_stdout(printed),
        contextlib.chdir(folder),
    ):
        code = main(words)
    assert code == 0 or words[0] in _STATUS_COMMANDS, (words, stderr.buffer.getvalue().decode())
    return [json.loads(line) for line in printed.buffer.getvalue().splitlines() if "--json" in words]


def _shape(value: Any) -> Any:
    """Replace each value by the name of its type. A list becomes one item that merges the shapes of all its items."""
    if isinstance(value, list):
        items: Any = {}
        for item in value:
            items = _merge(items, _shape(item))
        return [items]
    if isinstance(value, dict):
        if value and all(_AN_ID.fullmatch(name) for name in value):
            return {"an id": _shape(list(value.values()))[0]}
        return {name: _shape(item) for name, item in value.items()}
    return "none" if value is None else "number" if type(value) in (int, float) else type(value).__name__


def _merge(one: Any, other: Any) -> Any:
    if isinstance(one, dict) and isinstance(other, dict):
        return {name: _merge(one.get(name, "none"), other.get(name, "none")) for name in {**one, **other}}
    if isinstance(one, list) and isinstance(other, list):
        return [_merge(one[0], other[0])]
    return other if one in ("none", {}, [{}]) else one


def made() -> dict[str, Any]:
    """Start a new cluster and return the fields that the running version prints."""
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        work = Path(name, "work")
        work.mkdir()
        with running(Path(name)) as cluster:
            found = fields(cluster, work)
        survivor, *lost = cluster.nodes()
        destroyed = [word for node in lost for word in ("--destroyed", node.node_id)]
        words = (*OF_STOPPED_NODE.split(), *destroyed, "--data-dir", survivor.data_dir, "--json")
        return found | {OF_STOPPED_NODE: _shape(_printed(cluster, work, *words))}


if __name__ == "__main__":
    run_here_or_there("tests.released.json_output", lambda: written(made()), LAST_RELEASE)
