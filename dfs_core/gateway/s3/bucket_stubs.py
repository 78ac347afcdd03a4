"""Stubs for bucket settings that are fixed in dfs, such as logging and transfer acceleration.

Terraform and Ansible read every setting of a bucket, and write some of them back with their default values. So a GET
returns the fixed value, and a PUT succeeds if it would change nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from dfs_core.gateway.s3.buckets import Buckets
from dfs_core.gateway.s3.errors import S3Error, not_implemented
from dfs_core.gateway.s3.operation_table import ABSENT
from dfs_core.gateway.s3.request import Operation, S3Request, S3Response
from dfs_core.gateway.s3.s3_xml import Value


class Setting(NamedTuple):
    """A fixed bucket setting.

    `name` is the root element of its XML document, and `value` is the content that a GET returns. `accepted` holds the
    (element, text) pairs that a PUT may contain, because they change nothing.
    """

    name: str
    value: Mapping[str, Value] = {}
    accepted: frozenset[tuple[str, str]] = frozenset()


_SETTINGS = {
    "accelerate": Setting("AccelerateConfiguration", accepted=frozenset((("Status", "Suspended"),))),
    "logging": Setting("BucketLoggingStatus"),
    "notification": Setting("NotificationConfiguration"),
    "requestPayment": Setting(
        "RequestPaymentConfiguration", {"Payer": "BucketOwner"}, frozenset((("Payer", "BucketOwner"),))
    ),
}
_LISTS = {  # subresource -> root element of the response that lists its configurations, which is always empty
    "analytics": "ListBucketAnalyticsConfigurationResult",
    "intelligent-tiering": "ListBucketIntelligentTieringConfigurationsOutput",
    "inventory": "ListInventoryConfigurationsResult",
    "metrics": "ListMetricsConfigurationsResult",
}


class BucketStubs:
    """Handles the S3 operations on bucket settings that are fixed in dfs."""

    def __init__(self, buckets: Buckets) -> None:
        self._buckets = buckets

    def operations(self) -> dict[tuple[str, str], Operation]:
        """Return the stub handlers, keyed by (HTTP method, subresource)."""
        return {
            **{("GET", subresource): partial(self._get, subresource=subresource) for subresource in _SETTINGS},
            **{("PUT", subresource): partial(self._put, subresource=subresource) for subresource in _SETTINGS},
            **{("GET", subresource): partial(self._list, subresource=subresource) for subresource in _LISTS},
            **{("DELETE", subresource): self._delete for subresource in (*_LISTS, *ABSENT)},
        }

    async def _get(self, request: S3Request, subresource: str) -> S3Response:
        await self._buckets.get(request.bucket)
        return S3Response.document(_SETTINGS[subresource].name, dict(_SETTINGS[subresource].value))

    async def _put(self, request: S3Request, subresource: str) -> S3Response:
        document = await request.document(_SETTINGS[subresource].name)
        await self._buckets.get(request.bucket)
        if others := {(each.name, each.text) for each in document.children} - _SETTINGS[subresource].accepted:
            raise not_implemented(f"{_SETTINGS[subresource].name} with {', '.join(sorted(name for name, _ in others))}")
        return S3Response()

    async def _list(self, request: S3Request, subresource: str) -> S3Response:
        await self._buckets.get(request.bucket)
        if "id" in request.query:
            raise S3Error("NoSuchConfiguration", "The specified configuration does not exist.")
        return S3Response.document(_LISTS[subresource], {"IsTruncated": False})

    async def _delete(self, request: S3Request) -> S3Response:
        await self._buckets.get(request.bucket)
        return S3Response(204)
