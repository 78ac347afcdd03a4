"""Tell the access keys that only issue links from logins, and name a link."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from dfs_core.model.shared_links import SIGNER, issuer_name

if TYPE_CHECKING:
    from dfs_core.client import AccessEntry, LinkEntry, OperatorStatus


def is_issuer(key: AccessEntry) -> bool:
    """Return whether `key` exists only for the links of the owner or of an operator."""
    return key.name in (SIGNER, issuer_name(key.made_by))


def link_name(link: LinkEntry, operators: Iterable[OperatorStatus]) -> str:
    """Return the name of the file or folder that `link` shows, after that of its maker unless that is the owner."""
    name = link.path.rstrip("/").rpartition("/")[2]
    if link.issuer == SIGNER:
        return name
    maker = next((each.name for each in operators if issuer_name(each.node) == link.issuer), link.issuer)
    return f"{maker}: {name}"
