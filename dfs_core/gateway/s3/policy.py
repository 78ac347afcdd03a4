"""Parse and evaluate S3 bucket policies.

A policy is validated completely before it is accepted, and anything that the gateway could not enforce is rejected.
Evaluation is a pure function of the policy and the request's values for the condition keys.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from ipaddress import ip_address, ip_network
from typing import Any, NamedTuple

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.gateway.s3.errors import S3Error, not_implemented
from dfs_core.model.s3.stored_policy import ARN as ARN
from dfs_core.model.s3.stored_policy import as_list as as_list
from dfs_core.model.s3.stored_policy import wildcard_match as wildcard_match

_USER = re.compile(r"arn:aws:iam::\d*:user/(.+)")
_LISTS = frozenset(("listbucket", "listbucketversions"))
_WRITES = frozenset(("putobject",))
_ACLS = frozenset(("putobject", "putobjectacl"))

_BUCKET_NAMES = (
    "CreateBucket",
    "DeleteBucket",
    "DeleteBucketPolicy",
    "GetBucketAcl",
    "GetBucketCORS",
    "GetBucketLocation",
    "GetBucketObjectLockConfiguration",
    "GetBucketOwnershipControls",
    "GetBucketPolicy",
    "GetBucketPolicyStatus",
    "GetBucketPublicAccessBlock",
    "GetBucketTagging",
    "GetBucketVersioning",
    "GetEncryptionConfiguration",
    "GetLifecycleConfiguration",
    "ListBucket",
    "ListBucketMultipartUploads",
    "ListBucketVersions",
    "PutBucketAcl",
    "PutBucketCORS",
    "PutBucketObjectLockConfiguration",
    "PutBucketOwnershipControls",
    "PutBucketPolicy",
    "PutBucketPublicAccessBlock",
    "PutBucketTagging",
    "PutBucketVersioning",
    "PutEncryptionConfiguration",
    "PutLifecycleConfiguration",
)
_OBJECT_NAMES = (
    "AbortMultipartUpload",
    "BypassGovernanceRetention",
    "DeleteObject",
    "DeleteObjectTagging",
    "DeleteObjectVersion",
    "DeleteObjectVersionTagging",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAttributes",
    "GetObjectLegalHold",
    "GetObjectRetention",
    "GetObjectTagging",
    "GetObjectVersion",
    "GetObjectVersionAcl",
    "GetObjectVersionAttributes",
    "GetObjectVersionTagging",
    "ListMultipartUploadParts",
    "PutObject",
    "PutObjectAcl",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutObjectTagging",
    "PutObjectVersionAcl",
    "PutObjectVersionTagging",
    "RestoreObject",
)
# The actions that a policy can name. The code uses the lower-case form, because policies ignore case.
ACTION_NAMES = {name.lower(): f"s3:{name}" for name in (*_BUCKET_NAMES, *_OBJECT_NAMES)}
_OBJECT_ACTIONS = frozenset(map(str.lower, _OBJECT_NAMES))
VERSIONED = {  # action -> its name if the request specifies a version id
    "deleteobject": "deleteobjectversion",
    "deleteobjecttagging": "deleteobjectversiontagging",
    "getobject": "getobjectversion",
    "getobjectacl": "getobjectversionacl",
    "getobjectattributes": "getobjectversionattributes",
    "getobjecttagging": "getobjectversiontagging",
    "putobjectacl": "putobjectversionacl",
    "putobjecttagging": "putobjectversiontagging",
}
_TAGGED = frozenset(name for name in (*VERSIONED, *VERSIONED.values()) if not name.startswith("deleteobjectv")) - {
    "deleteobject"
} | {"deleteobjectversiontagging"}

EXISTING_TAG, REQUEST_TAG = "s3:existingobjecttag/", "s3:requestobjecttag/"
# Supported condition keys, each with the actions that it applies to. None means all actions.
CONDITION_KEYS: dict[str, frozenset[str] | None] = {
    "aws:currenttime": None,
    "aws:principaltype": None,
    "aws:referer": None,
    "aws:securetransport": None,
    "aws:sourceip": None,
    "aws:useragent": None,
    EXISTING_TAG: _TAGGED,
    REQUEST_TAG: _WRITES,
    "s3:delimiter": _LISTS,
    "s3:max-keys": _LISTS,
    "s3:prefix": _LISTS,
    "s3:x-amz-acl": _ACLS,
    "s3:x-amz-copy-source": _WRITES,
    "s3:x-amz-metadata-directive": _WRITES,
    "s3:x-amz-server-side-encryption": _WRITES,
    "s3:x-amz-storage-class": _WRITES,
}


def is_for_object(action: str) -> bool:
    return action in _OBJECT_ACTIONS


def action_name(pattern: str) -> str:
    """Return an action of a parsed statement as a policy spells it: "deleteobject*" gives "s3:DeleteObject*"."""
    action = pattern if pattern in ACTION_NAMES else next(one for one in ACTION_NAMES if wildcard_match(pattern, one))
    name = ACTION_NAMES[action].removeprefix("s3:")
    return "s3:" + re.sub("[a-z]+", lambda part: name[action.index(part[0]) :][: len(part[0])], pattern)


def _instant(text: str) -> float:
    found = datetime.fromisoformat(text)
    return (found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp()


def _is_true(text: str) -> bool:
    if text.lower() not in ("true", "false"):
        raise ValueError(f"{text!r} is not true or false")
    return text.lower() == "true"


_OPERATORS: dict[str, Callable[[str, str], bool]] = {  # operator -> test(request's value, policy's value)
    "stringequals": lambda actual, wanted: to_nfc(actual) == to_nfc(wanted),
    "stringequalsignorecase": lambda actual, wanted: to_nfc(actual).casefold() == to_nfc(wanted).casefold(),
    "stringlike": lambda actual, wanted: wildcard_match(wanted, actual),
    "bool": lambda actual, wanted: _is_true(actual) == _is_true(wanted),
    "ipaddress": lambda actual, wanted: ip_address(actual) in ip_network(wanted, strict=False),
    "numericequals": lambda actual, wanted: float(actual) == float(wanted),
    "numericlessthan": lambda actual, wanted: float(actual) < float(wanted),
    "numericlessthanequals": lambda actual, wanted: float(actual) <= float(wanted),
    "numericgreaterthan": lambda actual, wanted: float(actual) > float(wanted),
    "numericgreaterthanequals": lambda actual, wanted: float(actual) >= float(wanted),
    "datelessthan": lambda actual, wanted: _instant(actual) < _instant(wanted),
    "datelessthanequals": lambda actual, wanted: _instant(actual) <= _instant(wanted),
    "dategreaterthan": lambda actual, wanted: _instant(actual) > _instant(wanted),
    "dategreaterthanequals": lambda actual, wanted: _instant(actual) >= _instant(wanted),
}
_OPPOSITES = {
    "stringnotequals": "stringequals",
    "stringnotequalsignorecase": "stringequalsignorecase",
    "stringnotlike": "stringlike",
    "notipaddress": "ipaddress",
    "numericnotequals": "numericequals",
}
_EXAMPLES = {"bool": "true", "numeric": "1", "date": "2026-01-01", "ipaddress": "127.0.0.1"}  # to validate values
_NETWORK_BITS_MIN = 8  # shortest network prefix that does not count as public, as in 10.0.0.0/8 and fd00::/8
_TYPES = {
    "aws:securetransport": "bool",
    "aws:sourceip": "ipaddress",
    "aws:currenttime": "date",
    "s3:max-keys": "numeric",
}


class Condition(NamedTuple):
    """One condition of a policy statement.

    `name` is the condition key, such as `aws:sourceip`. `operator` is "null" or a key of `_OPERATORS`.
    """

    name: str
    operator: str
    values: tuple[str, ...]
    negated: bool = False
    if_exists: bool = False

    @property
    def limits_networks(self) -> bool:
        """Whether the condition limits access to specific IP networks, none of them larger than a /8."""
        if self.operator != "ipaddress" or self.negated or self.if_exists:
            return False
        return all(ip_network(value, strict=False).prefixlen >= _NETWORK_BITS_MIN for value in self.values)

    def holds(self, actual: str | None) -> bool:
        """Return whether the condition holds. `actual` is the request's value for the condition key, or None."""
        if self.operator == "null":
            return any(_is_true(value) == (actual is None) for value in self.values)
        if actual is None:
            return self.negated or self.if_exists
        try:
            found = any(_OPERATORS[self.operator](actual, value) for value in self.values)
        except ValueError:  # the request's value is not a valid number, address or date
            found = False
        return found != self.negated


