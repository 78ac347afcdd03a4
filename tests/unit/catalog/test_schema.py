"""The catalog's tables meet the digest's requirements: strict types, no hidden columns, sorted by bytes."""

import re
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from dfs_core.catalog import schema
from dfs_core.catalog import schema as rows_module
from dfs_core.catalog.content_token_index import FIND_IN_ENTRY, FIND_INDEXED
from dfs_core.catalog.folder_target_copies import NEXT, NUMBERS
from dfs_core.catalog.schema import (
    EVERY_TABLE,
    TABLES,
    VERSION,
    References,
    Rows,
    logical_rows,
    recompute,
    row_digest,
)
from dfs_core.db import page_checksums
from dfs_core.db.connection import transaction
from dfs_core.encoding.commands import (
    AdvanceCheckpoints,
    BeginGeneration,
    BeginMove,
    CheckpointAdvance,
    GrantAccess,
    LockVersion,
    RaiseLevel,
    RecordReceipt,
    Recount,
    SetClusterLock,
    SetCopies,
    SetPresence,
    SetQuota,
    SetSharedAddress,
    TrackLink,
)
from dfs_core.model.consensus.raft_types import CONFIGURATION, Configuration, LogEntry
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.receipt import Receipt

INTERNALS = Path(__file__).parents[3] / "docs/internals"


@pytest.fixture
def connection(full):
    """To a catalog with all tables."""
    with closing(page_checksums.connect(full.path, mode="rw")) as connection:
        yield connection


@pytest.fixture
def new(empty):
    """To a new catalog."""
    with closing(page_checksums.connect(empty.path, mode="rw")) as connection:
        yield connection


def test_a_new_catalog_has_the_tables_that_every_release_knows(new):
    found = new.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
    local = {"applied", "content", "content_upto"}
    assert {name for (name,) in found} == local | {table.name for table in TABLES}
    assert recompute(new) == bytes(32), "no rows"


@pytest.mark.slow
@pytest.mark.parametrize("table", EVERY_TABLE, ids=lambda table: table.name)
def test_a_table_in_the_file_is_the_declared_one(connection, table):
    found = connection.execute(f"PRAGMA table_info({table.name})").fetchall()
    assert [(name, kind) for _, name, kind, *_ in found] == list(table.columns)
    assert all(not_null for _, _, _, not_null, _, _ in found)
    assert [name for *_, name in sorted((row[5], row[1]) for row in found if row[5])] == list(table.names[: table.key])
    kind = connection.execute("SELECT wr, strict FROM pragma_table_list WHERE name = ?", (table.name,))
    assert kind.fetchall() == [(table.name != "head", 1)], "without hidden columns, and strict"


@pytest.mark.parametrize(
    ("question", "index"),
    [
        ("SELECT 1 FROM version WHERE version_id = x'00' AND removed = 0", "version_by_id"),
        (
            "SELECT number FROM version WHERE log_index <= 9 ORDER BY log_index DESC, number DESC LIMIT 1",
            "version_by_entry",
        ),
        (FIND_INDEXED.format("").replace("?1", "x'00'"), "version_by_entry"),
        (FIND_IN_ENTRY.format("").replace("?1", "x'00'").replace("?2", "7"), "version_by_entry"),
        (
            "SELECT 1 FROM reference WHERE count = 0 AND unreferenced_ms >= 0 ORDER BY unreferenced_ms, address",
            "reference_unreferenced",
        ),
        ("SELECT min(log_index) FROM condemned WHERE log_index > 7", "condemned_by_index"),
        ("SELECT address FROM condemned WHERE log_index = 7 ORDER BY address", "condemned_by_index"),
        ("SELECT 1 FROM outcome WHERE command = x'00'", "outcome_by_command"),
        (NEXT.replace("?", "'a'"), "PRIMARY KEY"),
        (NUMBERS.format("IN (x'00')"), "PRIMARY KEY"),
        ("SELECT * FROM current JOIN version USING (key, number) WHERE key > 'a' ORDER BY key LIMIT 9", "PRIMARY KEY"),
    ],
)
def test_frequent_queries_use_an_index(connection, question, index):
    plan = [detail for *_, detail in connection.execute(f"EXPLAIN QUERY PLAN {question}")]
    assert any(index in step for step in plan), plan
    assert not any("SCAN" in step or "TEMP B-TREE" in step for step in plan), plan


