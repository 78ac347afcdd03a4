"""The methods of `Client` for the state, members and settings of the cluster, and for its events."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import AsyncGenerator, Callable, Iterable
from typing import TYPE_CHECKING

from dfs_core.client.api.request_sender import RequestSender
from dfs_core.client.connections.connection import label_link_errors
from dfs_core.encoding.admin_messages import SEARCHING
from dfs_core.encoding.control_messages import (
    AddOperatorFolders,
    CancelTransfer,
    ChangeSetting,
    CollectNow,
    CollectReported,
    GetSettings,
    GetStatus,
    Invite,
    Invited,
    ListPeers,
    NodeStatus,
    OperatorStatus,
    PeerStatus,
    RemoveMember,
    ReportTheft,
    RunningDrive,
    SettingsListed,
    Watch,
    WatchedFolder,
    WatchStarted,
)
from dfs_core.encoding.message_base import Message
from dfs_core.errors import Cancelled, Refused
from dfs_core.limits import INVITATION_EXPIRES_S_DEFAULT, REQUEST_TIMEOUT_S
from dfs_core.model.ids import as_list

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client

WATCH_S_MAX = 60.0  # the longest report interval that a node accepts


class ClusterCalls(RequestSender):
    """The mixin that provides the methods of `Client` for the node and the cluster."""

    # -- node and cluster

    async def status(self) -> NodeStatus:
        """Return the state of the node, and of the cluster as this node sees it."""
        return await self._call(GetStatus(), timeout_s=REQUEST_TIMEOUT_S)

    async def peers(self) -> list[PeerStatus]:
        """Return all members of the cluster as this node sees them, including the node itself."""
        return (await self._call(ListPeers(), timeout_s=REQUEST_TIMEOUT_S)).peers

    async def operators(self) -> list[OperatorStatus]:
        """Return all operators with their permissions."""
        return (await self._call(ListPeers(), timeout_s=REQUEST_TIMEOUT_S)).operators

    async def invite(
        self,
        role: str = "full",
        expires_s: float = INVITATION_EXPIRES_S_DEFAULT,
        addresses: bool = True,
        can: str = "",
        *,
        folders: str | Iterable[str] = (),
    ) -> Invited:
        """Create an invitation that lets one node join within `expires_s` seconds. Keep it secret until it is used.

        With `addresses=False` the invitation is shorter, but works only on the same local network. For an operator,
        `can` sets the permissions: "read", "store" (the default: add versions, but not delete old ones) or "manage".
        `folders` limits an operator with "read" or "store" to these folders.
        """
        from dfs_core.model.members.member import invited_permission  # it would slow down every command's start

        request = Invite(role, expires_s, addresses, invited_permission(role, can), as_list(folders, str))
        return await self._call(request, timeout_s=REQUEST_TIMEOUT_S)

    async def add_operator_folders(self, operator: str, folders: str | Iterable[str]) -> None:
        """Let an operator that is limited to folders use `folders` too. `operator` is its name or a prefix of its id.

        No folder can be taken away again, except by removing the operator.
        """
        await self._call(AddOperatorFolders(operator, as_list(folders, str)))

    async def remove_member(
        self, node: str, force: bool = False, *, on_progress: Callable[[str], None] | None = None
    ) -> None:
        """Remove a node from the cluster permanently. `node` is its id or a prefix of the id.

        Raises Refused if files would lose their last copies, unless `force` is set. While that check takes long,
        `on_progress` is called with a line of text every few seconds. A node cannot remove itself, so an operator's
        client that is connected to `node` sends the request to another full node.
        """
        await self._remove_member(RemoveMember(node, force), on_progress)

    async def report_theft(
        self, node: str = "", force: bool = False, *, on_progress: Callable[[str], None] | None = None
    ) -> None:
        """Remove a stolen node or operator like `remove_member`, and have the cluster show the next steps as problems.

        All earlier invitations end. `node` may already be removed. Leave it empty if the secrets got out in another
        way, such as a copied recovery sheet.
        """
        await self._remove_member(ReportTheft(node, force), on_progress)

    async def _remove_member(
        self, request: RemoveMember | ReportTheft, on_progress: Callable[[str], None] | None
    ) -> None:
        """Send `request`, and repeat it for as long as the node is still searching for files that would be lost."""
        while True:
            try:
                await self._call(request)
                return
            except Refused as error:
                if error.reason == "self":  # a node cannot remove itself
                    other = await self._client_for_own_removal()
                    if other is None:
                        raise
                    async with other:
                        await other._remove_member(request, on_progress)
                    return
                if error.reason != SEARCHING:
                    raise
                if on_progress is not None:
                    on_progress(error.problem)

    @abstractmethod
    async def _client_for_own_removal(self) -> Client | None: ...

    async def settings(self) -> SettingsListed:
        """Return the cluster's settings with their allowed ranges and descriptions."""
        return await self._call(GetSettings())

    async def change_setting(self, name: str, value: int) -> None:
        """Change a cluster setting. Raises InvalidInput if the name is unknown or the value is out of range."""
        await self._call(ChangeSetting(name, value))

    async def collect(self, *, dry_run: bool = False) -> CollectReported:
        """Run garbage collection: delete the chunks that no version has needed for the time in the setting `grace_ms`.

        With `dry_run`, only report what would be deleted.
        """
        return await self._call(CollectNow(dry_run))

    async def cancel_transfer(self, transfer: str) -> None:
        """Cancel an upload or download by its id, whichever client of this node started it.

        A cancelled upload stores nothing.
        """
        await self._call(CancelTransfer(transfer), timeout_s=REQUEST_TIMEOUT_S)

    async def watch(
        self,
        interval_s: float = 1.0,
        quiet_s: float = 0.0,
        since: int = 0,
        *,
        recorded: bool = False,
        jobs: bool = False,
    ) -> AsyncGenerator[Message, None]:
        """Yield events as they happen, and a StatusReported at least every `interval_s` seconds.

        If the status has not changed, the node waits `quiet_s` seconds before it reports the status again. A caller
        that reads too slowly loses the oldest events and receives EventsDropped with their count. Raises
        PeerUnreachable if the connection is lost.

        If `since` is a version number, the stream begins with the changes to keys that came after that version and that
        the cluster still stores. With `recorded`, the stream begins with the recent events that the node has kept. With
        `jobs`, it also has the progress of commands, dashboards and synced folders (JobReported).
        """
        link = await self._open_link()
        with label_link_errors(link):
            exchange = await link.open(
                Watch(interval_s, quiet_s, since=since, recorded=recorded, jobs=jobs), timeout_s=REQUEST_TIMEOUT_S
            )
            try:
                while (event := await exchange.interim()) is not None:
                    if not isinstance(event, WatchStarted):
                        yield event
            finally:
                await exchange.reset(Cancelled("the client stopped watching"))

    async def announce_gateway(self, address: str) -> None:
        """Register an S3 gateway at `address`, so that the nodes list it until this call is cancelled.

        Raises PeerUnreachable if the connection is lost.
        """
        await self._announce(Watch(WATCH_S_MAX, WATCH_S_MAX, gateway=address))

    async def announce_drive(self, drive: RunningDrive) -> None:
        """Register a drive, so that the nodes list it until this call is cancelled.

        Raises PeerUnreachable if the connection is lost.
        """
        await self._announce(Watch(WATCH_S_MAX, WATCH_S_MAX, drive=drive))

    async def announce_folder(self, folder: WatchedFolder) -> None:
        """Register a synced folder, so that the node lists it until this call is cancelled.

        Raises PeerUnreachable if the connection is lost.
        """
        await self._announce(Watch(WATCH_S_MAX, WATCH_S_MAX, folder=folder))