class Statement(NamedTuple):
    """One statement of a bucket policy, or of the policy of an access key.

    Its principals are the access keys in `names`, or all requesters if `everyone` is set. `actions` and `resources` are
    wildcard patterns.
    """

    allows: bool
    everyone: bool
    names: frozenset[str]
    actions: tuple[str, ...]
    resources: tuple[str, ...]
    conditions: tuple[Condition, ...]

    def has_action(self, action: str) -> bool:
        return any(wildcard_match(pattern, action) for pattern in self.actions)

    def applies_to(self, name: str, action: str, resource: str) -> bool:
        """Return whether the statement covers this access key, action and resource, ignoring its conditions.

        `name` is the name of the access key, or "" for an anonymous request.
        """
        return (
            (self.everyone or name in self.names)
            and self.has_action(action)
            and any(wildcard_match(pattern, resource) for pattern in self.resources)
        )


class Policy(NamedTuple):
    """The parsed policy of `bucket`."""

    bucket: str
    statements: tuple[Statement, ...]

    @property
    def names(self) -> set[str]:
        """The names of all access keys that appear as principals."""
        return {name for each in self.statements for name in each.names}

    def public_actions(self) -> set[str]:
        """Return the actions that the policy allows anonymously, including those that are subject to conditions."""
        patterns = {pattern for each in self.statements if each.allows and each.everyone for pattern in each.actions}
        return {action for action in ACTION_NAMES if any(wildcard_match(pattern, action) for pattern in patterns)}

    @property
    def is_public(self) -> bool:
        """Whether the policy allows some action to everyone without limiting it to specific IP networks."""
        return any(
            each.allows and each.everyone and not any(one.limits_networks for one in each.conditions)
            for each in self.statements
        )

    def tests_key(self, name: str, action: str, kind: str) -> bool:
        """Return whether the policy tests a condition key that starts with `kind`.

        Only the statements that cover the access key `name` and `action` are considered.
        """
        return any(
            condition.name.startswith(kind)
            for each in self.statements
            if (each.everyone or name in each.names) and each.has_action(action)
            for condition in each.conditions
        )

    def evaluate(
        self, name: str, action: str, key: str, value_of: Callable[[str], str | None], *, public: bool
    ) -> bool | None:
        """Evaluate the policy for an action on the object `key`: True is Allow, False is Deny, None is no match.

        `name` is the name of the access key, or "" for an anonymous request. `value_of` returns the request's value for
        a condition key. Statements that allow everyone are ignored unless `public` is set.
        """
        resource = self.bucket + (f"/{key}" if is_for_object(action) else "")
        decision = None
        for each in self.statements:
            if (decision and each.allows) or not each.applies_to(name, action, resource):
                continue
            if each.allows and not public and name not in each.names:
                continue
            if all(condition.holds(value_of(condition.name)) for condition in each.conditions):
                if not each.allows:
                    return False
                decision = True
        return decision


