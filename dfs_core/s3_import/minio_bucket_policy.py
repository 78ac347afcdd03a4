"""Rewrite a bucket policy of MinIO, so that it allows no more with the meaning that dfs gives it.

The differences between the two are in `gateway/s3/minio_rules.py`. Each change of the policy gets a note.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

from dfs_core.gateway.s3.minio_rules import HEADER_KEYS, checks_of, denied_with, effective_actions
from dfs_core.gateway.s3.policy import ACTION_NAMES, ARN, Statement, actions_on, as_list, is_for_object, wildcard_match

# MinIO spells this key in lower case, so a statement from there never has it.
ONLY_ANONYMOUS = {"StringEquals": {"aws:PrincipalType": "Anonymous"}}
_REWORDED = "the exact text of the policy"


class WrittenStatement(NamedTuple):
    """A statement of a policy, with the JSON from which it was parsed."""

    json: dict[str, Any]
    parsed: Statement


def without_named_principals(statement: Any, number: int, notes: list[str]) -> Any:
    """Return an unvalidated statement without the names that MinIO ignores, or None if it has no other principal."""
    principal = statement.get("Principal") if isinstance(statement, dict) else None
    names = [*map(str, as_list(principal.get("AWS", [])))] if isinstance(principal, dict) else []
    if names and all(name and name[0] not in "*?" for name in names):  # an anonymous request has the empty name
        notes.append(f"statement {number} of the policy: it has no effect at MinIO, which ignores named principals")
        return None
    if "*" in names and len(names) > 1:
        notes.append(f"{_REWORDED}: MinIO ignores the named principals of statement {number}")
        return statement | {"Principal": {"AWS": ["*"]}}
    return statement


def needs_empty_headers(statement: Statement) -> bool:
    """Return whether a statement is more permissive for a request without a header than for one with an empty one."""
    tests = [each for each in statement.conditions if each.name in HEADER_KEYS]
    return any(each.holds(None) == statement.allows != each.holds("") for each in tests)


def adapted(given: Sequence[WrittenStatement], bucket: str, notes: list[str]) -> list[dict[str, Any]]:
    """Return the JSON of statements that allow in dfs at most what `given` allow at MinIO, and add to `notes`."""
    allowing = [each.parsed for each in given if each.parsed.allows]
    narrowed = [(each, _narrowed(each.parsed, allowing, bucket, notes)) for each in given]
    narrowed = [(written, rule) for written, rule in narrowed if rule.actions]
    granted = {
        action for _, rule in narrowed if rule.allows for action in _possible(rule, bucket) if rule.has_action(action)
    }
    statements, slashed = [], set[str]()
    for written, rule in narrowed:
        if rule.allows:
            _name_implied(rule, bucket, notes)
            statements.append(_json(written, rule.actions))
        else:
            # MinIO removes a final slash from a key before it compares it.
            more = {f"{each}/" for each in rule.resources if "/" in each and not each.endswith(("*", "/"))}
            more -= set(rule.resources)
            also = _also_denied(rule, granted & _possible(rule, bucket), notes)
            statements.append(_json(written, (*rule.actions, *also), more))
            slashed |= more
    if slashed:
        listed = " and ".join(sorted(slashed))
        notes.append(f"{_REWORDED}: a Deny also gets {listed}, because MinIO ignores a final slash")
    if all(_is_same_for_all(rule) for _, rule in narrowed):
        return statements
    notes.append(f"{_REWORDED}: a condition limits it to anonymous requests, so that it acts as at MinIO")
    return [*map(_for_anonymous, statements)]


def _narrowed(rule: Statement, allowing: Sequence[Statement], bucket: str, notes: list[str]) -> Statement:
    """Remove the actions from an Allow statement that would permit a request in dfs, but do not at MinIO."""
    if not rule.allows:
        return rule
    wider = [other for other in allowing if set(other.conditions) <= set(rule.conditions)]
    covered = [
        (action, each) for each in rule.resources for action in actions_on(each, bucket) if rule.has_action(action)
    ]
    ineffective = {action for action, resource in covered if not _passes_checks(action, resource, wider)}
    if not ineffective:
        return rule
    notes.append(f"{_listed(ineffective)} in the policy: MinIO requires another permission for that")
    patterns: set[str] = set()
    for pattern in rule.actions:
        matched = {action for action, _ in covered if wildcard_match(pattern, action)}
        patterns |= matched - ineffective if matched & ineffective else {pattern}
    return rule._replace(actions=tuple(patterns))


def _passes_checks(action: str, resource: str, allowing: Sequence[Statement]) -> bool:
    """Return whether `allowing` allow all that MinIO checks for `action`, wherever the pattern `resource` applies."""
    checks = checks_of(action)
    if checks.on_bucket and is_for_object(action):  # a Deny on the bucket could not be extended to the objects
        return False
    covering = [
        _as_at_minio(other)
        for other in allowing
        if any(each == resource or ("?" not in each and wildcard_match(each, resource)) for each in other.resources)
    ]
    return all(any(other.has_action(each) for other in covering) for each in (*checks.strictest, *checks.on_bucket))


def _name_implied(rule: Statement, bucket: str, notes: list[str]) -> None:
    """Name the requests that an Allow statement permits only at MinIO."""
    there = _as_at_minio(rule)
    implied = {
        action
        for action, checks in ((each, checks_of(each)) for each in _possible(rule, bucket) if not rule.has_action(each))
        if all(map(there.has_action, (*checks.actions, *checks.on_bucket)))
        or (checks.instead and there.has_action(checks.instead))
    }
    if implied:
        notes.append(f"{_listed(implied)} in the policy: only MinIO grants that without naming it")


def _also_denied(rule: Statement, granted: Iterable[str], notes: list[str]) -> set[str]:
    """Return those of the `granted` actions that a Deny statement may stop at MinIO without naming them."""
    there = _as_at_minio(rule)
    opened = {
        action
        for action, checks in ((each, checks_of(each)) for each in granted if not rule.has_action(each))
        if any(map(there.has_action, (*denied_with(action), *checks.on_bucket, checks.instead or action)))
    }
    if opened:
        notes.append(f"{_REWORDED}: a Deny also gets {_listed(opened)}, which MinIO implies")
    return opened


def _possible(rule: Statement, bucket: str) -> set[str]:
    """Return the actions that have a meaning for the statement's resources."""
    return {action for resource in rule.resources for action in actions_on(resource, bucket)}


