"""CORS rules, which control the origins whose web pages may use a bucket. Preflight requests are unsigned."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.s3_xml import Element, read

_METHODS = ("GET", "PUT", "POST", "DELETE", "HEAD")


class CorsRule(NamedTuple):
    """One CORSRule of a bucket. Each pattern in `origins` and `headers` may contain one `*` wildcard."""

    origins: tuple[str, ...]
    methods: tuple[str, ...]
    headers: tuple[str, ...]
    exposed: tuple[str, ...]
    max_age_s: str


def read_cors(document: Element) -> list[CorsRule]:
    """Parse a CORSConfiguration. Raises S3Error if it has no rules or a rule is invalid."""
    found = []
    for rule in document.all("CORSRule"):
        origins, methods, headers, exposed = (
            tuple(each.text for each in rule.all(name))
            for name in ("AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader")
        )
        if not origins or not methods or not set(methods) <= set(_METHODS):
            raise S3Error("InvalidRequest", f"A CORS rule needs an AllowedOrigin, and AllowedMethod of {_METHODS}")
        if not all(text.isascii() and text.isprintable() for text in (*origins, *headers, *exposed)):
            raise S3Error("InvalidRequest", "A CORS rule contains characters that are not allowed in a header")
        if not re.fullmatch(r"\d{0,9}", rule.get("MaxAgeSeconds")):
            raise S3Error("MalformedXML", "MaxAgeSeconds must be a number")
        if any(pattern.count("*") > 1 for pattern in (*origins, *headers)):
            raise S3Error("InvalidRequest", "A pattern in a CORS rule can contain at most one *")
        found.append(CorsRule(origins, methods, headers, exposed, rule.get("MaxAgeSeconds")))
    if not found:
        raise S3Error("MalformedXML", "A CORS configuration needs a CORSRule")
    return found


def cors_headers(text: str, request_headers: Mapping[str, str], method: str) -> dict[str, str]:
    """Return the CORS response headers for a request, or {} if no rule allows it.

    `text` is the bucket's CORSConfiguration as XML.
    """
    origin = request_headers.get("origin", "")
    if not text or not origin:
        return {}
    preflight = method == "OPTIONS"
    wanted = request_headers.get("access-control-request-method", "" if preflight else method)
    headers = [name.strip().lower() for name in request_headers.get("access-control-request-headers", "").split(",")]
    headers = [name for name in headers if name] if preflight else []
    for rule in read_cors(read(text.encode(), "CORSConfiguration")):
        if (
            not any(_matches(origin, pattern) for pattern in rule.origins)
            or wanted not in rule.methods
            or not all(any(_matches(name, pattern.lower()) for pattern in rule.headers) for name in headers)
        ):
            continue
        everyone = "*" in rule.origins
        result = {
            "access-control-allow-origin": "*" if everyone else origin,
            "access-control-allow-methods": ", ".join(rule.methods),
            "vary": "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
        }
        if not everyone:
            result["access-control-allow-credentials"] = "true"
        if headers:
            result["access-control-allow-headers"] = ", ".join(headers)
        if rule.exposed:
            result["access-control-expose-headers"] = ", ".join(rule.exposed)
        if preflight and rule.max_age_s:
            result["access-control-max-age"] = rule.max_age_s
        return result
    return {}


def _matches(text: str, pattern: str) -> bool:
    start, star, end = pattern.partition("*")
    return (
        text.startswith(start) and text.endswith(end) and len(text) >= len(start) + len(end) if star else text == start
    )
