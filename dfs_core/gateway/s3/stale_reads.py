"""The S3 reads that may be served without a majority, and how their responses are marked.

S3 clients assume that every response is current, so a request that no majority confirms gets a 503. There are two
exceptions: a read of an explicit version, whose content never changes, and every read if the operator allows it.
"""

from __future__ import annotations

from urllib.parse import parse_qsl

from dfs_core.client import DfsError, NoMajority
from dfs_core.gateway.s3.buckets import NULL
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.request import s3_error, subresources
from dfs_core.problems.advice import explained

MARK = {"x-dfs-stale": "true"}  # the response header
_READS = ("GET", "HEAD", "OPTIONS")
_OF_VERSION = {"versionId", "acl", "attributes", "tagging"}  # unlike its object lock, these are fixed for a version


def is_allowed(method: str, raw_query: str, *, every_read: bool) -> bool:
    """Return whether a request may be answered with possibly outdated data if no majority of the voters is reachable.

    Reads of an explicit version may. With `every_read`, which is an option of the gateway, all reads may.
    """
    if method not in _READS:
        return False
    if every_read or "versionId" not in raw_query:
        return every_read
    query = dict(parse_qsl(raw_query, keep_blank_values=True))
    named = {name for name in subresources(query) if not name.startswith("response-")}
    return query.get("versionId", "") not in ("", NULL) and named <= _OF_VERSION


def refusal(method: str, error: NoMajority) -> NoMajority:
    """Return `error` reworded for a gateway that, unlike the command line, serves no reads without a majority."""
    problem, steps = error.explanation.public.problem, [error.advice]
    if method in _READS:
        problem += "; this gateway refuses reads that may be out of date"
        steps.append("to allow them, start it with --allow-stale-reads (in a node, set s3_stale_reads to 'on')")
    return NoMajority(error.missing, why=explained(problem, *steps))


def needs_confirmation(error: S3Error | DfsError) -> bool:
    """Return whether `error` could be caused by an outdated catalog, and so should be confirmed by a majority.

    An outdated node may not know a new version, bucket or access key yet.
    """
    return (error if isinstance(error, S3Error) else s3_error(error)).status in (400, 403, 404)
