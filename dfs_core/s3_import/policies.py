"""Convert and compare bucket policies, statement by statement, so that an import never grants more than either side."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from typing import Any, NamedTuple

from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.policy import ARN, actions_on, as_list, read_policy, wildcard_match
from dfs_core.gateway.policy import Statement as ParsedStatement
from dfs_core.gateway.public_access import check_public_actions

Statement = dict[str, Any]
# MinIO applies the first action of each pair to the requests of the second, too. Amazon and dfs do not.
_MINIO_IMPLIES = (
    ("s3:GetObject", "s3:GetObjectVersion"),
    ("s3:GetObjectVersion", "s3:GetObject"),
    ("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
    ("s3:DeleteObject", "s3:DeleteObjectVersion"),
    ("s3:ListBucket", "s3:ListBucketVersions"),
)
# For the requests of each action, MinIO checks another action on the same resource, instead of it or in addition.
_MINIO_REQUIRES = {
    "s3:GetBucketAcl": "s3:GetBucketPolicy",
    "s3:GetObjectAttributes": "s3:GetObject",
    "s3:GetObjectVersion": "s3:GetObject",
    "s3:GetObjectVersionAttributes": "s3:GetObjectVersion",
    "s3:GetObjectVersionTagging": "s3:GetObjectTagging",
}
_NOT_IN_MINIO = ("s3:GetObjectAcl", "s3:GetObjectVersionAcl")  # a wildcard covers these only in dfs
_PRINCIPAL_TYPE = "aws:PrincipalType"  # MinIO spells it in lower case, so a statement from there never has this key
_ONLY_ANONYMOUS = {"StringEquals": {_PRINCIPAL_TYPE: "Anonymous"}}


class ConvertedPolicy(NamedTuple):
    """A policy of the source as the gateway can enforce it. `notes` name the statements that were left out."""

    text: str = ""
    notes: tuple[str, ...] = ()
    lost_deny: bool = False


def convert(
    data: bytes, source: str, bucket: str, key_names: Collection[str], *, blocked: bool, is_minio: bool = False
) -> ConvertedPolicy:
    """Convert the policy of the bucket `source` for the local bucket `bucket`.

    If a Deny statement cannot be expressed, no Allow statement is kept, since it might then allow more. With `blocked`,
    the source blocks public policies, and statements that allow everyone are left out.
    """
    renamed = re.sub(rf'({ARN}){re.escape(source)}(?=[/"*?])', lambda found: found[1] + bucket, _text(json.loads(data)))
    document = json.loads(renamed)
    given, kept, notes, lost_deny = as_list(document.get("Statement", [])), [], [], False
    for number, original in enumerate(given, 1):
        statement = original
        if is_minio and _names_only_users(statement):
            notes.append(f"statement {number} of the policy: it has no effect at MinIO, which ignores named principals")
            continue
        if is_minio and "*" in _named(statement) and len(_named(statement)) > 1:
            notes.append(f"the exact text of the policy: MinIO ignores the named principals of statement {number}")
            statement = statement | {"Principal": {"AWS": ["*"]}}
        if why := _objection(statement, bucket, key_names, blocked=blocked, is_minio=is_minio):
            notes.append(f"statement {number} of the policy: {why}")
            lost_deny |= not _is_allow(statement)
        else:
            kept.append(statement)
    if lost_deny and any(map(_is_allow, kept)):
        notes.append("the Allow statements of the policy: without the Deny, they would allow more than at the source")
        kept = [each for each in kept if not _is_allow(each)]
    policy = ConvertedPolicy(renamed if kept and kept == given else policy_of(kept), tuple(notes), lost_deny)
    if not is_minio:
        return policy
    return _for_anonymous(_with_implied_resources(_with_implied_actions(_without_ineffective_actions(policy, bucket))))


def _named(statement: Any) -> list[str]:
    """Return the principals in the AWS list of a statement that has not been validated yet."""
    principal = statement.get("Principal") if isinstance(statement, dict) else None
    return [*map(str, as_list(principal.get("AWS", [])))] if isinstance(principal, dict) else []


def _names_only_users(statement: Any) -> bool:
    """Return whether no principal can match the empty name, which MinIO gives to an anonymous request."""
    names = _named(statement)
    return bool(names) and all(name and name[0] not in "*?" for name in names)


def _for_anonymous(policy: ConvertedPolicy) -> ConvertedPolicy:
    """Limit a policy to anonymous requests, which are the only ones to which MinIO applies it.

    The Allow statements are limited too, or any access key could use them without the Deny. A policy that allows every
    client the same stays as it is, because an access key gains nothing that it would not get by not signing.
    """
    statements = _statements(policy.text)
    if all(_is_allow(each) and _PRINCIPAL_TYPE.lower() not in _text(each.get("Condition")) for each in statements):
        return policy
    for statement in statements:
        conditions = statement["Condition"] = statement.get("Condition") or {}
        conditions.setdefault("StringEquals", {}).update(_ONLY_ANONYMOUS["StringEquals"])
    note = "the exact text of the policy: a condition limits it to anonymous requests, so that it acts as at MinIO"
    return policy._replace(text=policy_of(statements), notes=(*policy.notes, note))


def _without_ineffective_actions(policy: ConvertedPolicy, bucket: str) -> ConvertedPolicy:
    """Remove the actions from Allow statements that would permit a request in dfs, but do not at MinIO."""
    if not policy.text:
        return policy
    parsed, notes, statements = read_policy(policy.text.encode(), bucket).statements, list(policy.notes), []
    for statement, rule in zip(_statements(policy.text), parsed, strict=True):
        ineffective = {
            action
            for resource in rule.resources
            for action in (*_MINIO_REQUIRES, *_NOT_IN_MINIO)
            if rule.allows and _covers(statement, action) and action[3:].lower() in actions_on(resource, bucket)
            if not any(_grants_required(other, action, resource, rule) for other in parsed)
        }
        if ineffective:
            possible = {f"s3:{action}" for resource in rule.resources for action in actions_on(resource, bucket)}
            statement["Action"] = _patterns_without(as_list(statement["Action"]), ineffective, possible)
            notes.append(f"{_listed(ineffective)} in the policy: MinIO requires another permission for that")
        if statement["Action"]:
            statements.append(statement)
    text = policy.text if statements == _statements(policy.text) else policy_of(statements)
    return policy._replace(text=text, notes=tuple(notes))


def _grants_required(other: ParsedStatement, action: str, resource: str, rule: ParsedStatement) -> bool:
    """Return whether `other` allows the action that MinIO requires for `action`, wherever `rule` covers `resource`."""
    if action in _NOT_IN_MINIO or not other.allows or not set(other.conditions) <= set(rule.conditions):
        return False
    # MinIO takes GetObjectVersion for GetObject only if it is written without a wildcard.
    patterns = [*other.actions, *["getobject"] * ("getobjectversion" in other.actions)]
    return any(wildcard_match(each, _MINIO_REQUIRES[action][3:].lower()) for each in patterns) and any(
        each == resource or ("?" not in each and wildcard_match(each, resource)) for each in other.resources
    )


def _patterns_without(patterns: list[str], unwanted: set[str], possible: set[str]) -> list[str]:
    """Replace each pattern that covers an unwanted action by the other `possible` actions that it covers."""
    kept, excluded = set(), {action.lower() for action in unwanted}
    for pattern in patterns:
        covered = {action for action in possible if wildcard_match(pattern.lower(), action)}
        kept |= covered - excluded if covered & excluded else {pattern}
    return sorted(kept)


def _with_implied_actions(policy: ConvertedPolicy) -> ConvertedPolicy:
    """Make a policy of MinIO deny what it denies there, and name what it allows only there."""
    allowing, notes, statements = allows(policy.text), list(policy.notes), _statements(policy.text)
    for statement in statements:
        implied = {more for action, more in _MINIO_IMPLIES if _covers(statement, action) > _covers(statement, more)}
        if _is_allow(statement):
            if implied:
                notes.append(f"{_listed(implied)} in the policy: only MinIO grants that without naming it")
            continue
        implied |= {
            action
            for action, required in _MINIO_REQUIRES.items()
            if (required in implied or _covers(statement, required)) and not _covers(statement, action)
        }
        if opened := {action for action in implied if any(_covers(each, action) for each in allowing)}:
            statement["Action"] = [*as_list(statement["Action"]), *opened]
            notes.append(f"the exact text of the policy: a Deny also gets {_listed(opened)}, which MinIO implies")
    text = policy.text if statements == _statements(policy.text) else policy_of(statements)
    return policy._replace(text=text, notes=tuple(dict.fromkeys(notes)))


def _with_implied_resources(policy: ConvertedPolicy) -> ConvertedPolicy:
    """Extend each Deny for a key to that key with a final slash, which MinIO removes before it compares them."""
    statements, added = _statements(policy.text), set()
    for statement in statements:
        given = as_list(statement["Resource"])
        implied = {f"{each}/" for each in given if "/" in each and not each.endswith(("*", "/"))} - set(given)
        if implied and not _is_allow(statement):
            statement["Resource"] = [*given, *implied]
            added |= {each.removeprefix(ARN) for each in implied}
    if not added:
        return policy
    note = f"the exact text of the policy: a Deny also gets {_listed(added)}, because MinIO ignores a final slash"
    return policy._replace(text=policy_of(statements), notes=(*policy.notes, note))


def _covers(statement: Statement, action: str) -> bool:
    return any(wildcard_match(pattern.lower(), action.lower()) for pattern in as_list(statement["Action"]))


def _listed(actions: Iterable[str]) -> str:
    return " and ".join(sorted(actions))


def may_open_objects(data: bytes) -> bool:
    """Return whether a policy of the source may allow reading objects, to anybody and under any condition."""
    allowing = filter(_is_allow, as_list(json.loads(data).get("Statement", [])))
    return any("Action" not in each or _covers(each, "s3:GetObject") for each in allowing)


def _objection(statement: Any, bucket: str, key_names: Collection[str], *, blocked: bool, is_minio: bool) -> str:
    try:
        policy = read_policy(policy_of([statement]).encode(), bucket)
        check_public_actions(policy)
    except S3Error as error:
        return str(error)
    if is_minio and any(map(_needs_empty_headers, policy.statements)):
        return "MinIO tests a missing header as an empty one, so the condition would allow more in dfs"
    if unknown := policy.names - set(key_names):
        return f"no access key is named {min(unknown)!r}; create it, then repeat the command"
    return "the source's public access block forbids it" if blocked and policy.is_public else ""


def _needs_empty_headers(statement: ParsedStatement) -> bool:
    """Return whether a statement is more permissive for a request without a header than for one with an empty one."""
    tests = [each for each in statement.conditions if each.name in ("aws:referer", "aws:useragent")]
    return any(each.holds(None) == statement.allows != each.holds("") for each in tests)


def _is_allow(statement: Any) -> bool:
    return isinstance(statement, dict) and statement.get("Effect") == "Allow"


def _text(value: Any) -> str:
    """Return JSON in canonical form. MinIO lists the actions of a policy in a different order each time."""

    def ordered(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: ordered(each) for name, each in value.items()}
        if isinstance(value, list):
            return sorted(value) if all(isinstance(each, str) for each in value) else [*map(ordered, value)]
        return value

    return json.dumps(ordered(value), sort_keys=True)


def policy_of(statements: list[Statement]) -> str:
    return _text({"Version": "2012-10-17", "Statement": statements}) if statements else ""


def allows(policy: str) -> list[Statement]:
    return [each for each in _statements(policy) if _is_allow(each)]


def denies(policy: str) -> list[Statement]:
    return [each for each in _statements(policy) if not _is_allow(each)]


def _statements(policy: str) -> list[Statement]:
    return as_list(json.loads(policy)["Statement"]) if policy else []


def beyond(statements: Iterable[Statement], others: Iterable[Statement]) -> list[Statement]:
    """Return those of `statements` that say something that `others` do not say in the same words."""
    known = {rule for each in others for rule in _rules(each)}
    return [each for each in statements if not _rules(each) <= known]


def _rules(statement: Statement) -> set[tuple[str, ...]]:
    """Split a statement by principal, action and resource. MinIO merges statements that differ in only one of them."""
    condition = _text(statement.get("Condition") or {})
    return {
        (principal, action.lower(), resource, condition)
        for principal in _principals(statement)
        for action in as_list(statement["Action"])
        for resource in as_list(statement["Resource"])
    }


def _principals(statement: Statement) -> list[str]:
    principal = statement["Principal"]
    return ["*"] if principal == "*" else as_list(principal["AWS"])


def is_for_everyone(statement: Statement) -> bool:
    return "*" in _principals(statement)


def reaches(statement: Statement, folder: str) -> bool:
    """Return whether a statement may apply to keys in `folder`, or to the listing of its bucket."""
    starts = [re.split(r"[*?]", each.removeprefix(ARN))[0] for each in as_list(statement["Resource"])]
    return any(f"{folder}/".startswith(start) or start.startswith(f"{folder}/") for start in starts)


def in_words(statements: Iterable[Statement]) -> str:
    """Describe statements for a question, as in "allows everyone s3:GetObject on photos/*"."""
    return "; ".join(map(_in_words, statements))


def _in_words(statement: Statement) -> str:
    who = ", ".join("everyone" if each == "*" else each.rpartition("/")[2] for each in _principals(statement))
    resources = ", ".join(each.removeprefix(ARN) for each in as_list(statement["Resource"]))
    verb, condition = "allows" if _is_allow(statement) else "denies", " under a condition" * ("Condition" in statement)
    if statement.get("Condition") == _ONLY_ANONYMOUS:
        who, condition = f"{who} without an access key", ""
    return f"{verb} {who} {', '.join(as_list(statement['Action']))} on {resources}{condition}"