# -- parsing


def read_policy(data: bytes, bucket: str) -> Policy:
    """Parse the JSON policy of `bucket`. Raises S3Error if it is malformed or uses a feature that is not supported."""
    try:
        document = json.loads(data)
        if unknown := document.keys() - {"Version", "Id", "Statement"}:
            raise KeyError(f"unknown: {', '.join(sorted(unknown))}")
        statements = as_list(document["Statement"])
        if not statements:
            raise KeyError("Statement")
        return Policy(bucket, tuple(_statement(each, bucket) for each in statements))
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise S3Error("MalformedPolicy", f"This policy contains invalid JSON, or lacks a part: {error}") from None


def _statement(statement: dict[str, Any], bucket: str) -> Statement:
    if "NotPrincipal" in statement and statement["Effect"] == "Allow":
        raise S3Error("MalformedPolicy", "Allow with NotPrincipal is not supported")
    if others := statement.keys() - {"Sid", "Effect", "Principal", "Action", "Resource", "Condition"}:
        raise not_implemented(f"{', '.join(sorted(others))} in a policy")
    if statement["Effect"] not in ("Allow", "Deny"):
        raise S3Error("MalformedPolicy", "The effect of a statement must be Allow or Deny")
    everyone, names = _principals(statement["Principal"])
    resources = tuple(_resource(str(each), bucket) for each in as_list(statement["Resource"]))
    known: set[str] = set()
    actions = []
    for each in as_list(statement["Action"]):
        service, _, action = str(each).lower().partition(":")
        pattern = "*" if service == "*" else action
        found = {one for one in ACTION_NAMES if wildcard_match(pattern, one)}
        if service not in ("s3", "*") or not found:
            raise not_implemented(f"{each} in a policy")
        if not any(_applies(one, resource, bucket) for one in found for resource in resources):
            raise S3Error("MalformedPolicy", "Action does not apply to any resource(s) in statement")
        actions.append(pattern)
        known |= {one for one in found if any(_applies(one, resource, bucket) for resource in resources)}
    if not actions:
        raise KeyError("Action")
    conditions = tuple(read_conditions(statement.get("Condition") or {}, known))
    return Statement(statement["Effect"] == "Allow", everyone, names, tuple(actions), resources, conditions)


