"""The reader gets the same files as `recovery files` after generated histories, and knows every command and format."""

import re
import stat
import time
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import get_args

import pytest
from msgspec.structs import replace

import dfs_core
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.command_effects import Effect, RecordedVersion
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.crypto.seal import open_manifest_part
from dfs_core.encoding.commands import AnyCommand, Expire, decode_batch, decode_command
from dfs_core.encoding.control_messages import FileVersion, SmallFile, VersionLock
from dfs_core.limits import MIB
from dfs_core.model.consensus.raft_types import COMMAND
from dfs_core.model.content.manifest import decode_page
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.ids import Address, VersionId, split_addresses
from dfs_core.reader import read_dfs
from dfs_core.replication import snapshot_content
from dfs_core.replication.workers import snapshot_base
from tests.cluster.problems.cluster_setup import force_quorum, join_voters, start_again
from tests.cluster.problems.machine_setup import configure, succeed
from tests.support.autolock import encrypt_stopped_nodes
from tests.support.edits import text
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

KEYS = [f"{folder}{name}" for folder in ("", "docs/", "docs/año 1/") for name in ("a", "b.txt", "c", ".d")]
# The commands that change a file, each with fields that make the catalog refuse it.
REFUSED_WITH = {
    "refer": {},  # its upload is already committed
    "commit": {"version_id": bytes(16), "expects": 1 << 50},
    "commit_locked": {"version_id": bytes(16), "expects": 1 << 50},
    "remove": {"wall_ms": -1},
    "purge_planned": {"up_to": 0},
    "mark_removed": {"expects": 1 << 50},
    "end_version": {"number": 1 << 50},
    "expire": {"numbers": [1 << 50]},
}
OTHER_COMMANDS = """found admit set_member set_setting abandon condemn forget secret_epoch confirm_sheet keep_snapshot
    drop_snapshot record_receipt begin_generation lift_hold raise_level place_on_vaults place_groups set_presence
    grant_access revoke_access lock_version set_copies set_quota track_link pause_link set_shared_address recount
    set_cluster_lock name_author grant_folders watch_history expire_judged advance_checkpoints
    skip_numbers revise_members begin_move end_move settle tick"""
# The modules whose markers are on no way from the sheet to a file.
UNREAD_MODULES = """autolock/encrypted_file.py catalog/log.py crypto/identity.py client/tree.py
    crypto/signed_node_names.py encoding/operator_file_format.py store/hold/deletion_hold_index.py store/node_state.py
    store/objects/object_index.py"""
# Markers that the reader passes over, and those that only serve as associated data or that SQLite has.
UNCHECKED_MARKERS = {"dfsP1", "dfsS1", "dfsC", "dfsF"}


def tag_of(command) -> str:
    return command.__struct_config__.tag


def test_the_reader_knows_every_command():
    """A new command that changes a file needs a case in `command_effects.py`, and a step in `Changes`."""
    assert {*map(tag_of, get_args(AnyCommand))} == {*REFUSED_WITH, *OTHER_COMMANDS.split()}
    assert read_dfs.ASSUMED_EFFECTS.keys() == REFUSED_WITH.keys() - {"end_version", "expire"}
    assert {each.name: each for each in Effect} == {each.name: getattr(read_dfs, each.name) for each in Effect}
    assert read_dfs.Version.__match_args__ == RecordedVersion.__match_args__


def test_the_reader_knows_every_stored_format():
    """After a change of the stored data, teach it to the reader and to docs/internals/format.md."""
    source, marker = Path(dfs_core.__file__).parent, re.compile(r'b"(dfs[A-Z]\d*)')
    reader = Path(read_dfs.__file__).read_text()
    modules = {*source.rglob("*.py")} - {source / name for name in UNREAD_MODULES.split()}
    markers = {each for path in modules for each in marker.findall(path.read_text())}
    assert markers - {*marker.findall(reader)} <= UNCHECKED_MARKERS
    formats = {value for name, value in vars(snapshot_content).items() if name.startswith("FORMAT_")}
    assert formats == {*read_dfs.FORMATS}
    assert FEATURE_LEVEL == 18, "check that the reader's queries work at the new level, then change this number"


