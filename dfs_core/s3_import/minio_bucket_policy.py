"""Rewrite a bucket policy of MinIO, so that it allows no more with the meaning that dfs gives it.

The differences between the two are in `gateway/s3/minio_rules.py`. Each change of the policy gets a note.
A *rule* is a parsed statement.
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
    names = _principal_names(statement)
    may_match_anonymous = any(name == "" or name[0] in "*?" for name in names)  # such a request has the empty name
    if names and not may_match_anonymous:
        notes.append(f"statement {number} of the policy: it has no effect at MinIO, which ignores named principals")
        return None
    if "*" in names and len(names) > 1:
        notes.append(f"{_REWORDED}: MinIO ignores the named principals of statement {number}")
        return statement | {"Principal": {"AWS": ["*"]}}
    return statement


def _principal_names(statement: Any) -> list[str]:
    """Return the names under "AWS" in an unvalidated statement, or [] if it has another form."""
    if not isinstance(statement, dict):
        return []
    principal = statement.get("Principal")
    if not isinstance(principal, dict):
        return []
    return [str(name) for name in as_list(principal.get("AWS", []))]


def needs_empty_headers(statement: Statement) -> bool:
    """Return whether a statement is more permissive for a request without a header than for one with an empty one."""
    for condition in statement.conditions:
        if condition.name not in HEADER_KEYS:
            continue
        holds_in_dfs = condition.holds(None)
        holds_at_minio = condition.holds("")
        if statement.allows and holds_in_dfs and not holds_at_minio:
            return True
        if not statement.allows and holds_at_minio and not holds_in_dfs:
            return True
    return False


def adapted(given: Sequence[WrittenStatement], bucket: str, notes: list[str]) -> list[dict[str, Any]]:
    """Return the JSON of statements that allow in dfs at most what `given` allow at MinIO, and add to `notes`."""
    allow_rules = [written.parsed for written in given if written.parsed.allows]
    # First narrow each Allow. What they then grant decides how far each Deny must be widened.
    narrowed: list[tuple[WrittenStatement, Statement]] = []
    granted: set[str] = set()
    for written in given:
        rule = written.parsed
        if rule.allows:
            rule = _narrowed(rule, allow_rules, bucket, notes)
            granted |= {action for action in _possible_actions(rule, bucket) if rule.has_action(action)}
        if rule.actions:
            narrowed.append((written, rule))

    statements = []
    added_resources: set[str] = set()
    for written, rule in narrowed:
        if rule.allows:
            _note_implied(rule, bucket, notes)
            statements.append(_json(written, rule.actions))
        else:
            more_actions = _also_denied(rule, granted & _possible_actions(rule, bucket), notes)
            more_resources = _resources_with_slash(rule)
            statements.append(_json(written, (*rule.actions, *more_actions), more_resources))
            added_resources |= more_resources
    if added_resources:
        listed = " and ".join(sorted(added_resources))
        notes.append(f"{_REWORDED}: a Deny also gets {listed}, because MinIO ignores a final slash")

    if all(_is_same_for_all(rule) for _, rule in narrowed):
        return statements
    notes.append(f"{_REWORDED}: a condition limits it to anonymous requests, so that it acts as at MinIO")
    return [_for_anonymous(statement) for statement in statements]


def _resources_with_slash(rule: Statement) -> set[str]:
    """Return the further resources that a rule covers at MinIO, which removes a final slash from a key."""
    object_patterns = [resource for resource in rule.resources if "/" in resource]
    with_slash = {f"{pattern}/" for pattern in object_patterns if not pattern.endswith(("*", "/"))}
    return with_slash - set(rule.resources)


def _narrowed(rule: Statement, allow_rules: Sequence[Statement], bucket: str, notes: list[str]) -> Statement:
    """Remove the actions from an Allow statement that would permit a request in dfs, but do not at MinIO."""
    # These rules apply whenever `rule` does, so they can supply the further permissions that MinIO requires.
    supporting_rules = [other for other in allow_rules if set(other.conditions) <= set(rule.conditions)]
    allowed: set[str] = set()
    ineffective: set[str] = set()
    for resource in rule.resources:
        for action in filter(rule.has_action, actions_on(resource, bucket)):
            allowed.add(action)
            if not _passes_checks(action, resource, supporting_rules):
                ineffective.add(action)
    if not ineffective:
        return rule
    notes.append(f"{_listed(ineffective)} in the policy: MinIO requires another permission for that")
    patterns: set[str] = set()
    for pattern in rule.actions:
        matched = {action for action in allowed if wildcard_match(pattern, action)}
        if matched & ineffective:
            patterns |= matched - ineffective  # the remaining actions take the place of the pattern
        else:
            patterns.add(pattern)
    return rule._replace(actions=tuple(patterns))


def _passes_checks(action: str, resource: str, allow_rules: Sequence[Statement]) -> bool:
    """Return whether the rules allow all that MinIO checks for `action`, wherever the pattern `resource` applies."""
    checks = checks_of(action)
    if checks.on_bucket and is_for_object(action):  # a Deny on the bucket could not be extended to the objects
        return False
    covering_rules = [_as_at_minio(rule) for rule in allow_rules if _covers(rule, resource)]
    required_actions = (*checks.strictest, *checks.on_bucket)
    return all(any(rule.has_action(required) for rule in covering_rules) for required in required_actions)


def _covers(rule: Statement, resource: str) -> bool:
    """Return whether a rule is sure to apply wherever the pattern `resource` does."""
    if resource in rule.resources:
        return True
    # A "?" would match a "*" of `resource`, although it stands for only one character.
    return any("?" not in pattern and wildcard_match(pattern, resource) for pattern in rule.resources)


def _note_implied(rule: Statement, bucket: str, notes: list[str]) -> None:
    """Add a note about the requests that an Allow statement permits only at MinIO."""
    at_minio = _as_at_minio(rule)
    implied = set()
    for action in _possible_actions(rule, bucket):
        if rule.has_action(action):
            continue
        checks = checks_of(action)
        has_required = all(map(at_minio.has_action, (*checks.actions, *checks.on_bucket)))
        if has_required or (checks.instead and at_minio.has_action(checks.instead)):
            implied.add(action)
    if implied:
        notes.append(f"{_listed(implied)} in the policy: only MinIO grants that without naming it")


def _also_denied(rule: Statement, granted: Iterable[str], notes: list[str]) -> set[str]:
    """Return those of the `granted` actions that a Deny statement may stop at MinIO without naming them."""
    at_minio = _as_at_minio(rule)
    implied = set()
    for action in granted:
        if rule.has_action(action):
            continue
        checks = checks_of(action)
        checked_actions = (*denied_with(action), *checks.on_bucket, checks.instead or action)
        if any(map(at_minio.has_action, checked_actions)):
            implied.add(action)
    if implied:
        notes.append(f"{_REWORDED}: a Deny also gets {_listed(implied)}, which MinIO implies")
    return implied


def _possible_actions(rule: Statement, bucket: str) -> set[str]:
    """Return the actions that have a meaning for the statement's resources."""
    return {action for resource in rule.resources for action in actions_on(resource, bucket)}


def _as_at_minio(rule: Statement) -> Statement:
    return rule._replace(actions=effective_actions(rule.actions, allows=rule.allows))


def _is_same_for_all(rule: Statement) -> bool:
    """Return whether an access key gains nothing from the statement that it would not get by not signing."""
    return rule.allows and all(condition.name != "aws:principaltype" for condition in rule.conditions)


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
        spellings = dict(zip(written.parsed.actions, as_list(statement["Action"]), strict=True))
        # A later import compares the text, so added actions keep the spelling that earlier releases gave them:
        # the usual one in a Deny, and lower case in an Allow.
        if not written.parsed.allows:
            spellings = ACTION_NAMES | spellings
        statement["Action"] = [spellings.get(action, f"s3:{action}") for action in actions]
    if more_resources:
        statement["Resource"] = [*as_list(statement["Resource"]), *(ARN + resource for resource in more_resources)]
    return statement


def _listed(actions: Iterable[str]) -> str:
    return " and ".join(sorted(ACTION_NAMES[action] for action in actions))