def actions_on(resource: str, bucket: str) -> set[str]:
    """Return the actions that have a meaning for a resource pattern in the policy of `bucket`."""
    return {action for action in ACTION_NAMES if _applies(action, resource, bucket)}


def _applies(action: str, resource: str, bucket: str) -> bool:
    return ("/" in resource or "*" in resource) if is_for_object(action) else wildcard_match(resource, bucket)


def _principals(principal: Any) -> tuple[bool, frozenset[str]]:
    """Parse the Principal of a statement into (whether it includes everyone, names of access keys)."""
    if principal == "*":
        return True, frozenset()
    if not isinstance(principal, dict) or list(principal) != ["AWS"] or not as_list(principal["AWS"]):
        raise not_implemented("A principal other than everyone (*) and access keys (arn:aws:iam:::user/NAME)")
    found = [_USER.fullmatch(str(each)) for each in as_list(principal["AWS"]) if each != "*"]
    if None in found:
        raise not_implemented("A principal other than everyone (*) and access keys (arn:aws:iam:::user/NAME)")
    return "*" in as_list(principal["AWS"]), frozenset(each[1] for each in found if each)


def _resource(text: str, bucket: str) -> str:
    pattern = text.removeprefix(ARN)
    if pattern == text or not wildcard_match(pattern.partition("/")[0], bucket):
        raise S3Error("MalformedPolicy", "Policy has invalid resource")
    if "${" in pattern:
        raise not_implemented("A variable in a policy")
    return pattern


def read_conditions(conditions: Mapping[str, Mapping[str, Any]], actions: set[str]) -> Iterator[Condition]:
    """Parse the Condition block of a statement whose actions are `actions`.

    Raises S3Error if a condition is not supported, or if its condition key has no meaning for one of the actions.
    """
    for written, wanted in conditions.items():
        name = written.lower()
        operator = name.removesuffix("ifexists")
        negated = operator in _OPPOSITES
        operator = _OPPOSITES.get(operator, operator)
        if operator not in _OPERATORS and name != "null":
            raise not_implemented(f"The condition {written} in a policy")
        for key, given in wanted.items():
            kind, slash, tag = key.partition("/")
            condition_key = kind.lower() + slash + tag
            known = CONDITION_KEYS.get(kind.lower() + slash, frozenset())
            if (known is not None and not known) or (slash and not tag):
                raise not_implemented(f"A condition for {key} in a policy")
            if known is not None and actions - known:
                raise S3Error(
                    "MalformedPolicy",
                    f"Conditions do not apply to combination of actions and resources in statement: {key} and "
                    f"s3:{min(actions - known)}",
                )
            values = tuple(str(value).lower() if isinstance(value, bool) else str(value) for value in as_list(given))
            if not values or any("${" in value for value in values):
                raise not_implemented("A condition without a value, or with a variable, in a policy")
            _check_types(operator, condition_key, values)
            yield Condition(condition_key, operator, values, negated, name != operator and name.endswith("ifexists"))


def _check_types(operator: str, condition_key: str, values: tuple[str, ...]) -> None:
    """Raise S3Error unless a condition's operator, key and values all have the same type.

    A condition that mixes types could never match.
    """
    type_ = next((each for each in _EXAMPLES if operator.startswith(each)), "")
    key_type = _TYPES.get(condition_key, "")
    if operator != "null" and type_ != key_type:
        raise S3Error("MalformedPolicy", f"The condition operator {operator} cannot be used with {condition_key}")
    for value in values:
        try:
            _is_true(value) if operator == "null" else _OPERATORS[operator](_EXAMPLES.get(type_, ""), value)
        except ValueError as error:
            raise S3Error("MalformedPolicy", f"Invalid value in a condition for {condition_key}: {error}") from None