class Changes:
    """Random changes through a client. Each of `steps` is made once in a round."""

    def __init__(self, world: World, random: Random) -> None:
        self.world, self.random = world, random
        self.steps = [getattr(self, name) for name in vars(Changes) if name.startswith("do_")]

    @property
    def client(self):
        return self.world.client

    def metadata(self):
        return {"mode": self.random.choice((0, 0o600, 0o755, 0o444)), "mtime_ns": self.random.randrange(2 * 10**18)}

    async def store(self, key: str, size: int) -> int:
        content = self.random.choice((text, Random.randbytes))(self.random, size)
        return (await self.client.store(key, content, **self.metadata())).version

    async def existing(self, *, but: str = "") -> str:
        """Return a key that has a regular file."""
        key = self.random.choice([each for each in KEYS if each != but])
        version = self.world.node.full.catalog.current(key)
        if version is None or stat.S_ISLNK(version.mode):
            await self.store(key, self.random.choice((10, 5000)))
        return key

    async def do_store(self):
        await self.store(self.random.choice(KEYS), self.random.choice((5000, 2 * CHUNK + 5)))

    async def do_store_batch(self):
        files = [
            SmallFile(key, new_upload_id(), content=self.random.randbytes(size), **self.metadata())
            for key, size in zip(self.random.choices(KEYS, k=3), (0, 100, 4096), strict=True)
        ]
        await self.client.store_files(files)

    async def do_edit(self):
        content = self.random.randbytes(2 * CHUNK)
        await self.client.store("edited", content)
        at = self.random.randrange(len(content))
        await self.client.store("edited", content[:at] + b"new" + content[at:], **self.metadata())

    async def do_link(self):
        values = self.metadata() | {"mode": stat.S_IFLNK | 0o777}
        await self.client.store(self.random.choice(KEYS), self.random.choice((b"target", b"sub/other")), **values)

    async def do_folder(self):
        values = self.metadata() | {"mode": stat.S_IFDIR | self.random.choice((0o700, 0o755))}
        await self.client.store(f"{self.random.choice(('docs', 'empty'))}/{read_dfs.FOLDER_ENTRY}", b"", **values)

    async def do_compose(self):
        keys = "‛uploads/1", "‛uploads/2", "‛uploads/3"
        parts = [FileVersion(key, await self.store(key, CHUNK + 5000)) for key in keys]
        await self.client.compose("composed", parts, attributes={"kind": "parts"}, **self.metadata())

    async def do_store_locked(self):
        await self.client.store("locked", self.random.randbytes(9), lock=VersionLock(hold=True))

    async def do_move(self):
        source = await self.existing()
        await self.client.move(source, self.random.choice([each for each in KEYS if each != source]))

    async def do_copy(self):
        source = await self.existing()
        await self.client.copy(source, self.random.choice([each for each in KEYS if each != source]))

    async def do_remove(self):
        await self.client.remove(await self.existing())

    async def do_remove_and_restore(self):
        await self.client.remove(key := await self.existing())
        await self.client.restore(key)

    async def do_purge(self):
        await self.client.remove(await self.existing(), purge=True)

    async def do_purge_as_planned(self):
        await self.client.purge_planned(await self.existing(), 1 << 49)

    async def do_mark_removed(self):
        await self.client.mark_removed(self.random.choice(KEYS))

    async def do_forget_only_version(self):
        await self.client.forget("brief", await self.store("brief", 10))

    async def do_revert(self):
        """Delete the current one of the versions that the first round has stored."""
        catalog = self.world.node.full.catalog
        for _ in range(0 if catalog.current("reverted") else 8):
            await self.store("reverted", 5000)
        await self.client.forget("reverted", catalog.current("reverted").number)

    async def do_expire(self):
        numbers = [await self.store("expiring", 10) for _ in range(2)]
        for name, value in (("history_versions", 1), ("history_ms", 0)):
            await self.client.change_setting(name, value)
        await self.world.node.full.consensus.propose(Expire(self.random.randbytes(16), "expiring", numbers))
        await self.client.change_setting("history_ms", 10**9)


