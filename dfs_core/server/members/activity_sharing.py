"""Share the jobs and the traffic of clients among full nodes, so that the dashboard of each shows those of all.

They travel in the heartbeat's reports. A report has the whole state, including the jobs that have just ended, so a lost
report loses nothing, and a job shorter than a heartbeat is seen too. It names files: `Heartbeat` sends it only to full
nodes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from dfs_core.encoding.job_messages import NODE_LOST, RUNNING, ClientActivity, Job
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.util.traffic_meter import ClientTraffic


class ActivitySharing:
    """Adds the activity of this node's clients to its reports, and takes that of other nodes from theirs."""

    def __init__(
        self, context: NodeContext, transfers: Transfers, boot: int, report: Callable[[], Awaitable[NodeReport]]
    ) -> None:
        self._context = context
        self._transfers = transfers
        self._jobs = transfers.jobs
        self._boot = boot
        self._report = report
        self._of_peers: dict[NodeId, ClientActivity] = {}

    async def report(self) -> NodeReport:
        """Return this node's report with the activity, and give up the jobs of peers that no longer answer."""
        report = await self._report()
        for node in self._of_peers.keys() - self._context.peers.alive():
            self._update(node, ClientActivity())
            del self._of_peers[node]
        activity = ClientActivity(self._jobs.has_watchers, self._jobs.to_share(), self._transfers.traffic(self._boot))
        return replace(report, activity=activity)

    def receive(self, node: NodeId, report: NodeReport) -> None:
        if report.activity is not None and self._context.members.layout.has_role(node, "full"):
            self._update(node, report.activity)

    def _update(self, node: NodeId, activity: ClientActivity) -> None:
        known = self._of_peers.get(node)
        if activity == known:
            return
        self._of_peers[node] = activity
        self._jobs.is_watched_elsewhere = any(each.watched for each in self._of_peers.values())
        before: dict[str, Job] = {job.id: job for job in known.jobs} if known else {}
        for job in activity.jobs:
            if before.pop(job.id, None) != job:
                self._jobs.publish(replace(job, node=str(node)))
        for job in before.values():
            if job.state in RUNNING:
                self._jobs.publish(replace(job, node=str(node), state="stopped", error=NODE_LOST))

    def traffic(self) -> dict[str, ClientTraffic]:
        """Return the traffic of this node and of the peers that share theirs, by node id."""
        found = {str(node): activity.traffic for node, activity in self._of_peers.items()}
        found[str(self._context.node)] = self._transfers.traffic(self._boot)
        return found
