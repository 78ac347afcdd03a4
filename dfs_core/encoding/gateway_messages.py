"""The requests that read and change a node's settings `s3` and `drive_url` while it runs."""

from __future__ import annotations

from dfs_core.encoding.admin_messages import DriveSet
from dfs_core.encoding.message_base import ClientRequest, Message


class S3Setting(Message, frozen=True, tag="s3_setting"):
    """A node's own S3 gateway. `listen` is its setting `s3`, and `url` is empty unless the gateway runs.

    `fingerprint` is the SHA-256 of its generated certificate authority, if it has one.
    """

    listen: str = ""
    url: str = ""
    fingerprint: str = ""
    protocol = 17


class GetS3(ClientRequest, frozen=True, tag="get_s3"):
    """A request for the node's own S3 gateway."""

    reply = S3Setting
    protocol = 17


class SetS3(ClientRequest, frozen=True, tag="set_s3"):
    """A request that the node run an S3 gateway at `listen` (HOST:PORT) from now on, or none if `listen` is empty."""

    listen: str
    reply = S3Setting
    protocol = 17


class SetDriveUrl(ClientRequest, frozen=True, tag="set_drive_url"):
    """A request that the node's drive have the public address `url` from now on, or none if `url` is empty."""

    url: str
    reply = DriveSet
    protocol = 17
