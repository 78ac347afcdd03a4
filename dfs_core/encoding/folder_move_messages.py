"""Requests that begin and end the move or copy of a whole folder, and that move or copy its files in between."""

from __future__ import annotations

from dfs_core.encoding.control_messages import CopyKey, FileStored, WatchStarted
from dfs_core.encoding.message_base import ClientRequest, Done, Message
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

COPIES_PER_REQUEST_MAX = METADATA_OPS_IN_FLIGHT


class PrepareFolderCopy(ClientRequest, frozen=True, tag="prepare_folder_copy"):
    """A request to check that there is enough space to copy or move the folder `source` to `target`.

    More space is needed if `target` keeps more copies of each file. With `move`, the per-folder numbers of copies in
    `source` are also set in `target`. With `record`, the move is listed as unfinished until `EndFolderMove`. With
    `check_only`, the request is refused for the same reasons, but changes nothing.
    """

    source: str
    target: str
    move: bool = False
    record: bool = False
    check_only: bool = False
    reply = Done
    idempotent = True
    right = "store"


class AnnounceFolderMove(ClientRequest, frozen=True, tag="announce_folder_move"):
    """A request that stays open while the client moves a folder, so that the move is not reported as interrupted."""

    source: str
    target: str
    reply = WatchStarted
    right = "store"


class EndFolderMove(ClientRequest, frozen=True, tag="end_folder_move"):
    """A request to mark a folder move as finished, and to clear the per-folder numbers of copies left in `source`.

    It is refused while `source` has keys, unless `give_up` is set.
    """

    source: str
    target: str
    give_up: bool = False
    reply = Done
    idempotent = True
    right = "store"


class KeysCopied(Message, frozen=True, tag="keys_copied"):
    """The response to CopyKeys, in request order. None means that nothing was changed: send that request alone."""

    stored: list[FileStored | None]


class CopyKeys(ClientRequest, frozen=True, tag="copy_keys"):
    """A request for up to COPIES_PER_REQUEST_MAX copies or moves, each of which is committed on its own.

    A copy of a key to itself is a restore; with version 0, it undoes the key's removal.
    """

    copies: list[CopyKey]
    reply = KeysCopied
    right = "store"