def test_the_document_names_every_table_column_and_counter():
    text = "".join(
        (INTERNALS / page).read_text(encoding="utf-8").split(f"\n## {heading}\n")[1].split("\n## ")[0]
        for page, heading in (("catalog.md", "The catalog's tables"), ("format.md", "5 The catalog"))
    )
    for table in EVERY_TABLE:
        (line,) = re.findall(rf"^\| `{table.name}` \|.*$", text, re.MULTILINE)
        documented = re.findall(r"`([a-z_]+)`", line.split("|")[2])
        assert documented == list(table.names), table.name
    source = "".join(path.read_text(encoding="utf-8") for path in Path(schema.__file__).parent.glob("*.py"))
    counters = set(re.findall(r'\b(?:count|counter|set_counter)\((?:connection, )?"([a-z_]+)"', source))
    assert "log_ms" in counters
    for name in counters:
        assert f"`{name}`" in text, name


@pytest.fixture
def full(ledger, drafts):
    """A catalog with a row in every table."""
    upload = drafts.bytes()
    ledger.results(
        drafts.commit("a", [drafts.page(addresses=2)]),
        drafts.refer(upload),
        drafts.admit(),
        drafts.remove("nothing"),
        drafts.condemn(drafts.bytes(32)),
        drafts.secret_epoch(),
        BeginGeneration(drafts.bytes(), 1, drafts.bytes()),
    )
    assert ledger.apply(drafts.keep_snapshot()).reason == ""
    assert ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, ledger.reader.layout().revision)).reason == ""
    assert ledger.apply(GrantAccess(drafts.bytes(), "ID", "name", True, "bucket", 1, 5, sealed=b"s")).reason == ""
    node = ledger.reader.layout().members[0].node.digest
    assert ledger.apply(SetPresence(drafts.bytes(), node, 1000)).reason == ""
    assert ledger.apply(LockVersion(drafts.bytes(), "a", 1, "governance", 1, 1)).reason == ""
    source = ledger.apply(drafts.commit("old")).version
    assert ledger.apply(drafts.commit("new", source_key="old", source_version=source, moves=True)).reason == ""
    copies = [SetCopies(drafts.bytes(), "a", 2), Recount(drafts.bytes()), SetCopies(drafts.bytes(), "b", 2)]
    assert not any(each.outcome.reason for each in ledger.results(*copies))
    assert ledger.apply(BeginMove(drafts.bytes(), "a", "b", node, 5)).reason == ""
    assert ledger.apply(SetQuota(drafts.bytes(), "a", 5)).reason == ""
    assert ledger.apply(SetSharedAddress(drafts.bytes(), "10.0.0.1", "files", b"kept", 0)).reason == ""
    assert ledger.apply(AdvanceCheckpoints(drafts.bytes(), [CheckpointAdvance(drafts.bytes(), 1, node)])).reason == ""
    revision = ledger.reader.layout().revision
    assert ledger.apply(SetClusterLock(drafts.bytes(), "locking", 2, drafts.bytes(32), 5, revision)).reason == ""
    link = "link/" + "A" * 16
    assert ledger.apply(GrantAccess(drafts.bytes(), link, link, True, "", 1, 5, "link", "9", b"ID", b"s")).reason == ""
    assert ledger.apply(TrackLink(drafts.bytes(), link, "new", accepts=True)).reason == ""
    vault, receipt = drafts.member(role="vault"), Receipt(bytes(32), 1, 1, 1, 1, [], 1)
    recorded = drafts.admit(vault, level=FEATURE_LEVEL), RecordReceipt(drafts.bytes(), vault.node, receipt)
    assert not any(each.outcome.reason for each in ledger.results(*recorded))
    ledger.entries.append(LogEntry(len(ledger.entries) + 1, 1, CONFIGURATION, Configuration.of([bytes(32)]).encode()))
    ledger.applier.apply(ledger.entries[-1:])
    while ledger.applier.is_migrating:
        ledger.applier.migrate_some()
    return ledger


