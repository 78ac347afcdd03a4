"""Settings of a bucket that are the same for all buckets here: the answers to questions for them, and what can be set.

Terraform and Ansible ask for all settings of a bucket, and set some of them to what they are anyway.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from dfs_core.gateway.buckets import Buckets
from dfs_core.gateway.errors import S3Error, not_offered
from dfs_core.gateway.operations import ABSENT
from dfs_core.gateway.request import Operation, S3Request, S3Response
from dfs_core.gateway.s3_xml import Value


class Setting(NamedTuple):
    """`name`: of its document. `value`: what is in it. `accepted`: elements that change nothing."""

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
_LISTS = {  # configurations with an id each: the name of the document that lists them. There are none.
    "analytics": "ListBucketAnalyticsConfigurationResult",
    "intelligent-tiering": "ListBucketIntelligentTieringConfigurationsOutput",
    "inventory": "ListInventoryConfigurationsResult",
    "metrics": "ListMetricsConfigurationsResult",
}


class BucketStubs:
    def __init__(self, buckets: Buckets) -> None:
        self._buckets = buckets

    def operations(self) -> dict[tuple[str, str], Operation]:
        """By method and subresource."""
        return {
            **{("GET", what): partial(self._get, what=what) for what in _SETTINGS},
            **{("PUT", what): partial(self._put, what=what) for what in _SETTINGS},
            **{("GET", what): partial(self._list, what=what) for what in _LISTS},
            **{("DELETE", what): self._delete for what in (*_LISTS, *ABSENT)},
        }

    async def _get(self, request: S3Request, what: str) -> S3Response:
        await self._buckets.get(request.bucket)
        return S3Response.document(_SETTINGS[what].name, dict(_SETTINGS[what].value))

    async def _put(self, request: S3Request, what: str) -> S3Response:
        document = await request.document(_SETTINGS[what].name)
        await self._buckets.get(request.bucket)
        if others := {(each.name, each.text) for each in document.inner} - _SETTINGS[what].accepted:
            raise not_offered(f"{_SETTINGS[what].name} with {', '.join(sorted(name for name, _ in others))}")
        return S3Response()

    async def _list(self, request: S3Request, what: str) -> S3Response:
        await self._buckets.get(request.bucket)
        if "id" in request.query:
            raise S3Error("NoSuchConfiguration", "The specified configuration does not exist.")
        return S3Response.document(_LISTS[what], {"IsTruncated": False})

    async def _delete(self, request: S3Request) -> S3Response:
        await self._buckets.get(request.bucket)
        return S3Response(204)
