"""The public Python API matches docs/reference/python.md and follows its conventions."""

import contextlib
import inspect
import re
from collections.abc import Iterator

import msgspec
import pytest

import dfs_core.client
import dfs_core.local
import dfs_core.server
from dfs_core import errors
from dfs_core.client import Client
from dfs_core.encoding import admin_messages, control_messages
from dfs_core.encoding.messages import declared_in
from tools.manual import python_api

from .source_tree import ROOT, tracked_files

SECTIONS = re.split(r"^## ", (ROOT / "docs/reference/python.md").read_text(encoding="utf-8"), flags=re.MULTILINE)


def named_in(section: str) -> set[str]:
    """Return the names in the first column of a section's table."""
    (text,) = [part for part in SECTIONS if part.splitlines()[0].strip("`") == section]
    cells = [line.split("|")[1] for line in text.splitlines() if line.startswith("|")]
    return {name for cell in cells for name in re.findall(r"`(\w+)`", cell)}


def test_every_public_name_is_documented():
    (functions,) = [part for part in SECTIONS if part.startswith("Functions")]
    documented = {"Client", "SyncClient", *re.findall(r"^(?:async )?def (\w+)", functions, re.MULTILINE)}
    documented = documented.union(*(named_in(section) for section in ("Values", "Type aliases", "Events", "Errors")))
    assert set(dfs_core.client.__all__) == documented


@pytest.mark.parametrize("package", [dfs_core.local, dfs_core.server], ids=lambda package: package.__name__)
def test_every_public_name_of_the_other_packages_is_documented(package):
    (text,) = [part for part in SECTIONS if part.startswith(f"`{package.__name__}`")]
    assert set(package.__all__) <= set(re.findall(r"^(?:### `|\| `|def )(\w+)", text, re.MULTILINE))


def test_every_exported_name_exists():
    for name in dfs_core.client.__all__:
        assert hasattr(dfs_core.client, name), name
    assert sorted(dfs_core.client.__all__) == dfs_core.client.__all__, "__all__ must be sorted"


def test_every_method_of_a_client_is_documented():
    assert (ROOT / "docs/reference/python.md").read_text(encoding="utf-8") == python_api.document(), (
        "run `make refresh`"
    )
    methods = [value for name, value in inspect.getmembers(Client) if callable(value) and not name.startswith("_")]
    assert [method.__qualname__ for method in methods if not inspect.getdoc(method)] == []


def test_every_event_that_is_sent_can_be_imported():
    """An event is a message that is neither a request nor a response. A transfer's progress messages do not count."""
    messages = (*declared_in(control_messages), *declared_in(admin_messages))
    replies = {message.reply for message in messages}
    events = {message.__name__ for message in messages if not message.senders and message not in replies}
    assert events - {"FileMoved", "VerifyProgressed"} == named_in("Events")


def test_documented_errors_are_dfs_errors():
    for name in named_in("Errors"):
        assert issubclass(getattr(errors, name), errors.DfsError)


def public_calls() -> Iterator[tuple[str, inspect.Signature]]:
    """Yield the name and signature of every public function and method."""
    for package in (dfs_core.client, dfs_core.local, dfs_core.server):
        for name in package.__all__:
            found = getattr(package, name)
            if inspect.isfunction(found):
                yield name, inspect.signature(found)
            elif inspect.isclass(found) and not issubclass(found, tuple | msgspec.Struct | Exception):
                for method_name, method in inspect.getmembers(found, callable):
                    if not method_name.startswith("_") or method_name == "__init__":
                        with contextlib.suppress(ValueError):  # some are built in
                            yield f"{name}.{method_name}", inspect.signature(method)


def test_path_parameters_accept_strings_and_list_parameters_accept_single_values():
    calls = dict(public_calls())
    assert len(calls) > 100
    wrong = [
        f"{name}({argument})"
        for name, signature in calls.items()
        for argument in signature.parameters.values()
        if argument.annotation == "Path" or re.match(r"(Sequence|Iterable|list|tuple)\[", str(argument.annotation))
    ]
    # NodeConfig's fields are annotated with their types after conversion by `several` and `expand_path`.
    assert [each for each in wrong if not each.startswith("NodeConfig.__init__(")] == []


def test_type_checkers_read_the_annotations():
    assert "dfs_core/py.typed" in tracked_files()