@pytest.mark.slow
@pytest.mark.parametrize("table", EVERY_TABLE, ids=lambda table: table.name)
def test_the_digest_detects_a_change_in_any_column(full, connection, table):
    changed = {"INTEGER": "{0} + 1", "TEXT": "{0} || 'x'", "BLOB": "CAST({0} || x'00' AS BLOB)"}
    wording = table.names[len(table.names) - table.wording :]
    key = ", ".join(table.names[: table.key])
    backwards = ", ".join(f"{name} DESC" for name in table.names[: table.key])
    last = f"({key}) IN (SELECT {key} FROM {table.name} ORDER BY {backwards} LIMIT 1)"
    for name, kind in table.columns:
        connection.execute("BEGIN")
        connection.execute(f"UPDATE {table.name} SET {name} = {changed[kind].format(name)} WHERE {last}")
        assert (recompute(connection) == full.applier.digest) == (name in wording), name
        connection.execute("ROLLBACK")


def test_equal_rows_of_different_tables_have_different_digests():
    assert row_digest(TABLES[1], ("x", 1)) != row_digest(TABLES[4], ("x", 1))


def test_logical_rows_are_ordered_by_primary_key(full, connection, drafts):
    full.results(*(drafts.commit(key) for key in "zyx"))
    keys = [row[:2] for table, row in logical_rows(connection) if table is VERSION]
    assert keys == sorted(keys)


@pytest.mark.parametrize("pending_max", [65_536, 4], ids=["gathered", "written early"])
def test_counters_match_the_rows_after_any_changes(monkeypatch, pending_max, new, drafts):
    monkeypatch.setattr(rows_module, "PENDING_MAX", pending_max)
    random, names, model = drafts.random, drafts.addresses(40), Counter()
    for run in range(1, 30):
        with transaction(new):
            rows = Rows(new)
            counted = References(rows)
            for _ in range(random.randrange(1, 6)):
                held = sorted(model.elements())
                if held and random.random() < 0.5:
                    some = random.sample(held, random.randint(1, len(held)))
                    before = set(+model)
                    model.subtract(some)
                    gone = counted.drop(some, log_ms=run)
                    assert sorted(gone) == sorted(before - set(+model))
                else:
                    some = random.choices(names, k=random.randint(1, 9))
                    counted.add(some, [100] * len(some))
                    model.update(some)
            counted.flush()
            rows.finish(run, 1)
        assert recompute(new) == rows.digest
        stored = dict(new.execute("SELECT address, count FROM reference WHERE count > 0"))
        assert stored == dict(+model)
        assert (rows.counter("chunks"), rows.counter("chunk_bytes")) == (len(stored), 100 * len(stored))
        (unreferenced,) = new.execute("SELECT count(*) FROM reference WHERE count = 0").fetchone()
        late = "SELECT count(*) FROM reference WHERE (count = 0) <> (unreferenced_ms > 0)"
        assert new.execute(late).fetchone() == (0,), (
            "only what nothing refers to has a time of losing its last reference"
        )
        assert (rows.counter("unreferenced"), rows.counter("unreferenced_bytes")) == (unreferenced, 100 * unreferenced)


def test_the_first_known_length_of_a_chunk_is_kept(new, drafts):
    (tea,) = drafts.addresses(1)
    with transaction(new):
        rows = Rows(new)
        counted = References(rows)
        counted.add([tea], [7])
        counted.add([tea], [8])
        counted.flush()
    assert new.execute("SELECT bytes FROM reference").fetchall() == [(7,)]
    assert rows.counter("chunk_bytes") == 7
