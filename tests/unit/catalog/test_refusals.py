"""Commands that the catalog refuses because of its state. In each list the last one is refused and changes nothing.

More cases are in `tests/vectors/catalog.json`.
"""

import pytest

from dfs_core.encoding.commands import ConfirmSheet, DropSnapshot, PlaceOnVaults, SetPresence
from dfs_core.limits import SNAPSHOTS_KEPT

from .drafts import Drafts

d = Drafts()  # with the founder that the fixture `ledger` has
d.random.seed(2)  # but other ids
KEY = "tea"
founder = d.founder.node
upload, secret = d.bytes(), d.bytes(32)
one, two, three = (d.page(number) for number in (1, 2, 3))
ann, ben = d.member(), d.member()
twin = d.member(node=ann.node, certificate=b"another")
snapshots = [d.keep_snapshot(number) for number in range(1, SNAPSHOTS_KEPT + 2)]
kept = snapshots[0]
stored, uploaded, condemned, epoch = d.commit(KEY), d.refer(upload, one), d.condemn(one.addresses), d.secret_epoch(1)
version = d.commit(KEY, version_id=upload)
gone = d.set_member(ann.node, state="removed")
dropped = DropSnapshot(d.bytes(), 1)

FILES = {
    "a key that is not there is removed": ("missing", [d.remove(KEY)]),
    "a key is purged twice": ("missing", [stored, d.remove(KEY, purge=True), d.remove(KEY, purge=True)]),
    "the first page is missing": ("pages", [d.commit(KEY, [two], page_count=2)]),
    "a page between others is missing": ("pages", [d.commit(KEY, [one, three], page_count=2)]),
    "there are more pages than it has": ("pages", [uploaded, d.commit(KEY, [two], version_id=upload, page_count=1)]),
    "the pages of an abandoned store are used": (
        "pages",
        [uploaded, d.abandon(upload), d.commit(KEY, version_id=upload, page_count=1)],
    ),
    "a page comes again with other contents": ("page_differs", [uploaded, d.refer(upload, d.page(1))]),
    "a version differs from its page": ("page_differs", [uploaded, d.commit(KEY, [d.page(1)], version_id=upload)]),
    "an upload becomes two versions": ("committed", [version, d.commit("other", version_id=upload, id=d.bytes())]),
    "a page comes after the version": ("committed", [version, d.refer(upload)]),
    "an upload is abandoned after its version": ("committed", [version, d.abandon(upload)]),
    "a version that is not there is copied": ("source", [stored, d.commit("copy", source_key=KEY, source_version=7)]),
    "a removal is copied": ("source", [stored, d.remove(KEY), d.commit("copy", source_key=KEY, source_version=2)]),
    "an older version is moved": (
        "moved",
        [stored, d.commit(KEY), d.commit("new", source_key=KEY, source_version=1, moves=True)],
    ),
    "a key is there that should not be": ("changed", [d.commit(KEY, expects=0), d.commit(KEY, expects=0)]),
    "a key was changed": ("changed", [stored, d.commit(KEY), d.commit(KEY, expects=1)]),
    "a key was removed": ("changed", [stored, d.remove(KEY), d.commit(KEY, expects=1)]),
    "the holders answered before a page was condemned": ("condemned", [condemned, d.refer(upload, one, as_of=1)]),
    "the holders answered before any known verdict": ("stale", [condemned, d.forget(2), d.refer(upload, two, as_of=1)]),
    "the holders answer from the future": ("invalid", [d.refer(upload, one, as_of=2)]),
    "the id of an upload has another length": ("invalid", [d.refer(b"short")]),
    "a page is given twice": ("invalid", [d.commit(KEY, [one, one])]),
}

