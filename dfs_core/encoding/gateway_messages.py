"""The requests that read and change a node's settings `s3` and `drive_url` while it runs, and gateways' reports."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.admin_messages import DriveSet
from dfs_core.encoding.message_base import LOCAL, ClientRequest, Done, Failed, Message
from dfs_core.problems.problem import Problem


class S3Setting(Message, frozen=True, tag="s3_setting"):
    """A node's own S3 gateway. `listen` is its setting `s3`, and `url` is empty unless the gateway runs.

    `fingerprint` is the SHA-256 of its generated certificate authority, if it has one.
    """

    listen: str = ""
    url: str = ""
    fingerprint: str = ""


class GetS3(ClientRequest, frozen=True, tag="get_s3"):
    """A request for the node's own S3 gateway."""

    reply = S3Setting
    idempotent = True


class SetS3(ClientRequest, frozen=True, tag="set_s3"):
    """A request that the node run an S3 gateway at `listen` (HOST:PORT) from now on, or none if `listen` is empty."""

    listen: str
    reply = S3Setting


class SetDriveUrl(ClientRequest, frozen=True, tag="set_drive_url"):
    """A request that the node's drive have the public address `url` from now on, or none if `url` is empty."""

    url: str
    reply = DriveSet


class TaskOutcome(msgspec.Struct, frozen=True):
    """How a background task of a gateway has fared since the last report. It may have made no attempt."""

    name: str
    work: str  # as in `TaskRecord`, with {} in place of the gateway
    is_essential: bool = True
    target: str = ""  # a hash of the task's settings; earlier failures do not count for another target
    has_succeeded: bool = False
    failure: Failed | None = None  # of the last attempt, so it follows the success


class ReportGateway(Message, frozen=True, tag="report_gateway"):
    """The state of the gateway that listens at `address`. The node responds only if it `has_stopped`."""

    service: str  # "s3" or "drive"
    address: str
    by_node: bool = False
    pid: int = 0
    problems: list[Problem] = []
    tasks: list[TaskOutcome] = []
    has_stopped: bool = False
    is_refused: bool = False  # devices at the shared address refuse its certificate because of the dates
    reply = Done
    senders = LOCAL