class History:
    """A cluster with a vault of three disks. `seen` counts what the compared snapshots have contained."""

    def __init__(self, world: World, random: Random, outcomes) -> None:
        self.world, self.random, self.outcomes = world, random, outcomes
        self.changes = Changes(world, random)
        self.sheet = world.place / "sheet.txt"
        self.seen = Counter()

    def commands_after(self, index: int, until: int):
        """Yield each command in a range of the log, with its log index."""
        while index < until:
            for entry in self.world.node.full.log.read(index + 1, until, MIB):
                index = entry.index
                for data in decode_batch(entry.data).commands if entry.kind == COMMAND else ():
                    yield index, decode_command(data)

    async def change(self) -> None:
        """Make each change once, and then propose each of its commands again: unchanged, and so that it is refused."""
        full = self.world.node.full
        start = full.applier.applied_index
        for step in self.random.sample(self.changes.steps, len(self.changes.steps)):
            await step()
        made = [
            each for _, each in self.commands_after(start, full.applier.applied_index) if tag_of(each) in REFUSED_WITH
        ]
        refused = [replace(each, id=self.random.randbytes(16), **REFUSED_WITH[tag_of(each)]) for each in made]
        await full.consensus.propose_all(self.random.sample(made + refused, 2 * len(made)))

    async def snapshot(self, node=None):
        """Take a snapshot on `node`, wait until it is the vault's restore point, and return its root."""
        full = self.world.node.full
        await advance(1)
        await (node or self.world.node).full.recovery.snapshot_worker.take()
        await advance(1)
        kept = full.catalog.snapshots()[-1]
        await advance_until(lambda: kept.number in [each.number for each in full.catalog.receipts().values()])
        sealed = await full.writer.chunks.fetcher.fetch(Address(kept.root))
        secrets, cluster = full.recovery.keyring.secrets, full.context.cluster
        return snapshot_content.open_snapshot_root(sealed, secrets=secrets, cluster=cluster, number=kept.number)

    async def compare(self, name: str, node=None, source: str = "n2") -> None:
        """Take a snapshot, and compare the files that the reader gets from `source` with those of `recovery files`."""
        root, place = await self.snapshot(node), self.world.place
        ours, theirs = place / f"reader after {name}", place / f"dfs after {name}"
        choice = "--from", place / "n2", "--at", "2100-01-01", "--to", theirs
        await succeed(self.world, "recovery", "files", self.sheet, *choice)
        assert read_dfs.main([str(place / source), "--sheet", str(self.sheet), "--to", str(ours)]) == 0
        assert self.files_in(ours) == self.files_in(theirs), name
        self.count(root)
        own = place / f"reader with a catalog after {name}"
        full_node = place / self.world.folders[self.world.node.node_id]
        assert read_dfs.main([str(full_node), str(place / "n2"), "--sheet", str(self.sheet), "--to", str(own)]) == 0
        assert self.files_in(own) == self.files_in(theirs), name

    def files_in(self, top: Path):
        """Return the content, mode and date of all that is below `top`. dfs does not restore the dates of folders."""
        found = {}
        for path in top.rglob("*"):
            key, facts = str(path.relative_to(top)), path.lstat()
            content = path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes()
            found[key] = content, oct(facts.st_mode), None if stat.S_ISDIR(facts.st_mode) else facts.st_mtime_ns
            self.seen[stat.filemode(facts.st_mode)[0]] += 1
        return found

    def count(self, root) -> None:
        self.seen["chain" if root.segments else "segment" if root.base else "whole"] += 1
        self.seen["reverted"] += len(root.reverted)
        for index, command in self.commands_after((root.base or root).taken_at, root.taken_at):
            outcome = self.outcomes[index, command.id]
            kind = "repeated" if outcome.revision < index else "refused" if outcome.reason else "applied"
            self.seen[f"{kind} {tag_of(command)}"] += 1
        full = self.world.node.full
        for version in full.catalog.list():
            sealing = {"secrets": full.recovery.keyring.secrets, "cluster_id": full.context.cluster}
            sealing |= {"key": version.key, "version_id": VersionId(version.version_id)}
            for page in full.catalog.pages(version.version_id):
                plain = open_manifest_part(page.encrypted, **sealing, part=page.number)
                for chunk in decode_page(plain, split_addresses(page.addresses)).refs:
                    self.seen["delta" if chunk.bases else "compressed" if chunk.frame_length else "plain"] += 1

    async def restart(self) -> None:
        self.world.client = await self.world.client_of(await start_again(self.world, self.world.node))
        await advance(5)


