"""List the public interface: Python names, commands and options, exit codes, variables, settings and log commands.

    python -m tests.released.names > tests/released/names.json

records what the user docs of the last release show of its interface. `test_names.py` compares that with the current
interface, which `listed` returns when a test calls it.
"""

import argparse
import ast
import dataclasses
import enum
import importlib
import inspect
import json
import re
import textwrap
import typing
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import click
import msgspec

from .documented import documented
from .program import LAST_RELEASE, run_here_or_there

PACKAGES = ("dfs_core.client", "dfs_core.local", "dfs_core.server")
_USED_BY_SYNTAX = ("__aenter__", "__aexit__", "__aiter__", "__enter__", "__exit__", "__iter__")
DEPTH = 5  # JSON nested deeper than this stays on one line
_PRIVATE_VARIABLES = {"DFS_CONTROL"}  # no program reads it


def listed() -> dict[str, Any]:
    return {
        "python": {name: _package(name) for name in PACKAGES},
        "exit codes": _exit_codes(),
        "dfs-core": _dfs_core(),
        "dfs-tui": _dfs_tui(),
        "variables": _variables(),
        "settings": _settings(),
        "commands": _commands(),
    }


# -- Python


def _package(name: str) -> dict[str, Any]:
    package = importlib.import_module(name)
    return {each: _described(getattr(package, each)) for each in package.__all__}


def _described(value: Any) -> dict[str, Any]:
    if inspect.isclass(value):
        return {kind: found for kind, found in _class(value).items() if found}
    if inspect.isfunction(value):
        return {"call": _call(value)}
    return {}  # a constant or a type alias


def _class(value: type) -> dict[str, Any]:
    if issubclass(value, enum.Enum):
        return {"members": {name: member.value for name, member in value.__members__.items()}}
    fields, protocol = _fields(value), typing.Protocol in value.__bases__
    methods = {name: inspect.getattr_static(value, name) for name in sorted(dir(value))}
    return {
        "errors": [base.__name__ for base in value.__mro__ if issubclass(base, Exception)],
        "fields": fields,
        "new": _call(value.__init__) if not fields and not protocol and inspect.isfunction(value.__init__) else {},
        "protocol": protocol,
        "attributes": sorted(set(_attributes(value)) - {field["name"] for field in fields}),
        "methods": {
            name: _call(method.__func__ if isinstance(method, classmethod | staticmethod) else method)
            for name, method in methods.items()
            if not name.startswith("_") or name in _USED_BY_SYNTAX
            if inspect.isfunction(method) or isinstance(method, classmethod | staticmethod)
        },
    }


def _fields(value: type) -> list[dict[str, Any]]:
    """Return the fields of a Struct, dataclass or NamedTuple, in the order of its constructor's parameters."""
    if issubclass(value, msgspec.Struct):
        fields = [(field.name, _type(field.type), field.required) for field in msgspec.structs.fields(value)]
    elif dataclasses.is_dataclass(value):
        empty = dataclasses.MISSING
        fields = [
            (field.name, _type(field.type), field.default is empty and field.default_factory is empty)
            for field in dataclasses.fields(value)
            if field.init
        ]
    elif issubclass(value, tuple) and hasattr(value, "_fields"):
        given = inspect.signature(value).parameters.values()
        fields = [(each.name, _type(each.annotation), each.default is each.empty) for each in given]
    else:
        fields = []
    return [{"name": name, "type": kind, **({"required": True} if required else {})} for name, kind, required in fields]


def _type(annotation: Any) -> str:
    """Return a type annotation as text, without module names, because classes may move."""
    text = annotation.__name__ if inspect.isclass(annotation) and not typing.get_args(annotation) else str(annotation)
    return re.sub(r"\b\w+\.", "", text)


def _attributes(value: type) -> Iterator[str]:
    """Yield the public attributes of a class's instances: its properties and the attributes that its methods set."""
    for base in value.__mro__:
        if not base.__module__.startswith(("dfs_core.client", "dfs_core.local", "dfs_core.errors")):
            continue
        (tree,) = ast.parse(textwrap.dedent(inspect.getsource(base))).body
        for node in ast.walk(tree):
            name = ""
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                name = node.attr if isinstance(node.value, ast.Name) and node.value.id == "self" else ""
            elif isinstance(node, ast.FunctionDef) and "property" in map(ast.unparse, node.decorator_list):
                name = node.name
            if name and not name.startswith("_"):
                yield name


def _call(function: Any) -> list[str]:
    """Return how a function's result is used ("await", "async for", "async with" or ""), and its signature."""
    signature = inspect.signature(function)
    parameters = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else _Plain(each.default))
        for each in signature.parameters.values()
        if each.name not in ("self", "cls")
    ]
    return [_returns(function), str(inspect.Signature(parameters))]


