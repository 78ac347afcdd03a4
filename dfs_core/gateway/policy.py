"""Bucket policies: who may do what with a bucket and its objects, and under which conditions.

A policy is read completely before it is accepted: what could not be enforced is refused. Judging a request is a pure
function of the policy and the facts of the request.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import Any, NamedTuple

from dfs_core.client.filenames import one_spelling
from dfs_core.gateway.errors import S3Error, not_offered

ARN = "arn:aws:s3:::"
_USER = re.compile(r"arn:aws:iam::\d*:user/(.+)")
_LISTS = frozenset(("listbucket", "listbucketversions"))
_WRITES = frozenset(("putobject",))
_ACLS = frozenset(("putobject", "putobjectacl"))

# Actions of the bucket, and of its objects. Those of objects are called otherwise if the request names a version.
_OF_BUCKET = _LISTS | {
    "createbucket",
    "deletebucket",
    "deletebucketpolicy",
    "getbucketacl",
    "getbucketcors",
    "getbucketlocation",
    "getbucketobjectlockconfiguration",
    "getbucketownershipcontrols",
    "getbucketpolicy",
    "getbucketpolicystatus",
    "getbucketpublicaccessblock",
    "getbuckettagging",
    "getbucketversioning",
    "getencryptionconfiguration",
    "getlifecycleconfiguration",
    "listbucketmultipartuploads",
    "putbucketacl",
    "putbucketcors",
    "putbucketobjectlockconfiguration",
    "putbucketownershipcontrols",
    "putbucketpolicy",
    "putbucketpublicaccessblock",
    "putbuckettagging",
    "putbucketversioning",
    "putencryptionconfiguration",
    "putlifecycleconfiguration",
}
VERSIONED = {  # as the action is called for a version that the request names
    "deleteobject": "deleteobjectversion",
    "deleteobjecttagging": "deleteobjectversiontagging",
    "getobject": "getobjectversion",
    "getobjectacl": "getobjectversionacl",
    "getobjectattributes": "getobjectversionattributes",
    "getobjecttagging": "getobjectversiontagging",
    "putobjectacl": "putobjectversionacl",
    "putobjecttagging": "putobjectversiontagging",
}
_OF_OBJECTS = frozenset((*VERSIONED, *VERSIONED.values())) | {
    "abortmultipartupload",
    "bypassgovernanceretention",
    "getobjectlegalhold",
    "getobjectretention",
    "listmultipartuploadparts",
    "putobject",
    "putobjectlegalhold",
    "putobjectretention",
    "restoreobject",
}
_TAGGED = frozenset(name for name in (*VERSIONED, *VERSIONED.values()) if not name.startswith("deleteobjectv")) - {
    "deleteobject"
} | {"deleteobjectversiontagging"}

EXISTING_TAG, REQUEST_TAG = "s3:existingobjecttag/", "s3:requestobjecttag/"
# What a condition may ask for, and the actions that know it; None: all.
CONDITION_KEYS: dict[str, frozenset[str] | None] = {
    "aws:currenttime": None,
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


def _instant(text: str) -> float:
    found = datetime.fromisoformat(text)
    return (found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp()


def _is_true(text: str) -> bool:
    if text.lower() not in ("true", "false"):
        raise ValueError(f"{text!r} is not true or false")
    return text.lower() == "true"


_TESTS: dict[str, Callable[[str, str], bool]] = {  # whether what the request has fits what the condition names
    "stringequals": lambda has, wanted: one_spelling(has) == one_spelling(wanted),
    "stringequalsignorecase": lambda has, wanted: one_spelling(has).casefold() == one_spelling(wanted).casefold(),
    "stringlike": lambda has, wanted: fits(wanted, has),
    "bool": lambda has, wanted: _is_true(has) == _is_true(wanted),
    "ipaddress": lambda has, wanted: ip_address(has) in ip_network(wanted, strict=False),
    "numericequals": lambda has, wanted: float(has) == float(wanted),
    "numericlessthan": lambda has, wanted: float(has) < float(wanted),
    "numericlessthanequals": lambda has, wanted: float(has) <= float(wanted),
    "numericgreaterthan": lambda has, wanted: float(has) > float(wanted),
    "numericgreaterthanequals": lambda has, wanted: float(has) >= float(wanted),
    "datelessthan": lambda has, wanted: _instant(has) < _instant(wanted),
    "datelessthanequals": lambda has, wanted: _instant(has) <= _instant(wanted),
    "dategreaterthan": lambda has, wanted: _instant(has) > _instant(wanted),
    "dategreaterthanequals": lambda has, wanted: _instant(has) >= _instant(wanted),
}
_OPPOSITES = {
    "stringnotequals": "stringequals",
    "stringnotequalsignorecase": "stringequalsignorecase",
    "stringnotlike": "stringlike",
    "notipaddress": "ipaddress",
    "numericnotequals": "numericequals",
}
_EXAMPLES = {"bool": "true", "numeric": "1", "date": "2026-01-01", "ipaddress": "127.0.0.1"}  # to try a test with
_NETWORK_BITS_MIN = 8  # of an IP network: as many have 10.0.0.0/8 and fd00::/8
_TYPES = {
    "aws:securetransport": "bool",
    "aws:sourceip": "ipaddress",
    "aws:currenttime": "date",
    "s3:max-keys": "numeric",
}


@lru_cache(maxsize=1024)
def _pattern(text: str) -> re.Pattern[str]:
    parts = (".*" if sign == "*" else "." if sign == "?" else re.escape(sign) for sign in one_spelling(text))
    return re.compile("".join(parts), re.DOTALL)


def fits(pattern: str, text: str) -> bool:
    """Whether `text` is like the pattern, in which `*` stands for any text and `?` for any character.

    Their Unicode normal forms do not matter, as for a node that looks for a key.
    """
    return _pattern(pattern).fullmatch(one_spelling(text)) is not None


class Condition(NamedTuple):
    """`name`: the fact that it is about, such as `aws:sourceip`. `operator`: "null", or one of `_TESTS`."""

    name: str
    operator: str
    values: tuple[str, ...]
    negated: bool = False
    if_exists: bool = False

    @property
    def names_networks(self) -> bool:
        """Whether it holds only for some IP addresses, and not for a large part of all."""
        if self.operator != "ipaddress" or self.negated or self.if_exists:
            return False
        return all(ip_network(value, strict=False).prefixlen >= _NETWORK_BITS_MIN for value in self.values)

    def holds(self, fact: str | None) -> bool:
        """`fact`: what the request has; None: nothing."""
        if self.operator == "null":
            return any(_is_true(value) == (fact is None) for value in self.values)
        if fact is None:
            return self.negated or self.if_exists
        try:
            found = any(_TESTS[self.operator](fact, value) for value in self.values)
        except ValueError:  # the request has no number, address or date there
            found = False
        return found != self.negated


class Statement(NamedTuple):
    """`names`: the access keys that it is for. `actions` and `resources`: patterns."""

    allows: bool
    everyone: bool
    names: frozenset[str]
    actions: tuple[str, ...]
    resources: tuple[str, ...]
    conditions: tuple[Condition, ...]

    def is_about(self, name: str, action: str, resource: str) -> bool:
        """Whether it is for this access key (empty: nobody's), action and resource, if its conditions hold."""
        return (
            (self.everyone or name in self.names)
            and any(fits(pattern, action) for pattern in self.actions)
            and any(fits(pattern, resource) for pattern in self.resources)
        )


class Policy(NamedTuple):
    """`bucket`: the one that it was made for. Its folder may have another name since, and then nothing is allowed."""

    bucket: str
    statements: tuple[Statement, ...]

    @property
    def names(self) -> set[str]:
        """The access keys that are named."""
        return {name for each in self.statements for name in each.names}

    def everyone_may(self) -> set[str]:
        """The actions that it allows without an access key, on some conditions or none."""
        patterns = {pattern for each in self.statements if each.allows and each.everyone for pattern in each.actions}
        return {action for action in _OF_BUCKET | _OF_OBJECTS if any(fits(pattern, action) for pattern in patterns)}

    @property
    def is_public(self) -> bool:
        """Whether it allows something everyone, wherever they are."""
        return any(
            each.allows and each.everyone and not any(one.names_networks for one in each.conditions)
            for each in self.statements
        )

    def asks_for(self, name: str, action: str, kind: str) -> bool:
        """Whether a condition for this access key and action is about a fact that begins with `kind`."""
        return any(
            condition.name.startswith(kind)
            for each in self.statements
            if (each.everyone or name in each.names) and any(fits(pattern, action) for pattern in each.actions)
            for condition in each.conditions
        )

    def judge(
        self, name: str, action: str, key: str, fact: Callable[[str], str | None], *, public: bool
    ) -> bool | None:
        """Whether it allows or forbids an action; None: it says nothing about it.

        `name`: the access key's; empty: there is none. `public`: what it allows everyone counts.
        """
        resource = self.bucket + (f"/{key}" if action in _OF_OBJECTS else "")
        verdict = None
        for each in self.statements:
            if (verdict and each.allows) or not each.is_about(name, action, resource):
                continue
            if each.allows and not public and name not in each.names:
                continue
            if all(condition.holds(fact(condition.name)) for condition in each.conditions):
                if not each.allows:
                    return False
                verdict = True
        return verdict


# -- reading


def read_policy(data: bytes, bucket: str) -> Policy:
    """S3Error: it is malformed, or says something that this endpoint could not enforce."""
    try:
        document = json.loads(data)
        if unknown := document.keys() - {"Version", "Id", "Statement"}:
            raise KeyError(f"unknown: {', '.join(sorted(unknown))}")
        statements = several(document["Statement"])
        if not statements:
            raise KeyError("Statement")
        return Policy(bucket, tuple(_statement(each, bucket) for each in statements))
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise S3Error("MalformedPolicy", f"This policy contains invalid JSON, or lacks a part: {error}") from None


def several(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _statement(statement: dict[str, Any], bucket: str) -> Statement:
    if "NotPrincipal" in statement and statement["Effect"] == "Allow":
        raise S3Error("MalformedPolicy", "Allow with NotPrincipal is not supported")
    if others := statement.keys() - {"Sid", "Effect", "Principal", "Action", "Resource", "Condition"}:
        raise not_offered(f"{', '.join(sorted(others))} in a policy")
    if statement["Effect"] not in ("Allow", "Deny"):
        raise S3Error("MalformedPolicy", "The effect of a statement is Allow or Deny")
    everyone, names = _principals(statement["Principal"])
    resources = tuple(_resource(str(each), bucket) for each in several(statement["Resource"]))
    known: set[str] = set()
    actions = []
    for each in several(statement["Action"]):
        service, _, action = str(each).lower().partition(":")
        pattern = "*" if service == "*" else action
        found = {one for one in _OF_BUCKET | _OF_OBJECTS if fits(pattern, one)}
        if service not in ("s3", "*") or not found:
            raise not_offered(f"{each} in a policy")
        if not any(_applies(one, resource, bucket) for one in found for resource in resources):
            raise S3Error("MalformedPolicy", "Action does not apply to any resource(s) in statement")
        actions.append(pattern)
        known |= {one for one in found if any(_applies(one, resource, bucket) for resource in resources)}
    if not actions:
        raise KeyError("Action")
    conditions = tuple(_conditions(statement.get("Condition") or {}, known))
    return Statement(statement["Effect"] == "Allow", everyone, names, tuple(actions), resources, conditions)


def _applies(action: str, resource: str, bucket: str) -> bool:
    return ("/" in resource or "*" in resource) if action in _OF_OBJECTS else fits(resource, bucket)


def _principals(who: Any) -> tuple[bool, frozenset[str]]:
    """Whether everyone is meant, and the names of access keys."""
    if who == "*":
        return True, frozenset()
    if not isinstance(who, dict) or list(who) != ["AWS"] or not several(who["AWS"]):
        raise not_offered("A principal other than everyone (*) and access keys (arn:aws:iam:::user/NAME)")
    found = [_USER.fullmatch(str(each)) for each in several(who["AWS"]) if each != "*"]
    if None in found:
        raise not_offered("A principal other than everyone (*) and access keys (arn:aws:iam:::user/NAME)")
    return "*" in several(who["AWS"]), frozenset(each[1] for each in found if each)


def _resource(text: str, bucket: str) -> str:
    pattern = text.removeprefix(ARN)
    if pattern == text or not fits(pattern.partition("/")[0], bucket):
        raise S3Error("MalformedPolicy", "Policy has invalid resource")
    if "${" in pattern:
        raise not_offered("A variable in a policy")
    return pattern


def _conditions(conditions: Mapping[str, Mapping[str, Any]], actions: set[str]) -> Iterator[Condition]:
    """`actions`: those of the statement. Each must know what the condition asks for: otherwise it would say nothing."""
    for written, wanted in conditions.items():
        name = written.lower()
        operator = name.removesuffix("ifexists")
        negated = operator in _OPPOSITES
        operator = _OPPOSITES.get(operator, operator)
        if operator not in _TESTS and name != "null":
            raise not_offered(f"The condition {written} in a policy")
        for key, given in wanted.items():
            kind, slash, tag = key.partition("/")
            fact = kind.lower() + slash + tag
            known = CONDITION_KEYS.get(kind.lower() + slash, frozenset())
            if (known is not None and not known) or (slash and not tag):
                raise not_offered(f"A condition for {key} in a policy")
            if known is not None and actions - known:
                raise S3Error(
                    "MalformedPolicy",
                    f"Conditions do not apply to combination of actions and resources in statement: {key} and "
                    f"s3:{min(actions - known)}",
                )
            values = tuple(str(value).lower() if isinstance(value, bool) else str(value) for value in several(given))
            if not values or any("${" in value for value in values):
                raise not_offered("A condition without a value, or with a variable, in a policy")
            _try(operator, fact, values)
            yield Condition(fact, operator, values, negated, name != operator and name.endswith("ifexists"))


def _try(operator: str, fact: str, values: tuple[str, ...]) -> None:
    """S3Error: the condition could never hold, since its values are of another type."""
    type_ = next((each for each in _EXAMPLES if operator.startswith(each)), "")
    of_fact = _TYPES.get(fact, "")
    if operator != "null" and type_ != of_fact:
        raise S3Error("MalformedPolicy", f"{fact} needs another kind of condition than {operator}")
    for value in values:
        try:
            _is_true(value) if operator == "null" else _TESTS[operator](_EXAMPLES.get(type_, ""), value)
        except ValueError as error:
            raise S3Error("MalformedPolicy", f"Invalid value in a condition for {fact}: {error}") from None