MEMBERS = {
    "a cluster is founded twice": ("founded", [d.found()]),
    "a member repeats its invitation with another key": (
        "spent",
        [d.admit(ann, secret_hash=secret), d.admit(twin, secret_hash=secret)],
    ),
    "a member that used a second invitation leaves it valid": (
        "spent",
        [d.admit(ann), d.admit(ann, secret_hash=secret), d.admit(ben, secret_hash=secret)],
    ),
    "a member comes with another key": ("member", [d.admit(ann), d.admit(twin)]),
    "a removed member is invited again": ("removed", [d.admit(ann), gone, d.admit(ann)]),
    "a removed member repeats its invitation": (
        "removed",
        [d.admit(ann, secret_hash=secret), gone, d.admit(ann, secret_hash=secret)],
    ),
    "a removed member is changed": ("removed", [d.admit(ann), gone, d.set_member(ann.node, state="joined")]),
    "a removed member has invited somebody": ("inviter", [d.admit(ann), gone, d.admit(ben, invited_by=ann.node)]),
    "a stranger has invited somebody": ("inviter", [d.admit(ann, invited_by=ben.node)]),
    "a member is in another state than expected": (
        "state",
        [d.set_member(founder, state="out"), d.set_member(founder, zone="attic", expects="joined")],
    ),
    "a stranger is changed": ("unknown_node", [d.set_member(ann.node, state="out")]),
    **{
        f"a member is changed to an impossible one, {wrong}": ("invalid", [d.set_member(founder, **wrong)])
        for wrong in ({"capacity": -1}, {"capacity": 2**64 - 1}, {"state": "gone"}, {"zone": "a\nb"})
    },
    **{
        f"the setting {name} becomes {value}": ("setting", [d.set_setting(name, value)])
        for name, value in (("copies", 0), ("copies", 2**64 - 1), ("colour", 3), ("history_versions", 0))
    },
    "a new command comes before all nodes know it": ("level", [PlaceOnVaults(d.bytes(), 2)]),
    "another one does": ("level", [SetPresence(d.bytes(), founder, 1000)]),
}

RECOVERY = {
    **{
        f"a secret epoch has a {name} of {len(value)} bytes": ("invalid", [d.secret_epoch(1, **{name: value})])
        for name, value in (("hash", b"short"), ("authority", b""), ("authority", b"c" * 10_000))
    },
    "the root of a snapshot is not alone on its page": (
        "invalid",
        [epoch, d.keep_snapshot(1, pages=[d.page(1, 3), d.page(2, 2)])],
    ),
    "the root of a snapshot is not on the last page": ("invalid", [epoch, d.keep_snapshot(1, pages=[two, one])]),
    "the first page of a snapshot is missing": ("pages", [epoch, d.keep_snapshot(1, pages=[two])]),
    "a secret epoch is left out": ("epoch", [d.secret_epoch(2)]),
    "a secret epoch begins twice": ("epoch", [epoch, d.secret_epoch(1)]),
    "the sheet of a later epoch is confirmed": ("epoch", [epoch, ConfirmSheet(d.bytes(), 2)]),
    "a snapshot's number is left out": ("snapshot", [epoch, snapshots[1]]),
    "a snapshot's number is used twice": ("snapshot", [epoch, kept, d.keep_snapshot(1)]),
    "a page comes after the snapshot": ("committed", [epoch, kept, d.refer(kept.snapshot_id)]),
    "a snapshot is abandoned": ("committed", [epoch, kept, d.abandon(kept.snapshot_id)]),
    "a snapshot is kept twice": ("committed", [epoch, kept, d.keep_snapshot(2, snapshot_id=kept.snapshot_id)]),
    "one of the newest snapshots is dropped": ("kept", [epoch, *snapshots[:-1], dropped]),
    "a snapshot is dropped twice": ("missing", [epoch, *snapshots, dropped, DropSnapshot(d.bytes(), 1)]),
}
REFUSED = FILES | MEMBERS | RECOVERY


@pytest.mark.slow
@pytest.mark.parametrize("case", REFUSED)
def test_a_conflicting_command_is_refused(ledger, case):
    reason, (*before, refused) = REFUSED[case]
    for command in before:
        assert ledger.apply(command).reason == "", command
    known = ledger.reader.counts(), ledger.reader.members(), ledger.reader.layout(), ledger.reader.snapshots()
    assert ledger.apply(refused).reason == reason
    assert known == (ledger.reader.counts(), ledger.reader.members(), ledger.reader.layout(), ledger.reader.snapshots())


@pytest.mark.parametrize(
    "commands",
    [
        [d.condemn(one.addresses), d.refer(upload, one, as_of=2), d.commit(KEY, [one], as_of=1)],  # it is used again
        [d.condemn(one.addresses), d.forget(2), d.commit(KEY, as_of=0)],  # without chunks, no holder was asked
        [d.commit(KEY), d.commit(KEY), d.commit(KEY, source_key=KEY, source_version=1)],
        [d.commit(KEY), d.remove(KEY), d.commit(KEY, expects=0)],
        [d.admit(ann), d.set_member(founder, state="removed")],
    ],
)
def test_a_similar_but_valid_command_is_not_refused(ledger, commands):
    assert [ledger.apply(command).reason for command in commands] == [""] * len(commands)
