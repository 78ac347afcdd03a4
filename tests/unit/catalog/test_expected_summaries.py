"""The expected summaries follow the catalog without reading its references, also across restarts and crashes."""

import shutil
from dataclasses import replace
from random import Random

import pytest

from dfs_core.catalog import reference_changes, schema
from dfs_core.catalog.reference_changes import ReferenceView
from dfs_core.encoding.commands import Recount, SetCopies
from dfs_core.limits import COPIES_MAX, GIB
from dfs_core.model.audit.expected_summary import NOTHING_EXPECTED, UNREFERENCED, SummaryCodec, audit_summary
from dfs_core.model.audit.growing_partition import NEWEST_MAX, GrowingPartition
from dfs_core.model.audit.health import expected_copies
from dfs_core.model.audit.partition_audit import audit_partition
from dfs_core.model.copies import placement
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import PARTITION_COUNT, NodeId, partition_bounds, partition_of, sum_of
from dfs_core.model.members.member import Member
from dfs_core.replication.chunks import expected_summaries, expected_summary_file
from dfs_core.replication.chunks.expected_summaries import ExpectedSummaries
from dfs_core.replication.chunks.expected_summary_file import EXPECTED_NAME
from tests.support.autolock import also_with_encrypted_databases
from tests.support.crash_disk import RecordingDisk, states_after

from .conftest import Ledger

NODES = [NodeId(bytes([number]) * 32) for number in range(1, 6)]
FIVE = Layout(1, tuple(Member(node, b"", "full", "", 100 * GIB, "joined", (), 0) for node in NODES))
HUNDRED = Layout(
    1,
    tuple(
        Member(NodeId(bytes([number]) * 32), b"", role, "", 100 * GIB, "joined", (), 0, away_ms=1000 * (number > 80))
        for number, role in enumerate(["vault"] * 10 + ["full"] * 90, 1)
    ),
    vault_copies=1,
    placement_groups=True,
)
PARTITIONS = range(8)  # all chunks are in these


def chunk(partition: int, number: int) -> bytes:
    return bytes([0, partition << 4 | number % 16]) + Random(f"{partition} {number}").randbytes(30)


@pytest.fixture(autouse=True)
def read(monkeypatch):
    """The partitions whose references were read."""
    monkeypatch.setattr(expected_summaries, "SAVED_FROM", 0)
    partitions: set[int] = set()
    chunks_in = ReferenceView.chunks_in
    monkeypatch.setattr(ReferenceView, "chunks_in", lambda self, run: partitions.update(run) or chunks_in(self, run))
    return partitions


def started(ledger, layouts=(FIVE,)) -> ExpectedSummaries:
    return ExpectedSummaries(ledger.path.with_name(EXPECTED_NAME), ledger.applier, ledger.reader, lambda: layouts[-1])


def assert_right(summaries: ExpectedSummaries, ledger, layout=FIVE) -> None:
    """Compare the summaries with an audit of every row, in which the nodes hold exactly the expected chunks."""
    page = summaries.page(PARTITIONS, layout)
    assert page.partitions == PARTITIONS
    online = [each.node for each in layout.storing()][1:]
    unreferenced = ledger.execute("SELECT address, bytes FROM reference WHERE count = 0")
    for partition in PARTITIONS:
        summary, bounds = page.summaries.get(partition, NOTHING_EXPECTED), partition_bounds(partition)
        rows = expected_copies(ledger.reader.referenced(*bounds, -1), layout, ledger.reader.chunk_copies(*bounds))
        garbage = [row for row in unreferenced if partition_of(row[0]) == partition]
        placed = [*zip(rows.chunks, rows.placed, strict=True), *((row, holders(row[0], layout)) for row in garbage)]
        held = {node: dict(row for row, nodes in placed if node in nodes) for node in online}
        assert summary is not None
        assert all(summary.sum_of(each.node) == rows.sum_of(each.node) for each in layout.members)
        match = summary.match((node, sum_of(held[node])) for node in online)
        assert match.exact == set(online)
        finding, advice = audit_partition(rows, layout, online, held, all_count=False)
        assert audit_summary(summary, match, layout, all_count=False) == replace(
            finding, under_replicated={}, orphans={}
        )
        assert not advice.nodes


