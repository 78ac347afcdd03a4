"""Tell the access keys that only issue links from logins, and name the person behind a link."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from dfs_core.model.shared_links import SIGNER, issuer_name

if TYPE_CHECKING:
    from dfs_core.client import AccessEntry, LinkEntry, OperatorStatus


def is_issuer(key: AccessEntry) -> bool:
    """Return whether `key` exists only for the links of the owner or of an operator."""
    return key.name in (SIGNER, issuer_name(key.made_by))


def maker_of(link: LinkEntry, operators: Iterable[OperatorStatus]) -> str:
    """Return the name of the login or operator that has made `link`, or "the owner"."""
    if link.issuer == SIGNER:
        return "the owner"
    return next((each.name for each in operators if issuer_name(each.node) == link.issuer), link.issuer)
