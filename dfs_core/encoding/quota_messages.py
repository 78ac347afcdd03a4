"""Messages about the quotas of folders."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.message_base import ClientRequest, Done, Message


class FolderQuota(msgspec.Struct, frozen=True):
    """The quota of a folder, and the size of the current files in it and its subfolders."""

    path: str
    quota_bytes: int
    used_bytes: int


class QuotasListed(Message, frozen=True, tag="quotas_listed"):
    """All quotas, sorted by folder."""

    quotas: list[FolderQuota]


class ListQuotas(ClientRequest, frozen=True, tag="list_quotas"):
    """A request for all quotas."""

    reply = QuotasListed
    right = "read"


class ChooseQuota(ClientRequest, frozen=True, tag="choose_quota"):
    """A request to set the quota of a folder, or with 0 to remove it."""

    path: str
    quota_bytes: int
    reply = Done


class QuotaChecked(Message, frozen=True, tag="quota_checked"):
    """The response to CheckQuota if the file fits. `has_quotas` is whether any folder of the cluster has a quota."""

    has_quotas: bool


class CheckQuota(ClientRequest, frozen=True, tag="check_quota"):
    """A request that fails if a quota has no room for `size` bytes under `key`. It reserves nothing.

    If the bytes are for the hidden key `part` of a multipart upload, the upload's other parts count too.
    """

    key: str
    size: int
    part: str = ""
    reply = QuotaChecked
    idempotent = True
    right = "store"
