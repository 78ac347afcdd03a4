"""CORS: which web pages of other hosts may use a bucket. Browsers ask first, without a signature."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.s3_xml import Element, read

_METHODS = ("GET", "PUT", "POST", "DELETE", "HEAD")


class CorsRule(NamedTuple):
    """Patterns may have one `*`."""

    origins: tuple[str, ...]
    methods: tuple[str, ...]
    headers: tuple[str, ...]
    exposed: tuple[str, ...]
    max_age_s: str


def read_cors(document: Element) -> list[CorsRule]:
    """The rules of a bucket. S3Error: one has no origin, or an unknown method."""
    found = []
    for rule in document.all("CORSRule"):
        origins, methods, headers, exposed = (
            tuple(each.text for each in rule.all(name))
            for name in ("AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader")
        )
        if not origins or not methods or not set(methods) <= set(_METHODS):
            raise S3Error("InvalidRequest", f"A CORS rule needs an AllowedOrigin, and AllowedMethod of {_METHODS}")
        if not all(text.isascii() and text.isprintable() for text in (*origins, *headers, *exposed)):
            raise S3Error("InvalidRequest", "A CORS rule has characters that a header cannot have")
        if not re.fullmatch(r"\d{0,9}", rule.get("MaxAgeSeconds")):
            raise S3Error("MalformedXML", "MaxAgeSeconds must be a number")
        if any(pattern.count("*") > 1 for pattern in (*origins, *headers)):
            raise S3Error("InvalidRequest", "A pattern of a CORS rule can have one * only")
        found.append(CorsRule(origins, methods, headers, exposed, rule.get("MaxAgeSeconds")))
    if not found:
        raise S3Error("MalformedXML", "A CORS configuration needs a CORSRule")
    return found


def cors_headers(text: str, asked: Mapping[str, str], method: str) -> dict[str, str]:
    """The headers for the answer to a page. Empty: no rule allows it. `text`: the bucket's document."""
    origin = asked.get("origin", "")
    if not text or not origin:
        return {}
    preflight = method == "OPTIONS"
    wanted = asked.get("access-control-request-method", "" if preflight else method)
    headers = [name.strip().lower() for name in asked.get("access-control-request-headers", "").split(",")]
    headers = [name for name in headers if name] if preflight else []
    for rule in read_cors(read(text.encode(), "CORSConfiguration")):
        if (
            not any(_fits(origin, pattern) for pattern in rule.origins)
            or wanted not in rule.methods
            or not all(any(_fits(name, pattern.lower()) for pattern in rule.headers) for name in headers)
        ):
            continue
        everyone = "*" in rule.origins
        answer = {
            "access-control-allow-origin": "*" if everyone else origin,
            "access-control-allow-methods": ", ".join(rule.methods),
            "vary": "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
        }
        if not everyone:
            answer["access-control-allow-credentials"] = "true"
        if headers:
            answer["access-control-allow-headers"] = ", ".join(headers)
        if rule.exposed:
            answer["access-control-expose-headers"] = ", ".join(rule.exposed)
        if preflight and rule.max_age_s:
            answer["access-control-max-age"] = rule.max_age_s
        return answer
    return {}


def _fits(text: str, pattern: str) -> bool:
    start, star, end = pattern.partition("*")
    return (
        text.startswith(start) and text.endswith(end) and len(text) >= len(start) + len(end) if star else text == start
    )