def store(ledger, drafts, key: str, *chunks: bytes) -> None:
    commit = drafts.commit(key, [drafts.page(1, list(chunks))], as_of=ledger.applier.applied_index)
    assert ledger.apply(commit, elapsed_ms=10).reason == ""


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "layout"), [(0, FIVE), (1, FIVE), (2, HUNDRED)])
def test_the_summaries_follow_random_changes_without_reading_a_reference(
    raised, drafts, monkeypatch, read, seed, layout
):
    monkeypatch.setattr(schema, "PENDING_MAX", 5)
    chances, summaries = Random(seed), started(raised, [layout])
    summaries.rebuild()
    read.clear()
    chunks, keys = [chunk(number % 8, number) for number in range(30)], ["a/1", "a/2", "b/1", "b/2", "c"]
    commands = (
        lambda: drafts.commit(
            chances.choice(keys), [drafts.page(1, chances.choices(chunks, k=4))], as_of=raised.applier.applied_index
        ),
        lambda: drafts.remove(chances.choice(keys), purge=True),
        lambda: drafts.condemn(*chances.sample(chunks, 5)),
        lambda: SetCopies(drafts.bytes(), chances.choice("ab"), chances.randint(0, 4)),
        lambda: Recount(drafts.bytes()),
    )
    for _ in range(25):
        for _ in range(2):
            raised.results(*(chances.choice(commands)() for _ in range(3)))
        assert_right(summaries, raised, layout)
    assert not read


@pytest.fixture
def saved(ledger, drafts, read):
    """A catalog with two files in each partition, whose summaries were saved."""
    for partition in PARTITIONS:
        for name in "ab":
            store(ledger, drafts, f"{name}{partition}", chunk(partition, ord(name)))
    ledger.apply(drafts.tick(), elapsed_ms=10)
    started(ledger).rebuild()
    read.clear()
    return ledger


def change_five_partitions(ledger, drafts) -> None:
    store(ledger, drafts, "new", chunk(1, 1))
    ledger.apply(drafts.refer(drafts.bytes(), drafts.page(1, [chunk(2, 1)])))
    ledger.apply(drafts.keep_snapshot(pages=[drafts.page(1, [chunk(3, 1)])], page_count=1))
    for key in ("a4", "a5"):
        ledger.apply(drafts.remove(key, purge=True))
    ledger.apply(drafts.condemn(chunk(5, ord("a"))))


def test_a_start_reads_only_the_partitions_that_have_changed_since_the_summaries_were_saved(saved, drafts, read):
    saved.reopen()
    assert_right(started(saved), saved)
    assert not read
    saved.apply(drafts.secret_epoch())
    change_five_partitions(saved, drafts)
    saved.reopen()
    assert_right(started(saved), saved)
    assert read == {1, 2, 3, 4, 5}


def test_changes_that_overflow_the_journal_or_leave_no_trace_are_noticed(saved, drafts, monkeypatch):
    monkeypatch.setattr(reference_changes, "CHANGES_MAX", 1)
    assert_right(summaries := started(saved), saved)
    change_five_partitions(saved, drafts)
    assert saved.apply(drafts.forget(saved.applier.condemned_at)).reason == ""
    assert_right(summaries, saved)


