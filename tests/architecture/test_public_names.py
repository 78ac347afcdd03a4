"""The public Python API and docs/client.md."""

import contextlib
import inspect
import re
from collections.abc import Iterator

import msgspec

import dfs_core.client
import dfs_core.local
import dfs_core.server
from dfs_core import errors
from dfs_core.client import Client
from dfs_core.encoding import admin_messages, control_messages
from dfs_core.encoding.messages import declared_in

from .source_tree import ROOT, maker, tracked_files

SECTIONS = re.split(r"^## ", (ROOT / "docs/client.md").read_text(encoding="utf-8"), flags=re.MULTILINE)


def named_in(section: str) -> set[str]:
    """The names in the first column of a section's table."""
    (text,) = [part for part in SECTIONS if part.splitlines()[0].strip("`") == section]
    cells = [line.split("|")[1] for line in text.splitlines() if line.startswith("|")]
    return {name for cell in cells for name in re.findall(r"`(\w+)`", cell)}


def test_every_public_name_is_documented():
    (functions,) = [part for part in SECTIONS if part.startswith("Functions")]
    documented = {"Client", "SyncClient", *re.findall(r"^(?:async )?def (\w+)", functions, re.MULTILINE)}
    documented = documented.union(*(named_in(section) for section in ("Values", "Type aliases", "Events", "Errors")))
    assert set(dfs_core.client.__all__) == documented


def test_everything_in_the_door_is_there():
    for name in dfs_core.client.__all__:
        assert hasattr(dfs_core.client, name), name
    assert sorted(dfs_core.client.__all__) == dfs_core.client.__all__, "kept in order"


def test_every_method_of_a_client_is_documented():
    assert (ROOT / "docs/client.md").read_text(encoding="utf-8") == maker("client").document(), "run `make docs`"
    methods = [value for name, value in inspect.getmembers(Client) if callable(value) and not name.startswith("_")]
    assert [method.__qualname__ for method in methods if not inspect.getdoc(method)] == []


def test_every_event_that_is_sent_can_be_imported():
    """An event answers nothing and is answered by nothing. What a transfer tells its own client is none."""
    messages = (*declared_in(control_messages), *declared_in(admin_messages))
    replies = {message.reply for message in messages}
    events = {message.__name__ for message in messages if not message.senders and message not in replies}
    assert events - {"FileMoved", "VerifyProgressed"} == named_in("Events")


def test_the_errors_named_are_errors():
    for name in named_in("Errors"):
        assert issubclass(getattr(errors, name), errors.DfsError)


def public_calls() -> Iterator[tuple[str, inspect.Signature]]:
    """Everything that a program can call, with its arguments."""
    for door in (dfs_core.client, dfs_core.local, dfs_core.server):
        for name in door.__all__:
            found = getattr(door, name)
            if inspect.isfunction(found):
                yield name, inspect.signature(found)
            elif inspect.isclass(found) and not issubclass(found, tuple | msgspec.Struct | Exception):
                for verb, method in inspect.getmembers(found, callable):
                    if not verb.startswith("_") or verb == "__init__":
                        with contextlib.suppress(ValueError):  # some are built in
                            yield f"{name}.{verb}", inspect.signature(method)


def test_a_path_may_be_text_and_one_value_stands_for_a_list_of_one():
    calls = dict(public_calls())
    assert len(calls) > 100
    wrong = [
        f"{name}({argument})"
        for name, signature in calls.items()
        for argument in signature.parameters.values()
        if argument.annotation == "Path" or re.match(r"(Sequence|Iterable|list|tuple)\[", str(argument.annotation))
    ]
    # Its fields are what they are afterwards; `several` and `expand_path` take in the others.
    assert [each for each in wrong if not each.startswith("NodeConfig.__init__(")] == []


def test_type_checkers_read_the_annotations():
    assert "dfs_core/py.typed" in tracked_files()
