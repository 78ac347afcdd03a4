"""The estimated free space can really be used, for any combination of nodes."""

from random import Random

import pytest
from msgspec.structs import replace

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.encoding.space_messages import LeftOver
from dfs_core.limits import GIB, MIB
from dfs_core.model.copies.capacity import NodeSpace, capacities, estimate_capacity, offered_bytes
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import ranked
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.server.space.cluster_space import cluster_capacity


def member(number: int, capacity: int = 10 * GIB, *, zone: str = "", role: str = "full") -> Member:
    return Member(NodeId(number.to_bytes(1, "big") * 32), b"cert", role, zone, capacity, "joined", (), number)


def stored(layout: Layout, spaces: dict[NodeId, NodeSpace], copies: int, size: int, random: Random) -> int:
    """Store chunks as nodes do, until too few nodes have free space for the next chunk."""
    own = {node: space.own_bytes for node, space in spaces.items()}
    disks = {space.disk or str(node): space.disk_bytes for node, space in spaces.items()}
    disk_of = {node: space.disk or str(node) for node, space in spaces.items()}
    total = 0
    while True:
        holders: list[NodeId] = []
        for node in ranked(random.randbytes(32), layout):
            if own[node] >= size and disks[disk_of[node]] >= size and len(holders) < layout.target_copies():
                holders.append(node)
                own[node] -= size
                disks[disk_of[node]] -= size
        if len(holders) < copies:
            return total
        total += size


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_the_estimated_free_space_can_be_filled(seed):
    """Nodes of 10 GiB to 4 TiB, some of them on one disk, some on disks that other programs have filled in part."""
    random = Random(seed)
    count, copies = random.randint(1, 9), random.randint(1, 4)
    members = tuple(
        member(
            number,
            int(10 * GIB * 400 ** random.random()),
            zone=random.choice(("", "", "attic", "cellar")),
            role="vault" if number and random.random() < 0.2 else "full",
        )
        for number in range(count)
    )
    layout = Layout(7, members, copies, vault_copies=random.randint(0, 2))
    spaces = {each.node: NodeSpace(max(10 * GIB, int(each.capacity * random.random()))) for each in members}
    if count > 3:
        shared = [each.node for each in members[:3]]
        disk_free = random.randint(10 * GIB, sum(spaces[node].own_bytes for node in shared))
        spaces |= {node: spaces[node]._replace(disk="shared", disk_bytes=disk_free) for node in shared}
    needed = random.randint(1, min(copies, count))
    free = estimate_capacity(layout, spaces, needed).free_bytes
    size = max(4 * MIB, free // 1_500)
    assert stored(layout, spaces, needed, size, random) == pytest.approx(free, rel=0.05)


@pytest.mark.parametrize(("copies", "fits", "left"), [(1, 7, 0), (2, 3, 1), (3, 1, 4)])
def test_disks_of_1_2_and_4_tb_together(copies, fits, left):
    layout = Layout(7, tuple(member(number, 10**12 << number) for number in range(3)), copies)
    found = estimate_capacity(layout, capacities(layout))
    assert found.free_bytes == pytest.approx(fits * 10**12, rel=0.01)
    assert found.left_bytes == pytest.approx(left * 10**12, rel=0.01)
    limits = {each.node for each in layout.members if each.capacity < (4 if copies == 2 else 2) * 10**12}
    assert not left or found.full == limits


def test_nodes_on_one_disk_offer_it_once():
    """Three nodes of a local cluster, each of which could take all of it."""
    layout = Layout(7, tuple(member(number, 90 * GIB) for number in range(3)))
    spaces = {each.node: NodeSpace(90 * GIB, "disk", 99 * GIB) for each in layout.members}
    assert offered_bytes(spaces.values()) == 99 * GIB
    assert estimate_capacity(layout, spaces).free_bytes == pytest.approx(33 * GIB, rel=0.01)


@pytest.mark.parametrize(("is_pool", "expected"), [(True, 4 * GIB), (False, 0)])
def test_a_full_quota_does_not_make_the_other_nodes_of_a_pool_full(is_pool, expected):
    layout = Layout(7, tuple(member(number) for number in range(3)), 2)
    empty = NodeReport(b"", 1, "", 0.0, "full", "ready", 0, b"", 0, 0, 0, 10 * GIB, 0, disk="a", disk_is_pool=is_pool)
    reports = {
        each.node: replace(empty, free=free, disk_free=free)
        for each, free in zip(layout.members, (0, 8 * GIB, 8 * GIB), strict=True)
    }
    assert cluster_capacity(layout, reports).free_bytes == pytest.approx(expected, rel=0.15)


def reports_of(layout: Layout, used: tuple[int, ...]) -> dict[NodeId, NodeReport]:
    return {
        each.node: NodeReport(b"", 1, "", 0.0, "full", "ready", 0, b"", 0, 0, size, each.capacity, each.capacity - size)
        for each, size in zip(layout.members, used, strict=True)
    }


@pytest.mark.parametrize("sizes", [(40, 63, 70), (30, 45, 60, 70), (60,) * 4, (300, 400, 500, 900)])
@pytest.mark.parametrize("copies", [2, 3])
def test_the_reported_free_space_fits_with_all_copies_wherever_the_chunks_go(sizes, copies):
    layout = Layout(7, tuple(member(number, size * MIB) for number, size in enumerate(sizes)), copies)
    free, random = cluster_capacity(layout, reports_of(layout, (0,) * len(sizes))).free_bytes, Random(1)
    least = min(stored(layout, capacities(layout), copies, 4 * MIB, random) for _ in range(5))
    assert 0.6 * least < free < least + 4 * MIB * (len(sizes) == copies)  # the last chunk of a file is shorter


def test_the_free_space_ends_where_files_get_no_copy_on_the_vault():
    layout = Layout(7, (member(0), member(1), member(2), member(3, GIB, role="vault")), 3, 1)
    room = cluster_capacity(layout, reports_of(layout, (0, 0, 0, GIB // 2)))
    assert 0.45 * GIB < room.free_bytes < GIB // 2
    assert 9 * GIB < room.free_bytes + room.beyond_vaults_bytes < 10.2 * GIB


def test_a_failed_upload_frees_only_what_each_node_holds_of_it():
    """All nodes hold 1 GiB of files. An upload of 5 GiB has failed, of which the smallest node had received 1 GiB."""
    layout = Layout(7, (member(0, 4 * GIB), member(1), member(2)), 3)
    reports, uploader = reports_of(layout, (2 * GIB, 6 * GIB, 6 * GIB)), layout.members[1].node
    left = [LeftOver(node.digest, report.bytes - GIB) for node, report in reports.items()]
    reports[uploader] = replace(reports[uploader], left_over=5 * GIB, left_over_on=left)
    assert 2.9 * GIB < cluster_capacity(layout, reports).free_bytes < 3 * GIB
