"""The user's confirmation of a mass deletion. It applies only to the files that the user was shown.

The deletion may be carried out much later, for example once a node is reachable again. By then other files may be
missing, perhaps because a disk was unmounted, and the confirmation must not cover those.
"""

from __future__ import annotations

from collections.abc import Collection

from blake3 import blake3


def keys_digest(keys: Collection[str]) -> str:
    """Return a hash that identifies this exact set of keys, to tie a confirmation to the files that were shown."""
    return blake3("\0".join(sorted(keys)).encode()).hexdigest(16)


class DeleteConfirmation:
    """The sets of files whose deletion the user has confirmed, each identified by its `keys_digest`."""

    def __init__(self, digests: Collection[str] = ()) -> None:
        self._digests = frozenset(digests)
        self._confirmed_keys = set[str]()  # the confirmed keys, filled in when `covers` sees a matching digest

    @property
    def is_given(self) -> bool:
        return bool(self._digests)

    @property
    def has_matched(self) -> bool:
        """Whether `covers` has been given a set that the user confirmed."""
        return bool(self._confirmed_keys)

    def covers(self, keys: Collection[str]) -> bool:
        """Return whether the user has confirmed the deletion of all these keys.

        At first, `keys` must equal a set that the user confirmed. Once a set has matched, its subsets match too, since
        some of the files may have been deleted in the meantime.
        """
        if keys_digest(keys) in self._digests:
            self._confirmed_keys.update(keys)
        return bool(keys) and self._confirmed_keys.issuperset(keys)
