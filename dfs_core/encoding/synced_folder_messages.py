"""Messages about the synced folders that the cluster remembers.

The machine of a folder is the operator that sends the request, or the node on whose control socket it arrives. A
sync service can therefore report and remove only the folders of its own machine.
"""

from __future__ import annotations

from dfs_core.encoding.message_base import ClientRequest, Done, Message


class ReportFolder(ClientRequest, frozen=True, tag="report_folder"):
    """A sync service's report on the folder that has the id `id` in its list.

    `result` is that of the last pass: "synced", "failing" or "waiting". If it is empty, the earlier result stays.
    `error` must not name a file, because a purge would not erase it. `host` is the machine's host name.
    """

    id: str
    path: str
    key: str
    host: str = ""
    paused: bool = False
    result: str = ""
    error: str = ""
    reply = Done
    right = "read"


class ReportFolderRemoved(ClientRequest, frozen=True, tag="report_folder_removed"):
    """A report that the folder with this id is no longer synced."""

    id: str
    reply = Done
    right = "read"


class RememberedFolder(Message, frozen=True, tag="remembered_folder"):
    """A synced folder of any machine, as its sync service last reported it.

    `machine` is the name of a node or an operator, and `node` its id. `state` is "new", "synced", "failing", "waiting",
    "silent" or "paused". `success_ms` is updated once a day. `error` is the last error, which may have ended, and
    `error_ms` is when it began. Both times are Unix times, or 0 for never.
    """

    machine: str
    node: str
    path: str
    key: str
    state: str
    success_ms: int
    error: str
    error_ms: int


class RememberedFoldersListed(Message, frozen=True, tag="remembered_folders_listed"):
    """Remembered folders, sorted by machine and path."""

    folders: list[RememberedFolder]


class ListRememberedFolders(ClientRequest, frozen=True, tag="list_remembered_folders"):
    """A request for the synced folders of all machines."""

    reply = RememberedFoldersListed
    right = "read"


class ForgetFolders(ClientRequest, frozen=True, tag="forget_folders"):
    """A request to forget the folders of `machine` whose path or key is `folder`, or all of them if that is empty."""

    machine: str
    folder: str = ""
    reply = RememberedFoldersListed
