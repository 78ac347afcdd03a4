"""The names, options, fields and exit codes that the last release's user docs show work in the current version."""

import ast
import json
import pkgutil
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from .breaks import DELIBERATE_BREAKS
from .names import listed

RELEASED: dict[str, Any] = json.loads(Path(__file__).with_name("names.json").read_text())

SET_BY_INIT = {"copies", "chunk_bytes"}

pytestmark = pytest.mark.xdist_group("names")  # one worker lists them, once

_PRIVATE_TYPE = re.compile(r"\b_[A-Z]\w+")  # no program can depend on its name
_TEXTS = {"text", "path", "place", "directory", "file"}  # interchangeable types: each accepts any text
_WIDER = {("duration", "moment")}  # the second type accepts all values of the first: "2h" means two hours ago


@pytest.fixture(scope="module")
def today() -> dict[str, Any]:
    return json.loads(json.dumps(listed()))


def test_python_names_are_there_and_called_as_before(today):
    wrong = [
        f"{package}.{name}: {problem}"
        for package, names in RELEASED["python"].items()
        for name, released in names.items()
        for problem in changed(released, today["python"][package].get(name))
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.integration  # `make test` does not install fsspec
@pytest.mark.parametrize("path", RELEASED["import paths"])
def test_the_other_import_paths_of_the_docs_work(path):
    assert pkgutil.resolve_name(path).__name__ == path.rpartition(".")[2]


def test_the_command_line_accepts_all_released_commands_and_options(today):
    wrong = [
        f"dfs-core {command}: {problem}"
        for command, parameters in RELEASED["dfs-core"]["verbs"].items()
        for problem in refused(parameters, today["dfs-core"]["verbs"].get(command))
    ]
    wrong += [f"dfs-tui: {problem}" for problem in refused(RELEASED["dfs-tui"], today["dfs-tui"])]
    assert wrong == DELIBERATE_BREAKS["command line"]
    assert RELEASED["dfs-core"]["aliases"].items() <= today["dfs-core"]["aliases"].items()


def test_exit_codes_keep_their_meaning(today):
    assert RELEASED["exit codes"].items() <= today["exit codes"].items()


def test_variables_are_still_read(today):
    assert set(RELEASED["variables"]) <= set(today["variables"])


def test_settings_keep_their_bounds(today):
    """If one version accepted a value that another rejects, the catalogs of their nodes would diverge.

    So would different defaults, except for the settings that the first entry of every log sets.
    """

    def compared(settings: dict[str, list[int]]) -> dict[str, list[int]]:
        return {name: settings[name][name in SET_BY_INIT :] for name in RELEASED["settings"] if name in settings}

    assert compared(today["settings"]) == compared(RELEASED["settings"])


def test_log_commands_are_compatible_with_the_release(today):
    wrong = [
        f"{tag}: {problem}"
        for tag, fields in RELEASED["commands"].items()
        for problem in (fields_changed(fields, today["commands"][tag]) if tag in today["commands"] else ["is gone"])
    ]
    assert not wrong, "\n".join(wrong)


# -- detecting incompatible changes


def changed(released: dict[str, Any], today: dict[str, Any] | None) -> Iterator[str]:
    """Yield the incompatible changes to a class, function or constant."""
    if today is None:
        yield "is gone"
        return
    for kind in ("call", "new"):
        if kind in released:
            yield from call_changed(released[kind], today.get(kind))
    for name, call in released.get("methods", {}).items():
        yield from (f"{name}: {problem}" for problem in call_changed(call, today.get("methods", {}).get(name)))
    if released.get("protocol"):
        # Users' classes implement this protocol, and would lack any new method.
        yield from (f"{name}: is new in a protocol" for name in set(today["methods"]) - set(released["methods"]))
    compare = fields_changed if released.get("constructed") else fields_unreadable
    yield from compare(released.get("fields", []), today.get("fields", []))
    has = {*today.get("attributes", []), *(field["name"] for field in today.get("fields", []))}
    yield from (f"{name}: is gone" for name in sorted(set(released.get("attributes", [])) - has))
    yield from (f"is no longer a {base}" for base in released.get("errors", []) if base not in today["errors"])
    for name, value in released.get("members", {}).items():
        if today["members"].get(name) != value:
            yield f"{name}: was {value!r}"


def call_changed(released: list[str], today: list[str] | None) -> Iterator[str]:
    if today is None:
        yield "is gone"
        return
    if released[0] != today[0]:
        yield f"was used with {released[0] or 'a plain call'!r}, now with {today[0] or 'a plain call'!r}"
    before, now = parameters(released[1]), parameters(today[1])
    for place, (name, (kind, default)) in enumerate(before.items()):
        if name not in now:
            yield f"has no parameter {name}"
        elif kind == "positional" and (now[name][0] != kind or list(now)[place] != name):
            yield f"{name}: is no longer parameter {place + 1}"
        elif default is not None and now[name][1] != default:
            yield f"{name}: its default was {default}"
    yield from (f"{name}: is now required" for name in now if name not in before and now[name][1] is None)


def parameters(signature: str) -> dict[str, tuple[str, str | None]]:
    """Return the kind ("positional" or "keyword-only") and the default of each parameter, by name."""
    (function,) = ast.parse(f"def function{signature}: pass").body
    assert isinstance(function, ast.FunctionDef)
    found, positional = function.args, [*function.args.posonlyargs, *function.args.args]
    defaults = [None] * (len(positional) - len(found.defaults)) + [ast.unparse(each) for each in found.defaults]
    listed = {each.arg: ("positional", default) for each, default in zip(positional, defaults, strict=True)}
    for each, default in zip(found.kwonlyargs, found.kw_defaults, strict=True):
        listed[each.arg] = ("keyword-only", None if default is None else ast.unparse(default))
    return listed


def fields_unreadable(released: list[dict[str, Any]], today: list[dict[str, Any]]) -> Iterator[str]:
    """Yield the changes to a list of fields that break a program which only reads them, by name."""
    types = {field["name"]: field["type"] for field in today}
    for field in released:
        if field["name"] not in types:
            yield f"{field['name']}: is gone"
        elif types[field["name"]] == field["type"].removesuffix(" | None"):
            continue  # a reader that expects None too still works
        elif _PRIVATE_TYPE.sub("_", types[field["name"]]) != _PRIVATE_TYPE.sub("_", field["type"]):
            yield f"{field['name']}: was {field['type']}, is {types[field['name']]}"


def fields_changed(released: list[dict[str, Any]], today: list[dict[str, Any]]) -> Iterator[str]:
    """Yield the incompatible changes to a list of fields. Fields can be positional, so new ones must come last."""
    yield from fields_unreadable(released, today)
    for place, field in enumerate(released):
        found = today[place] if place < len(today) else {"name": "nothing"}
        if found["name"] != field["name"]:
            yield f"field {place + 1} was {field['name']}, is {found['name']}"
        elif found.get("required", False) > field.get("required", False):
            yield f"{field['name']}: is now required"
        elif field["type"] == f"{found['type']} | None":
            yield f"{field['name']}: does not take None any more"
    yield from (f"{new['name']}: is now required" for new in today[len(released) :] if new.get("required"))


def refused(released: list[dict[str, Any]], today: list[dict[str, Any]] | None) -> Iterator[str]:
    if today is None:
        yield "is gone"
        return
    options = {name: option for option in today for name in option.get("names", ())}
    arguments = [parameter for parameter in today if not parameter.get("names")]
    places = iter(arguments)
    for parameter in released:
        names = parameter.get("names", ())
        for name in names or ("an argument",):
            found = options.get(name) if names else next(places, None)
            if found is None:
                yield f"{name} is gone"
            else:
                yield from (f"{name}: {problem}" for problem in parameter_changed(parameter, found))
    known = {name for parameter in released for name in parameter.get("names", ())}
    yield from (f"{name}: is now required" for name in options if name not in known and options[name].get("required"))
    yield from ("a new argument is required" for parameter in places if parameter.get("required"))


def parameter_changed(released: dict[str, Any], today: dict[str, Any]) -> Iterator[str]:
    before, now = released.get("type"), today.get("type")
    if before != now and not {before, now} <= _TEXTS and now != "text" and (before, now) not in _WIDER:
        yield f"took a {before}, now takes a {now}"
    if today.get("required") and not released.get("required"):
        yield "is now required"
    if missing := set(released.get("choices", ())) - set(today.get("choices", released.get("choices", ()))):
        yield f"does not take {', '.join(sorted(missing))} any more"
    for least, value in zip((True, False), today.get("range", ()), strict=False):
        bound = released.get("range", (None, None))[0 if least else 1]
        if value is not None and (bound is None or (value > bound if least else value < bound)):
            yield f"its range was {released.get('range')}, is {today['range']}"
    if released.get("default") and today.get("default") not in (None, released["default"]):  # None: set at run time
        yield f"its default was {released['default']!r}, is {today['default']!r}"
    takes_more = "nargs" not in released and today.get("nargs") == -1  # any number of values instead of one
    for attribute in ("variable", "multiple") if takes_more else ("variable", "nargs", "multiple"):
        if released.get(attribute) != today.get(attribute) and (released.get(attribute) or attribute == "nargs"):
            yield f"{attribute} was {released.get(attribute)!r}, is {today.get(attribute)!r}"


# -- tests of the detection itself


@pytest.mark.parametrize(
    ("before", "now", "works"),
    [
        ("(a, b=1)", "(a, b=1, c=2)", True),
        ("(a, b=1)", "(a, b=1, *, c=2)", True),
        ("(a, *, b=1)", "(a, b=1)", True),
        ("(a)", "(a=None)", True),
        ("(a, b=1)", "(a, c=2, b=1)", False),
        ("(a, b=1)", "(a, *, b=1)", False),
        ("(a, b=1)", "(a, b=2)", False),
        ("(a, b=1)", "(a)", False),
        ("(a)", "(a, b)", False),
        ("(a)", "(a, *, b)", False),
        ("(a)", "(b)", False),
    ],
)
def test_calls_that_no_longer_work_are_found(before, now, works):
    assert (not list(call_changed(["", before], ["", now]))) == works
    assert list(call_changed(["", before], ["await", before]))


def test_options_and_fields_that_no_longer_work_are_found():
    option = {"names": ["--role"], "type": "choice", "choices": ["full", "vault"], "default": "full"}
    new = {"names": ["--new"], "type": "text"}
    assert not list(refused([option], [new, {**option, "choices": ["full", "vault", "more"]}]))
    for worse in ([], [new], [{**option, "choices": ["full"]}], [{**option, "default": "vault"}]):
        assert list(refused([option], worse))
    assert list(refused([option], [option, {**new, "required": True}]))
    number = {"names": ["-n"], "type": "integer range", "range": [1, 10]}
    assert not list(refused([number], [{**number, "range": [0, None]}]))
    assert list(refused([number], [{**number, "range": [2, 10]}]))
    size = {"name": "size", "type": "int", "required": True}
    more = {"name": "more", "type": "int"}
    assert not list(fields_changed([size], [size, more]))
    for worse in ([], [more, size], [{**size, "type": "str"}], [size, {**size, "name": "x"}]):
        assert list(fields_changed([size], worse))
    assert not list(fields_unreadable([size], [{**more, "required": True}, size]))
    for worse in ([more], [{**size, "type": "str"}]):
        assert list(fields_unreadable([size], worse))