def _as_at_minio(rule: Statement) -> Statement:
    return rule._replace(actions=effective_actions(rule.actions, allows=rule.allows))


def _is_same_for_all(rule: Statement) -> bool:
    """Return whether an access key gains nothing from the statement that it would not get by not signing."""
    return rule.allows and all(each.name != "aws:principaltype" for each in rule.conditions)


def _for_anonymous(statement: dict[str, Any]) -> dict[str, Any]:
    """Limit a statement to anonymous requests, which are the only ones to which MinIO applies a bucket policy.

    Allow statements are limited too, or any access key could use them without the Deny.
    """
    conditions = statement.get("Condition") or {}
    equals = conditions.get("StringEquals", {}) | ONLY_ANONYMOUS["StringEquals"]
    return statement | {"Condition": conditions | {"StringEquals": equals}}


def _json(written: WrittenStatement, actions: Collection[str], more_resources: Collection[str] = ()) -> dict[str, Any]:
    """Return a statement's JSON with these action patterns, and with further resources."""
    statement = dict(written.json)
    if set(actions) != set(written.parsed.actions):
        # A later import compares the text, so added actions keep the spelling that earlier releases gave them.
        names = {} if written.parsed.allows else ACTION_NAMES
        names = names | dict(zip(written.parsed.actions, as_list(statement["Action"]), strict=True))
        statement["Action"] = [names.get(each, f"s3:{each}") for each in actions]
    if more_resources:
        statement["Resource"] = [*as_list(statement["Resource"]), *(ARN + each for each in more_resources)]
    return statement


def _listed(actions: Iterable[str]) -> str:
    return " and ".join(sorted(ACTION_NAMES[each] for each in actions))
