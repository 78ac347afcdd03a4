"""Cluster commands: creation, members, settings, feature levels, secret epochs and snapshots."""

import pytest

from dfs_core.catalog.apply_context import CopiesLowered, MembersChanged, RecoveryChanged, SettingChanged
from dfs_core.catalog.schema import MARKER, SCHEMA_VERSION
from dfs_core.catalog.snapshot import check_snapshot, write_snapshot
from dfs_core.db.connection import open_readonly
from dfs_core.encoding.commands import ConfirmSheet, DropSnapshot, Outcome, PlaceOnVaults, RaiseLevel, SetPresence
from dfs_core.errors import CatalogHalted, StoreError
from dfs_core.limits import SNAPSHOTS_KEPT
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.ids import split_addresses
from dfs_core.model.settings import SETTINGS, refusal, user_minimums, user_refusal


def test_the_founder_is_the_first_member(empty, drafts):
    assert empty.changes(drafts.found()) == (MembersChanged(1, drafts.founder.node),)
    revision, (member,) = empty.reader.members()
    assert (revision, member.node.digest, member.state, member.joined_at) == (1, drafts.founder.node, "joined", 1)
    assert member.addresses == ("127.0.0.1:3000",)


def test_other_commands_are_refused_until_the_cluster_is_created(empty, drafts):
    upload = drafts.bytes()
    for command in (
        drafts.commit("key"),
        drafts.refer(upload),
        drafts.abandon(upload),
        drafts.remove("key"),
        drafts.admit(),
        drafts.set_member(drafts.founder.node, zone="a"),
        drafts.set_setting("copies", 2),
    ):
        assert empty.apply(command).reason == "unfounded"
    assert empty.apply(drafts.tick()).reason == ""
    assert empty.apply(drafts.found()).reason == ""


def test_an_admitted_node_is_a_member_from_its_entry_on(ledger, drafts):
    member = drafts.member(role="vault", zone="attic", addresses=["10.0.0.1:7000", "[::1]:7000"])
    assert ledger.apply(drafts.admit(member)) == Outcome(revision=2)
    revision, members = ledger.reader.members()
    assert revision == 2
    found = next(known for known in members if known.node.digest == member.node)
    assert (found.role, found.zone, found.joined_at) == ("vault", "attic", 2)
    assert found.addresses == ("10.0.0.1:7000", "[::1]:7000")
    assert [known.node for known in members] == sorted(known.node for known in members)


def test_a_repeated_admission_has_the_same_outcome(ledger, drafts):
    secret_hash, member = drafts.bytes(32), drafts.member()
    first = ledger.apply(drafts.admit(member, secret_hash=secret_hash))
    (again,) = ledger.results(drafts.admit(member, secret_hash=secret_hash))
    assert again.outcome == first
    assert again.changes == ()


def test_a_member_that_redeems_another_invitation_is_unchanged(ledger, drafts):
    secret_hash, member = drafts.bytes(32), drafts.member(role="vault")
    ledger.apply(drafts.admit(member))
    promoted = drafts.member(node=member.node, role="full")
    assert ledger.apply(drafts.admit(promoted, secret_hash=secret_hash)) == Outcome(revision=2)
    assert ledger.apply(drafts.admit(drafts.member(), secret_hash=secret_hash)).reason == "spent"
    role = {known.node.digest: known.role for known in ledger.reader.members()[1]}[member.node]
    assert role == "vault", "an invitation never changes what a member may do"


def test_a_change_to_a_member_keeps_its_other_fields(ledger, drafts):
    node = drafts.founder.node
    assert ledger.changes(drafts.set_member(node, zone="attic")) == (MembersChanged(2, node),)
    ledger.apply(drafts.set_member(node, capacity=5))
    ledger.apply(drafts.set_member(node, state="draining"))
    assert ledger.changes(drafts.set_member(node, state="draining")) == (), "it is so already"
    revision, (member,) = ledger.reader.members()
    assert (revision, member.zone, member.capacity, member.state) == (4, "attic", 5, "draining")
    ledger.apply(drafts.set_member(node, unzoned=True))
    assert ledger.reader.members()[1][0].zone == ""


@pytest.mark.parametrize(
    "wrong",
    [
        {"node": b"short"},
        {"certificate": b""},
        {"certificate": bytes(10_000)},
        {"role": "king"},
        {"capacity": -1},
        {"zone": "z" * 100},
        {"addresses": ["nowhere"]},
        {"addresses": ["a:1", "a:1"]},
    ],
    ids=lambda wrong: next(iter(wrong)),
)
def test_an_invalid_member_is_not_admitted(ledger, drafts, wrong):
    assert ledger.apply(drafts.admit(drafts.member(**wrong))).reason == "invalid"
    assert ledger.apply(drafts.admit(secret_hash=b"")).reason == "invalid"
    assert len(ledger.reader.members()[1]) == 1


