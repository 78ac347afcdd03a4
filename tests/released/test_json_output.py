"""The output of `--json` still has every field that the last release printed."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .breaks import DELIBERATE_BREAKS
from .json_output import made

RELEASED: dict[str, Any] = json.loads(Path(__file__).with_name("printed.json").read_text())


def test_every_field_is_printed():
    today = made()
    wrong = [f"{line}{what}" for line, shape in RELEASED.items() for what in missing(shape, today.get(line, [{}]))]
    assert wrong == DELIBERATE_BREAKS["json"]


def test_every_command_with_json_output_is_covered():
    elsewhere = {"local add", "service status"}  # tests/process
    elsewhere |= {"recovery drill", "recovery files", "recovery restore"}  # the same
    elsewhere |= {"recovery import", "recovery rejoin"}  # the same
    elsewhere |= {"held", "lost", "queue"}  # tests/unit/cli; they print nothing on a healthy cluster
    elsewhere |= {"access import"}  # tests/unit/cli; it needs an export of MinIO
    elsewhere |= {"folder add", "folder list"}  # test_data.py; both print the same fields
    elsewhere |= {"autolock on", "autolock off"}  # tests/process/server/autolock/test_autolock_commands.py
    commands = json.loads(Path(__file__).with_name("names.json").read_text())["dfs-core"]["verbs"]
    with_json = {
        command for command, options in commands.items() if {"names": ["--json"], "type": "boolean"} in options
    }
    assert {
        command for command in with_json if not any(f"{line} ".startswith(f"{command} ") for line in RELEASED)
    } == elsewhere


def missing(released: Any, today: Any, place: str = "") -> Iterator[str]:
    """Yield each way in which the current shape lacks part of the released one. Nulls and empty lists match all."""
    if released in ("none", {}) or today == "none":
        return
    if isinstance(released, list) and isinstance(today, list):
        yield from missing(released[0], today[0], f"{place}[]") if today != [{}] else ()
    elif isinstance(released, dict) and isinstance(today, dict):
        for name, shape in released.items():
            if name in today:
                yield from missing(shape, today[name], f"{place}.{name}")
            else:
                yield f"{place}.{name} is gone"
    elif released != today:
        yield f"{place} was {released}, is {today}"