@pytest.fixture
def outcomes(monkeypatch):
    """The outcome of each command by its log index and id."""
    found, apply = {}, Applier.apply

    def apply_and_note(applier, entries):
        results = apply(applier, entries)
        found.update(((each.index, each.command_id), each.outcome) for each in results)
        return results

    monkeypatch.setattr(Applier, "apply", apply_and_note)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
async def test_the_reader_gets_the_files_of_recovery_files(tmp_path, monkeypatch, outcomes, seed):
    monkeypatch.setattr(snapshot_base, "WHOLE_BELOW_BYTES", 0)
    monkeypatch.setattr(snapshot_base, "SEGMENT_BYTES_MIN", 1)
    monkeypatch.setattr(snapshot_base, "SEGMENTS_PART_MAX", 0.01)
    async with World.running(tmp_path) as world:
        history = History(world, Random(seed), outcomes)
        world.resume("resync", "rebalance")
        world.three_disks |= {"n1", "n2"}
        await world.stop(world.node)
        await history.restart()
        vault = await world.join("vault")
        configure(vault, "listen", f'"{vault.ready_line["listen"]}"')
        await succeed(world, "recovery", "export", history.sheet)
        await history.change()
        await history.snapshot()
        then = datetime.fromtimestamp(time.time(), UTC).isoformat()
        await advance(2)
        await history.change()
        await history.snapshot()
        await succeed(world, "restore", "-r", "docs", "--at", then, "--delete")
        await history.compare("the restore of a folder")

        await world.client.rotate_secret()
        history.sheet.unlink()
        await succeed(world, "recovery", "export", history.sheet)
        await history.compare("a rotation")
        assert len(world.node.full.catalog.secret_epochs()) == 2

        await history.change()
        await world.stop(world.node)
        encrypt_stopped_nodes([world.node.data_dir])
        await history.restart()
        await history.compare("a restart with autolock", source="n1")

        (other,) = await join_voters(world, "full")
        await history.change()
        await history.compare("a snapshot by another node", other)

        await world.end(other)
        await world.stop(world.node)
        await force_quorum(world, world.node, other)
        await history.restart()
        await succeed(world, "recovery", "lift", "--yes")
        await history.snapshot()
        await advance(2)
        then = datetime.fromtimestamp(time.time()).isoformat(" ", "seconds")
        await advance(2)
        await history.change()
        await history.compare("a forced quorum")

        await world.stop(world.node)
        places = "--from", vault.ready_line["listen"], "--listen", "127.0.0.1:0"
        await succeed(world, "recovery", "restore", history.sheet, *places, "--at", then, folder="restored")
        world.node = await world.start("restored")
        world.client = await world.client_of(world.node)
        await advance(5)
        await succeed(world, "recovery", "lift", "--yes")
        await history.snapshot()
        await history.change()
        await history.compare("the restore of an earlier snapshot")
        assert world.node.full.catalog.generation().number == 2
    commands = {f"{kind} {tag}" for kind in ("applied", "refused", "repeated") for tag in REFUSED_WITH}
    forms = {"whole", "segment", "chain", "reverted", "plain", "compressed", "delta", "-", "d", "l"}
    assert (commands | forms) - {*+history.seen} == set()
    for disk in ("n2", "n2-disk-a", "n2-disk-b"):
        assert any((tmp_path / disk).rglob("packs/" + "?" * 16)), disk