def test_a_setting_applies_from_its_entry_on(ledger, drafts):
    assert ledger.changes(drafts.set_setting("grace_ms", 5)) == (SettingChanged("grace_ms", 5),)
    assert ledger.changes(drafts.set_setting("grace_ms", 5)) == ()
    ledger.apply(drafts.set_setting("grace_ms", 0))
    assert ledger.reader.cluster().settings["grace_ms"] == 0
    assert ledger.reader.cluster().settings["history_versions"] == 10, "what was never set has its default"


def test_the_target_number_of_copies_is_part_of_the_layout(ledger, drafts):
    changes = ledger.changes(drafts.set_setting("copies", 2))
    assert changes == (SettingChanged("copies", 2), CopiesLowered(), MembersChanged(2, b""))
    layout = ledger.reader.layout()
    assert (layout.revision, layout.copies) == (2, 2)


def test_a_level_is_raised_once_and_only_for_the_checked_member_list(ledger, drafts):
    revision = ledger.reader.layout().revision
    assert ledger.apply(drafts.admit(level=0)).reason == "", "an older release can join until then"
    assert ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, revision)).reason == "state"
    assert ledger.reader.level() == 0
    now = ledger.reader.layout().revision
    assert ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, now)).reason == ""
    assert ledger.apply(RaiseLevel(drafts.bytes(), FEATURE_LEVEL, now)).reason == "level"
    assert ledger.reader.level() == FEATURE_LEVEL


def test_a_release_that_does_not_know_the_level_halts_at_its_entry(ledger, drafts):
    entry = ledger.entry(RaiseLevel(drafts.bytes(), FEATURE_LEVEL + 1, ledger.reader.layout().revision))
    with pytest.raises(CatalogHalted, match="this dfs supports only"):
        ledger.applier.apply([entry])


def test_an_older_release_opens_neither_the_catalog_nor_a_snapshot_of_it(raised, tmp_path):
    copy = tmp_path / "copy.sqlite"
    write_snapshot(raised.path, copy)
    check_snapshot(copy)
    for path in (raised.path, copy):
        with pytest.raises(StoreError, match="newer dfs"):
            open_readonly(path, marker=MARKER, schema_version=SCHEMA_VERSION)


def test_a_node_that_does_not_know_the_level_is_not_admitted(raised, drafts):
    assert raised.apply(drafts.admit(level=FEATURE_LEVEL - 1)).reason == "level"
    assert raised.apply(drafts.admit(level=FEATURE_LEVEL)).reason == ""


def test_changing_the_copies_on_vaults_changes_the_layout(raised, drafts):
    command = PlaceOnVaults(drafts.bytes(), 2)
    assert raised.changes(command) == (MembersChanged(len(raised.entries), b""),)
    layout = raised.reader.layout()
    assert (layout.vault_copies, layout.revision) == (2, len(raised.entries))
    assert raised.changes(PlaceOnVaults(drafts.bytes(), 2)) == ()
    assert raised.apply(PlaceOnVaults(drafts.bytes(), 99)).reason == "invalid"


def test_a_node_can_be_marked_as_intermittent(raised, drafts):
    node = raised.reader.layout().members[0].node
    for away_ms in (1000, 2000, 0):
        assert len(raised.changes(SetPresence(drafts.bytes(), node.digest, away_ms))) == 1
        assert raised.reader.layout().members[0].away_ms == away_ms
        assert raised.changes(SetPresence(drafts.bytes(), node.digest, away_ms)) == ()
    assert raised.apply(SetPresence(drafts.bytes(), node.digest, 1 << 50)).reason == "invalid"
    assert raised.apply(SetPresence(drafts.bytes(), b"x" * 32, 1000)).reason == "unknown_node"


@pytest.mark.parametrize("name", SETTINGS)
def test_a_setting_has_bounds_that_include_its_default(name):
    setting = SETTINGS[name]
    assert -(2**63) <= setting.least <= setting.most < 2**63, "it fits an integer of SQLite"
    for value in (setting.least, setting.default, setting.most):
        assert refusal(name, value) == ""
    for value in (setting.least - 1, setting.most + 1):
        assert setting.means in refusal(name, value)
    for value in (*user_minimums(setting), setting.default, setting.most):
        assert user_refusal(name, value) == ""
    assert name in user_refusal(name, setting.most + 1)