@also_with_encrypted_databases
def test_a_crash_at_any_write_leaves_summaries_that_fit_the_catalog(saved, drafts, monkeypatch, tmp_path_factory, read):
    """A power cut may also undo the newest transactions of the catalog."""
    path, older, disk = saved.path.with_name(EXPECTED_NAME), tmp_path_factory.mktemp("older"), RecordingDisk()
    saved.applier.checkpoint()
    shutil.copy(saved.path, older)
    start = {str(path): path.read_bytes()}
    monkeypatch.setattr(expected_summary_file, "Disk", lambda: disk)
    summaries = started(saved)
    for partition in (1, 2, 3):
        store(saved, drafts, "new", chunk(partition, 1))
        summaries.save()
    steps = list(disk.steps)
    trees = (tree for length in range(len(steps) + 1) for tree in states_after(path.parent, start, steps[:length]))
    rolled_back = Ledger(older)
    for content in {tree[str(path)] or b"" for tree in trees}:
        for ledger in (rolled_back, saved):
            read.clear()
            ledger.path.with_name(EXPECTED_NAME).write_bytes(content)
            ledger.reopen()
            assert_right(started(ledger), ledger)
        assert read <= {1, 2, 3}
    rolled_back.close()


def test_only_a_layout_that_places_chunks_differently_has_the_references_read(saved, read):
    assert_right(summaries := started(saved, layouts := [FIVE]), saved)
    moved = tuple(replace(each, addresses=("127.0.0.1:1",)) for each in FIVE.members)
    for members, is_read in ((moved, False), (moved[:3], False), (moved[:4], True)):
        layouts.append(Layout(len(layouts) + 1, members))
        assert_right(summaries, saved, layouts[-1])
        assert bool(read) == is_read
    assert summaries.page(PARTITIONS, FIVE).summaries == dict.fromkeys(PARTITIONS), "an outdated layout gets none"


def test_with_groups_neither_a_new_layout_nor_a_start_has_the_references_read(saved, read):
    assert_right(summaries := started(saved, layouts := [HUNDRED]), saved, HUNDRED)
    summaries.rebuild()
    read.clear()
    layouts.append(replace(HUNDRED, revision=2, members=HUNDRED.members[5:70]))
    assert_right(summaries, saved, layouts[-1])
    assert_right(started(saved, layouts), saved, layouts[-1])
    assert not read


def test_a_prepared_node_places_no_group_when_it_becomes_the_leader(saved, monkeypatch):
    layout = replace(HUNDRED, members=HUNDRED.members[:50])
    summaries = started(saved, [layout])
    while summaries.prepare():
        pass
    monkeypatch.delattr(placement, "log2_table")  # every score needs it
    assert summaries.page(PARTITIONS, layout).summaries.keys() == set(PARTITIONS)


def test_a_partition_has_a_summary_with_all_groups_and_all_numbers_of_copies():
    numbers = range(UNREFERENCED, COPIES_MAX + 1)
    changes = [(chunk(0, 16 * copies + group), 1, copies, 1) for copies in numbers for group in range(16)]
    codec = SummaryCodec(HUNDRED)
    packed = codec.changed(b"", changes)
    assert packed is not None
    assert sum(map(len, codec.decode(packed))) == len(changes)


def test_the_newest_chunks_of_a_partition_explain_the_checksum_of_a_node_that_lacks_only_these(saved, drafts):
    summaries, node = started(saved), NODES[0]
    before = summaries.page([3], FIVE).summaries[3]
    added = [chunk(3, number) for number in range(NEWEST_MAX)]
    for number, address in enumerate(added):
        store(saved, drafts, f"new{number}", address)
    now = summaries.page([3], FIVE).summaries[3]
    arrived = [address for address in added if node in holders(address, FIVE)][1::2]
    reported = [(node, before.sum_of(node).joined(sum_of(arrived)))]
    assert arrived and not now.match(reported).exact
    assert now.match(GrowingPartition(0.0, before.total).completed(reported, now, summaries.newest(3))).exact == {node}


def test_a_rebuild_corrects_wrong_summaries_and_has_their_partitions_audited(saved):
    assert_right(summaries := started(saved), saved)
    summaries.take_touched()
    saved.execute(f"DELETE FROM reference WHERE address = x'{chunk(6, ord('a')).hex()}'")
    summaries.rebuild()
    assert summaries.take_touched() == {6}
    assert_right(started(saved), saved)
    assert summaries.page(range(PARTITION_COUNT), FIVE).summaries.keys() == set(PARTITIONS)
