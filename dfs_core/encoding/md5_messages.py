"""The requests for the MD5 of a file, which the S3 gateway sends to rclone (`server/md5s`)."""

from __future__ import annotations

from dfs_core.encoding.message_base import FULL, LOCAL, Message


class Md5Found(Message, frozen=True, tag="md5_found"):
    """The MD5 of a content, or nothing if the request's condition does not hold."""

    md5: bytes = b""
    protocol = 21


class GetMd5(Message, frozen=True, tag="get_md5"):
    """The S3 gateway's request for the MD5 of a version. The node reads the version unless a full node has its MD5.

    With `if_edited`, the reply is empty unless the file, or its key, has had another content before.
    """

    key: str
    version: int
    if_edited: bool = False
    reply = Md5Found
    idempotent = True
    senders = LOCAL
    protocol = 21


class AskMd5(Message, frozen=True, tag="ask_md5"):
    """A request for the MD5 of the content with this BLAKE3 hash, if the receiver has kept it. It reads no file."""

    content_hash: bytes
    reply = Md5Found
    senders = FULL
    protocol = 21