def test_a_value_in_the_wrong_unit_is_refused_with_the_right_notation():
    assert refusal("grace_ms", 3) == "", "an entry may have it"
    assert user_refusal("grace_ms", 3) == (
        "grace_ms must be 0 or 1,000 (1 s) to 315,360,000,000 (3,650 d), not 3 milliseconds;"
        " for another unit, write it like 90s or 12h"
    )
    assert user_refusal("out_ms", 172_800_000).endswith("to 86,400,000 (1 d), not 172,800,000 (2 d)")
    assert user_refusal("scrub_ms", 5000).endswith("not 5,000 (5 s)")
    assert "repair_bytes_s must be 0 or 16,384 (16 KiB) to" in user_refusal("repair_bytes_s", 4)
    assert "unknown setting 'colour'" in user_refusal("colour", 3)


@pytest.fixture
def begun(ledger, drafts):
    """A cluster whose first secret epoch is told."""
    assert ledger.apply(drafts.secret_epoch(1)).reason == ""
    return ledger


def test_a_recovery_sheet_is_confirmed_once_for_each_epoch(begun, drafts):
    assert begun.changes(ConfirmSheet(drafts.bytes(), 1)) == (RecoveryChanged(),)
    assert begun.changes(ConfirmSheet(drafts.bytes(), 1)) == ()
    second = drafts.secret_epoch(2)
    assert begun.changes(second) == (RecoveryChanged(),)
    assert [(row.number, row.confirmed) for row in begun.reader.secret_epochs()] == [(1, True), (2, False)]
    assert begun.reader.secret_epochs()[1].hash == second.hash


def test_a_snapshot_refers_to_all_its_chunks_and_its_root(begun, drafts):
    command = drafts.keep_snapshot(1)
    assert begun.apply(command).reason == ""
    addresses = split_addresses(command.pages[0].addresses + command.pages[1].addresses)
    assert set(begun.reader.references(addresses).values()) == {1}
    (row,) = begun.reader.snapshots()
    assert (row.number, row.taken_at, row.epoch, row.root_bytes, row.size) == (1, 1, 1, 400, 70_000)
    assert row.root == command.pages[1].addresses
    assert begun.reader.list() == [], "it is no key"
    assert begun.reader.counts().versions == 0


def test_a_snapshot_takes_over_the_pages_of_its_upload(begun, drafts):
    snapshot_id = drafts.bytes(16)
    first = drafts.page(1, 4)
    assert begun.apply(drafts.refer(snapshot_id, first)).reason == ""
    last, root = drafts.page(2, 2), drafts.page(3, 1)
    command = drafts.keep_snapshot(1, snapshot_id=snapshot_id, pages=[last, root], page_count=3)
    assert begun.apply(command).reason == ""
    assert begun.reader.uploads() == []
    assert begun.reader.references([first.addresses[:32]]) == {first.addresses[:32]: 1}
    assert begun.reader.counts().chunks == 7


@pytest.mark.parametrize(
    "wrong",
    [
        {"taken_at": 0},
        {"taken_at": 10**6},
        {"epoch": 7},
        {"size": 0},
        {"pages": []},
        {"page_count": 3},
        {"snapshot_id": b"short"},
        {"as_of": 10**6},  # the holders answer from the future
    ],
)
def test_an_invalid_snapshot_is_refused(begun, drafts, wrong):
    assert begun.apply(drafts.keep_snapshot(1, **wrong)).reason == "invalid"
    assert begun.reader.snapshots() == []


def test_a_dropped_snapshot_refers_to_nothing(begun, drafts):
    for number in range(1, SNAPSHOTS_KEPT + 2):
        assert begun.apply(drafts.keep_snapshot(number)).reason == ""
    oldest = begun.reader.snapshots()[0]
    assert begun.apply(DropSnapshot(drafts.bytes(), 1)).reason == ""
    assert [row.number for row in begun.reader.snapshots()] == list(range(2, SNAPSHOTS_KEPT + 2))
    assert begun.reader.references([oldest.root]) == {oldest.root: 0}
    assert begun.reader.counts().unreferenced == 4


@pytest.mark.parametrize(
    "wrong",
    [
        {"copies": 0},
        {"copies": 11},
        {"chunk_bytes": 1},
        {"chunk_bytes": 2**64 - 1},
        {"cluster": b"short"},
        {"founder": 0},
    ],
)
def test_a_cluster_with_invalid_settings_or_a_vault_as_founder_is_not_created(empty, drafts, wrong):
    wrong = {"founder": drafts.member(role="vault")} if "founder" in wrong else wrong
    assert empty.apply(drafts.found(**wrong)).reason == "invalid"
    assert empty.reader.cluster() is None