class _Plain:
    """A default value whose repr is its Python literal, or `...` if it has no simple one."""

    def __init__(self, value: Any) -> None:
        self._value = value.value if isinstance(value, enum.Enum) else value

    def __repr__(self) -> str:
        written = isinstance(self._value, str | int | float | None) or self._value == ()
        return repr(self._value) if written else "..."


def _returns(function: Any) -> str:
    returned = str(inspect.signature(function).return_annotation).partition("[")[0]
    if inspect.iscoroutinefunction(function) or hasattr(function.__globals__.get(returned), "__await__"):
        return "await"
    if inspect.isasyncgenfunction(function):
        return "async for"
    return "async with" if hasattr(function, "__wrapped__") else ""


# -- the command line


def _exit_codes() -> dict[str, int]:
    from dfs_core.cli.run import EXIT_CODES

    return dict(EXIT_CODES)


def _dfs_core() -> dict[str, Any]:
    from dfs_core.cli.main import dfs_core_command

    found: dict[str, Any] = {}
    aliases: dict[str, str | None] = {}

    def visit(command: click.Command, path: str, parent: click.Context | None) -> None:
        context = click.Context(command, info_name=path.rpartition(" ")[2], parent=parent)
        found[path] = [_parameter(each, context) for each in command.params]
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                inner = command.get_command(context, name)
                assert inner is not None
                if not path and inner.name != name:
                    aliases[name] = inner.name
                visit(inner, f"{path} {name}".strip(), context)

    visit(dfs_core_command, "", None)
    return {"verbs": found, "aliases": aliases}


def _parameter(parameter: click.Parameter, context: click.Context) -> dict[str, Any]:
    """Describe an option or argument. Values that are false or empty, and an `nargs` of 1, are omitted."""
    kind, default = parameter.type, parameter.get_default(context, call=True)
    found = {
        "names": sorted(parameter.opts) if isinstance(parameter, click.Option) else [],
        "type": kind.name,
        "nargs": parameter.nargs if parameter.nargs != 1 else 0,
        "required": parameter.required,
        "default": default if isinstance(default, str | int | float) else None,
        "variable": parameter.envvar,
        "multiple": getattr(parameter, "multiple", False),
        "choices": list(kind.choices) if isinstance(kind, click.Choice) else [],
        "range": [kind.min, kind.max] if isinstance(kind, click.IntRange) else [],
    }
    return {name: value for name, value in found.items() if value}


def _dfs_tui() -> list[dict[str, Any]]:
    """Return the options that `dfs-tui` adds to its argument parser."""
    from dfs_tui.__main__ import options_of

    make, made = argparse.Action.__init__, list[argparse.Action]()

    def noted(action: argparse.Action, *arguments: Any, **more: Any) -> None:
        make(action, *arguments, **more)
        made.append(action)

    with mock.patch.object(argparse.Action, "__init__", noted):
        options_of([])
    return [
        {
            "names": sorted(action.option_strings),
            "nargs": 1 if action.nargs is None else action.nargs,
            "default": action.default,
            "multiple": "Append" in type(action).__name__,
        }
        for action in made
    ]


# -- variables and settings


def _variables() -> list[str]:
    """Return every DFS_… environment variable that the program reads."""
    from dfs_core.server.config import NodeConfig

    found = {f"DFS_{field.name.upper()}" for field in dataclasses.fields(NodeConfig) if field.name != "data_dir"}
    for package in ("dfs_core", "dfs_tui"):
        source = Path(str(importlib.import_module(package).__file__)).parent
        for path in source.rglob("*.py"):
            if "testing" not in path.parts:
                found |= set(re.findall(r"""(?<=["'])DFS_[A-Z_]+(?=["'])""", path.read_text()))
    return sorted(found - _PRIVATE_VARIABLES)


def _settings() -> dict[str, Any]:
    from dfs_core.model.settings import SETTINGS

    return {name: [each.default, each.least, each.most] for name, each in SETTINGS.items()}


def _commands() -> dict[str, Any]:
    """Return the fields of each log command by tag."""
    from dfs_core.encoding.commands import AnyCommand

    return {str(each.__struct_config__.tag): _fields(each) for each in typing.get_args(AnyCommand)}


def written(value: Any, depth: int = DEPTH) -> str:
    """Format `value` as JSON with one dictionary entry per line, down to `depth` levels."""
    if not isinstance(value, dict) or not value or not depth:
        return json.dumps(value)
    lines = [f"{json.dumps(name)}: {written(value[name], depth - 1)}" for name in sorted(value)]
    return "{\n" + textwrap.indent(",\n".join(lines), " ") + "\n}" + ("\n" if depth == DEPTH else "")


if __name__ == "__main__":
    run_here_or_there("tests.released.names", lambda: written(documented(listed(), LAST_RELEASE)), LAST_RELEASE)
