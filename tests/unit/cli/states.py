"""Canned responses for cluster states that one healthy node cannot reach. Transcripts select them with "# While …"."""

from typing import Any

from msgspec.structs import replace

from dfs_core.encoding import admin_messages as admin
from dfs_core.encoding import control_messages as control
from dfs_core.encoding import space_messages as space
from dfs_core.encoding.message_base import Done, Message

Answers = dict[type[Message], Any]
HOME, ATTIC, FRIEND = "ab" * 32, "cd" * 32, "ef" * 32
MIB = 1 << 20
DAY_S = 86_400.0


async def well(world):
    """A full node, a vault, and a friend's full node, which is reached through the first one."""
    status = await world.client.status()
    (own,) = status.peers
    here = replace(
        own, node=HOME, name="home", addresses=["192.168.1.5:7420"], chunks=64, bytes=64 * MIB, free=960 * MIB
    )
    attic = replace(here, node=ATTIC, name="attic", role="vault", liveness="up", leader=False, seen_s=1.0, voter=False)
    friend = replace(attic, node=FRIEND, name="friend", role="full", voter=True, via=HOME)
    kept = {"chunks": 64, "bytes": 64 * MIB, "placed_bytes": 64 * MIB, "held_chunks": 64}
    nodes = [
        admin.LayoutNode(HOME, "full", "", 1 << 30, "joined", True, name="home", **kept),
        admin.LayoutNode(ATTIC, "vault", "roof", 1 << 30, "joined", True, name="attic", witness=True, **kept),
        admin.LayoutNode(FRIEND, "full", "", 1 << 30, "joined", True, name="friend", away_s=3 * DAY_S, **kept),
    ]
    preview = admin.LayoutPreviewed(
        7, 3, 3, 64, 64 * MIB, 1 << 30, 960 * MIB, 64, 0, [admin.NodeBytes(ATTIC, 64 * MIB, 0)], False, storing_after=2
    )

    def ban(request: admin.BanPeer) -> Done:
        answers[control.ListPeers] = control.PeersListed([here, replace(attic, banned_s=request.for_s), friend])
        return Done()

    photos = space.FolderCopies("photos", 3, False, 9, 64 * MIB, 192 * MIB, chunk_bytes=64 * MIB, possible_copies=3)
    answers: Answers = {
        control.GetStatus: replace(
            status,
            node=HOME, name="home", leader=HOME, voters=[HOME, FRIEND], term=3, applied_index=1234, up_s=7200.0,
            cluster="12" * 16, keys=9, logical_bytes=64 * MIB, chunks=64, bytes=64 * MIB, free=960 * MIB,
            listen="0.0.0.0:7420", data_dir="/srv/dfs", peers=[here, attic, friend],
            vaults=control.VaultCover(vaults=1, text="yes, everything as of noon"), recovery_confirmed=True,
            health="HEALTHY", reasons=[], problems=[],
        ),
        control.ListPeers: control.PeersListed([here, attic, friend]),
        admin.GetLayout: admin.LayoutFound(7, 3, nodes, 1 << 30, 64 * MIB, False, most_copies=3),
        admin.PreviewLayout: preview,
        space.ListCopies: space.CopiesListed([photos]),
        admin.ChangeLayout: Done(),
        control.RemoveMember: Done(),
        admin.BanPeer: ban,
    }  # fmt: skip
    return answers


async def trouble(world):
    answers = await well(world)
    status = answers[control.GetStatus]
    here, attic, friend = status.peers
    why = "192.168.1.6:7420: it said goodbye: refused: its folder was copied or put back from a backup"
    gone = replace(attic, liveness="down", seen_s=500.0, error=why, unheard_by=[FRIEND], banned_s=300.0)
    repair = control.Repair(45, 15, 15 * MIB, 5.0 * MIB, 3.0)
    report = admin.HealthReport(
        state="DEGRADED", chunks=64, bytes=64 * MIB, copies_found=[0, 0, 45, 19], under_chunks=45, repair=repair,
        under_bytes=45 * MIB, absent_chunks=1, surplus_copies=2,
    )  # fmt: skip
    resync = admin.WorkerStatus(
        "resync", "busy", True, 0.5, 12_345, 7200.0, 67, 1 << 26, 2.5, 3.0 * MIB, "disk full", 61.0
    )
    scrub = replace(resync, name="scrub", state="idle", paused=False, last_error="")
    pending = control.PendingFree(6, 10_240, 1, 1024, 120.0)
    refused = {"lost_chunks": 2, "refused": "no copy would be left"}
    return answers | {
        control.GetStatus: replace(
            status, health="DEGRADED", reasons=["attic is down"], peers=[here, gone, friend], recovery_confirmed=False,
            durability="relaxed", damaged=2, gaps=["friend receives nothing from attic"], repair=repair,
        ),
        control.ListPeers: control.PeersListed([here, gone, friend]),
        admin.GetHealth: admin.HealthFound(report, "DEGRADED", ["45 chunks have 2 of 3 copies"], 4.0),
        admin.ListItems: admin.ItemsListed([admin.HealthItem("photos/a.jpg", 3, 4 * MIB, 4, 2, 1)], "", 0, 3),
        admin.GetWorkers: admin.WorkersListed([resync, scrub]),
        admin.GetScrub: admin.ScrubStatus(5, 10, 1, 0, 60.0, 30 * DAY_S, True, False, 1, 9, 2),
        admin.StartScrub: admin.ScrubStatus(5, 10, 1, 0, 60.0, 30 * DAY_S, True, True, 0, 9, 2),
        admin.StartRepair: admin.RepairStarted([HOME, FRIEND], [ATTIC], [resync]),
        admin.VerifyKey: admin.KeyVerified("photos/a.jpg", 1, 4, 5, 1, 2, 4, 1),
        control.CollectNow: control.CollectReported(2, 2048, pending, "deletions are paused after a forced recovery"),
        admin.PreviewLayout: replace(answers[admin.PreviewLayout], copies_after=2, at_risk_chunks=0, **refused),
        admin.GetSnapshots: admin.SnapshotsListed([admin.SnapshotEntry(1, 9, 1, 69_632, 3600.0, 2)], 3, True),
        admin.RotateSecret: admin.SecretRotated(2, [HOME, FRIEND], [ATTIC]),
    }  # fmt: skip


async def losses(world):
    """Of two versions, the second one is the current one."""
    report = admin.HealthReport(state="LOST", lost_chunks=3)
    items = [admin.HealthItem("photos/a.jpg", 3, 9, 4, 2, 0, 1), admin.HealthItem("photos/a.jpg", 5, 9, 4, 2, 0, 2)]
    return {
        admin.GetHealth: admin.HealthFound(report, "LOST", ["3 chunks are lost"], 4.0),
        admin.ListItems: admin.ItemsListed([*items, admin.HealthItem("tea.txt", 6, 9, 1, 1, 1)], "", 0, 3),
        admin.GiveUpVersions: admin.VersionsGivenUp("photos/a.jpg", [3]),
    }


STATES = {
    "all nodes are up": well,
    "a vault is away and chunks have too few copies": trouble,
    "chunks of two versions are lost": losses,
}
