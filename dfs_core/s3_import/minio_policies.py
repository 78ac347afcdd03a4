"""Translate a policy of MinIO into statements for an access key.

A part that dfs cannot express is named, and always errs towards fewer rights: such an Allow is dropped, and such a Deny
is widened.
"""

from __future__ import annotations

import re
from typing import Any

import msgspec

from dfs_core.client import KeyStatement
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_policy import CONDITION_KEYS, KNOWN_ACTIONS
from dfs_core.gateway.s3.minio_rules import effective_actions
from dfs_core.gateway.s3.policy import ARN, read_conditions, wildcard_match

DENY_ALL = KeyStatement(False, ("*",), ("*",))
_BYTES_MAX = 256 * 1024  # MinIO accepts 20 KiB
_FIELDS = {"Sid", "Effect", "Action", "Resource", "Condition"}
_USER_VARIABLE = re.compile(r"\$\{aws:user(name|id)\}")
_VARIABLE = re.compile(r"\$\{[^}]*\}?")
_OPERATOR = re.compile(
    r"String(Not)?(Equals|EqualsIgnoreCase|Like)|(Not)?IpAddress|Bool|Date(Less|Greater)Than(Equals)?"
)

Conditions = dict[str, dict[str, tuple[str, ...]]]


class _Document(msgspec.Struct, rename="pascal"):
    statement: list[dict[str, Any]] | dict[str, Any] | None = None


def translate(document: msgspec.Raw, user: str) -> tuple[list[KeyStatement], list[str]]:
    """Return the statements of a policy for the user `user`, and a sentence for each part that is not expressed."""
    statements, losses = [], []
    try:
        if len(document) > _BYTES_MAX:
            raise ValueError("too large")
        given = msgspec.json.decode(document, type=_Document).statement or []
        for number, each in enumerate(given if isinstance(given, list) else [given], 1):
            statement, lost = _statement(each, user)
            statements += [statement] * bool(statement.actions and statement.resources)
            losses += [f"statement {number}: {text}" for text in lost]
    except (ValueError, KeyError, TypeError, AttributeError, msgspec.DecodeError, RecursionError):
        return [DENY_ALL], ["it cannot be read, and may deny something, so everything is denied"]
    return statements, losses


def _statement(given: dict[str, Any], user: str) -> tuple[KeyStatement, list[str]]:
    allows = {"Allow": True, "Deny": False}[given["Effect"]]
    named, arns = _texts(given.get("Action")), _texts(given.get("Resource"))
    actions = {each.lower().removeprefix("s3:") for each in named if _is_known(each)}
    unknown = [each for each in named if not _is_known(each)]
    resources = {_substitute(each, user).removeprefix(ARN) for each in arns if each.startswith(ARN) or each == "*"}
    others = sorted(name for name, value in given.items() if name not in _FIELDS and value)
    conditions, untestable = _conditions(given.get("Condition") or {}, user)
    variable = {each for each in resources if "${" in each}
    lacking = [*others, *untestable, *(f"the variable in {each}" for each in sorted(variable))]
    if allows:
        lost = [f"dfs has no counterpart of {', '.join(unknown)}"] * bool(unknown)
        if lacking and (actions or others):
            lost.append(f"dfs does not support {', '.join(lacking)}, so what it allows is left out")
        resources = set() if others or untestable else resources - variable
    else:
        if set(others) - {"NotResource"}:
            actions = {"*"}
        if others or not resources or any(not each.startswith(("s3:", "*")) for each in named):
            resources = {"*"}  # MinIO ignores the resources of a statement with an action of another service
        resources = {_VARIABLE.sub("*", each) for each in resources}
        lost = [f"dfs does not support {', '.join(lacking)}, so it denies more here"] * bool(lacking and actions)
    return KeyStatement(allows, effective_actions(actions, allows=allows), tuple(sorted(resources)), conditions), lost


def _is_known(action: str) -> bool:
    service, _, pattern = action.partition(":")
    return action == "*" or (service == "s3" and any(wildcard_match(pattern.lower(), each) for each in KNOWN_ACTIONS))


def _conditions(given: dict[str, dict[str, Any]], user: str) -> tuple[Conditions, list[str]]:
    """Return the conditions that dfs tests like MinIO, and the names of the others."""
    kept: Conditions = {}
    untestable = []
    for operator, tests in sorted(given.items()):
        for key, wanted in sorted(tests.items()):
            values = tuple(_substitute(each, user) for each in _texts(wanted))
            if _is_testable(operator, key, values):
                kept.setdefault(operator, {})[key] = values
            else:
                untestable.append(f"the condition {operator} on {key}")
    return kept, untestable


def _is_testable(operator: str, key: str, values: tuple[str, ...]) -> bool:
    try:
        list(read_conditions({operator: {key: values}}, set()))
    except S3Error:
        return False
    return bool(values and _OPERATOR.fullmatch(operator)) and key.lower() in CONDITION_KEYS


def _substitute(text: str, user: str) -> str:
    """Put the user's name in place of its variables, unless the name would act as a wildcard or a variable."""
    return text if set(user) & set("*?$") else _USER_VARIABLE.sub(lambda _: user, text)


def _texts(value: Any) -> list[str]:
    """Return one value or a list of them as sorted strings. MinIO writes lists in a random order."""
    values = [] if value is None else value if isinstance(value, list) else [value]
    if not all(isinstance(each, str | bool | int) for each in values):
        raise TypeError("not a text")
    return sorted(each if isinstance(each, str) else str(each).lower() for each in values)
