"""A `ClusterSource` and a fake client that connect the dashboard to a `GeneratedCluster`.

An upload uses only the size of a file. A download writes a short placeholder text. Time comes from the clock that is
passed in, so a test controls it.
"""

import asyncio
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace as changed

from dfs_core import client as api
from dfs_core.client.tree import Walked
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.model.ids import ClusterId
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.events import DrainsReported, KeysListed, KeysRestarted, LinkLost, LinkOpened, Noted, SourceOpened
from dfs_tui.cluster.shared_value_types import Direction, DrainReport, Level, ProcessState, with_defaults
from dfs_tui.cluster.source import ClusterSource, SourceError, to_source_error
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup
from dfs_tui.transfers.progress import FolderDownloadTracker, UploadTracker
from dfs_tui.transfers.upload_plan import PlannedFile
from dfs_tui.transfers.upload_preview import Preview
from tests.support.trash_listing import list_deleted
from tests.unit.tui.generated.cluster import TOO_FEW, content, held, preview, proposal
from tests.unit.tui.generated.content import CAPACITY_BYTES, CHUNK_BYTES, COPIES, GATEWAY
from tests.unit.tui.values import status_of

WORDS = " ".join(["demod", "emode", "modem", "odemo"] * 2)
_EXPLAINED = RecoverySheet(ClusterId(bytes(16)), ClusterSecrets({1: bytes(32)}, 1), [("shed", ["shed.example:7420"])])
_HEADING = "\n".join(["dfs recovery sheet of cluster demo, epoch 1", *_EXPLAINED.heading()[1:]])
SHEET = "\n  ".join([_HEADING, "dfsr1-", *[WORDS] * 4])
STEP_S = 0.1
SILENCE_S = 5.0  # the connection to a node that is silent for this long counts as lost
PAGE = 2000


@contextmanager
def _disk_errors():
    try:
        yield
    except OSError as error:
        raise SourceError(error.strerror) from error


def drains(cluster):
    """Return a `DrainReport` for each running node that is being drained."""
    return tuple(
        DrainReport(node.node, sum(size // CHUNK_BYTES + 1 for size in held(cluster, node.name)))
        for node in cluster.nodes.values()
        if node.draining and node.state is ProcessState.RUNNING
    )


class GeneratedSource(ClusterSource):
    """A source that advances a `GeneratedCluster` as the clock runs, and emits its events."""

    started_here: tuple[str, ...] = ()

    def __init__(self, cluster, clock):
        self.cluster = cluster
        self._clock = clock
        self._emit = lambda _: None

    async def watch(self, emit):
        self._emit = emit
        emit(SourceOpened(f"demo ({len(self.cluster.nodes)} nodes)", can_run_nodes=True))
        self.cluster.wall_s = self._clock.wall() - self.cluster.now
        emit(self.cluster.local_nodes())
        for name, node in self.cluster.nodes.items():
            if node.state is ProcessState.RUNNING:
                emit(LinkOpened(name))
        for event in self.cluster.advance(0.0):
            emit(event)
        emit(KeysRestarted())
        emit(self.cluster.past.newest())
        listed = [self.cluster.keys[key].entry for key in sorted(self.cluster.keys)]
        for start in range(0, len(listed), PAGE):
            emit(KeysListed(tuple(listed[start : start + PAGE]), complete=False))
            await asyncio.sleep(0)
        emit(KeysListed((), complete=True))
        emit(Noted(Level.INFO, "This is a demo: the nodes and keys are generated, nothing is stored"))
        reported = ()
        while True:
            await self._clock.sleep(STEP_S)
            for event in self.cluster.advance(STEP_S):
                emit(event)
            if reported != (found := drains(self.cluster)):
                reported = found
                emit(DrainsReported(found))

    def client(self, link):
        return GeneratedClient(self, self._clock, link)

    async def call(self, use, link="", *, wait_s=0.0):
        match getattr(use, "__self__", None):  # simulate whole operations that would take many client requests
            case UploadTracker() as tracker:
                return await self._store(tracker)
            case Preview() as preview:
                return await self._preview(preview)
            case FolderDownloadTracker() as tracker:
                with _disk_errors():
                    return await self._retrieve_folder(tracker)
        if use is read_recovery_sheet:
            code = f"DFSR1-{WORDS * 4}".replace(" ", "").upper()
            return SimpleNamespace(text=lambda: SHEET, qr_text=lambda: code)
        try:
            return await use(self.client(link))
        except api.DfsError as error:
            raise to_source_error(error, str(error)) from error

    def _walk(self, roots, excluded, watcher):
        """Yield each file of `roots` with its current version. Folder entries are not simulated."""
        for found in (each for root in roots for each in api.walk(root, Walked(excluded=excluded))):
            if isinstance(found, api.Problem):
                watcher.failed(found)
            else:
                yield found, self.current(found.key)

    def current(self, key):
        return self.cluster.keys[key].entry if key in self.cluster.keys else None

    async def _preview(self, preview):
        for found, entry in self._walk(await preview.begin(), preview.excluded, preview):
            preview.add(found, entry)
        await preview.end()

    async def _store(self, tracker):
        """Simulate the uploads of an `UploadTracker`. Contents are not kept, so a file of equal size counts as
        unchanged.
        """
        choices = tracker.choices

        async def one(found):
            file, entry = PlannedFile(found.path, found.key, found.facts.st_size), self.current(found.key)
            if entry is not None and entry.size == file.size_bytes and not choices.renews(file.key):
                tracker.moved(file.size_bytes)
                tracker.unchanged(found, entry)
                return
            choices.may_write(found, entry)
            before = 0

            def moved(so_far):
                nonlocal before
                tracker.moved(so_far - before)
                before = so_far

            try:
                async with choices.turn(file.size_bytes):
                    await self.store_one(file, moved)
            except SourceError as error:
                tracker.failed(api.Problem(file.path, api.DfsError(str(error)), file.key))
            else:
                moved(file.size_bytes)
                version = max((entry.version for entry in self.cluster.past.of(file.key)), default=0)
                tracker.stored(found, with_defaults(api.FileStored, key=file.key, version=version))

        files = self._walk(await tracker.begin(), tracker.request.excluded, tracker)
        wanted = [found._replace(key=await choices.key_for(found, entry)) for found, entry in files]
        async with asyncio.TaskGroup() as group:
            for found in wanted:
                if found.key:
                    group.create_task(one(found))

    async def store_one(self, file, moved):
        """Simulate the upload of one file. Raises SourceError if it fails."""
        await self.transfer(lambda ended: self.cluster.store(file.key, file.size_bytes, moved, ended))

    async def _retrieve_folder(self, tracker):
        wanted, client = tracker.request, self.client("")
        if_exists = api.IfExists.SKIP if wanted.if_exists is api.IfExists.SKIP else api.IfExists.REPLACE
        for entry in [each for each in client.at(wanted.at_s or self._clock.wall()) if each.key.startswith(wanted.key)]:
            target = Path(wanted.path, entry.key.removeprefix(wanted.key))
            await asyncio.to_thread(target.parent.mkdir, parents=True, exist_ok=True)
            done = await client.retrieve_path(entry.key, str(target), version=entry.version, if_exists=if_exists)
            tracker.moved(0 if done.skipped else entry.size)
            tracker.retrieved(done)

    async def transfer(self, begin):
        over: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        def ended(error):
            if not over.done():
                over.set_result(error)

        transfer = begin(ended)
        try:
            error = await over
        except asyncio.CancelledError:
            self.cluster.transfers.pop(transfer, None)
            raise
        if error:
            raise SourceError(error)

    async def manage(self, act):
        return await act(self)

    async def start(self, name):
        self.cluster.start(name)

    async def stop(self, name):
        self.cluster.stop(name)

    async def kill(self, name):
        self.cluster.kill(name)

    async def freeze(self, name, for_s):
        node, lost = self.cluster.nodes[name], False
        node.frozen_at = began = self.cluster.now
        try:
            while self.cluster.now - began < for_s and node.state is ProcessState.RUNNING:
                await self._clock.sleep(STEP_S)
                if not lost and self.cluster.now - began >= SILENCE_S:
                    lost = True
                    self._emit(LinkLost(name, f"silent for {SILENCE_S:.0f} s", self._clock.now() + 1.0))
        finally:
            node.frozen_at = -1.0
            if lost and node.state is ProcessState.RUNNING:
                self._emit(LinkOpened(name))

    async def restart(self, name):
        self.cluster.stop(name)
        while self.cluster.nodes[name].state is ProcessState.STOPPING:
            await self._clock.sleep(STEP_S)
        self.cluster.start(name)

    async def remove(self, name, force=False):
        self.cluster.remove_node(name)

    async def log(self, name, lines):
        node = self.cluster.nodes[name]
        began = time.strftime("%H:%M:%S", time.localtime(self.cluster.wall_s))
        messages = (f"listening at {node.listen}", "joined the cluster demo", f"{node.state} now, process {node.pid}")
        return tuple(f"{began} INFO {text}" for text in messages)[-lines:]

    async def propose(self, new):
        return proposal(self.cluster, new)

    async def add(self, new):
        found = proposal(self.cluster, new)
        for trouble in found.troubles.values():
            raise SourceError(trouble)
        return self.cluster.add(found.chosen.name, found.chosen.port)


class GeneratedClient:
    """A fake `Client` with the methods that the dashboard calls. Any other method raises SourceError.

    `node` is the name of the node to respond as. If it is empty or unknown, the first node is used.
    """

    is_limited = False

    def __init__(self, source, clock, node):
        self._source, self._cluster, self._clock = source, source.cluster, clock
        cluster = source.cluster
        self.jobs = SimpleNamespace(add=lambda job, source: None)  # no other dashboard watches
        self._node = cluster.nodes.get(node) or next(iter(cluster.nodes.values()))

    def __getattr__(self, name):
        if name.startswith("__"):
            raise AttributeError(name)
        raise SourceError("a generated cluster cannot do this")

    def _found(self, key, version=0):
        found = self._cluster.past.find(key, version)
        if found is None:
            raise api.NotFound(f"no such key: {key}")
        return found

    async def stat(self, key, version=0, chunk_list=False, holders=True):
        """Return the `KeyDetail` of a version. A generated node holds either all chunks of a key or none."""
        entry, nodes = self._found(key, version), self._cluster.nodes
        known = self._cluster.keys.get(key)
        placed = {nodes[name].node: entry.chunks for name in sorted(known.holders & nodes.keys())} if known else {}
        up = {node.node for node in nodes.values() if node.state is ProcessState.RUNNING}
        held = {node: count if node in up else 0 for node, count in placed.items()}
        copies = [api.ChunkHolders("", CHUNK_BYTES, [""] * known.entry.copies, [])] if known and chunk_list else []
        entry = changed(entry, copies=known.entry.copies) if known else entry
        return api.KeyDetail(entry, held, placed, copies * entry.chunks, self._cluster.past.of(key), False)

    async def page_history(self, key, before=0, limit=1000, hashes=False, *, follow=False):
        self._found(key)
        entries = [entry for entry in self._cluster.past.of(key) if not before or entry.version < before]
        entries, more = entries[:limit], len(entries) > limit
        return with_defaults(
            api.VersionPage,
            entries=[self._found(key, entry.version) for entry in entries] if hashes else entries,
            before=entries[-1].version if more else 0,
        )

    async def operators(self):
        return [
            api.OperatorStatus("0b" * 32, "backup", "store", "laptop", 7 * 3600),
            api.OperatorStatus("0c" * 32, "laptop", "manage", "n1", 40),
        ]

    async def peers(self):
        nodes = self._cluster.nodes.values()
        return [with_defaults(api.PeerStatus, node=each.node, name=each.name, gateways=[GATEWAY]) for each in nodes]

    async def retrieve_path(
        self,
        key,
        path,
        *,
        version=0,
        progress=lambda _: None,
        if_exists=api.IfExists.NUMBER,
        follow=True,
        replaces=None,
    ):
        found = self._found(key, version)
        begin = partial(self._cluster.begin, Direction.RETRIEVE, key, found.size, progress)
        await self._source.transfer(begin)
        with _disk_errors():
            written = "" if if_exists is api.IfExists.SKIP and Path(path).exists() else path
            if if_exists is api.IfExists.NUMBER:
                written = await local_fs.write_file(path, content(key, found.version))
            elif written:
                await asyncio.to_thread(Path(path).write_text, content(key, found.version))
        return api.Retrieved(found, Path(written or path), found.size, 0, False, skipped=not written)

    async def retrieve(self, key, *, version=0, start=0, end=-1):
        """Return the placeholder text of a version. For a byte range, the text is repeated as often as needed."""
        data = content(key, version).encode()
        return data if end < 0 else (data * (end // len(data) + 1))[start:end]

    async def restore(self, key, version=0, expects=-1):
        if not version and key in self._cluster.keys:
            raise api.InvalidInput(f"{key!r} is not removed")
        made = self._cluster.restore(key, version)
        if not made:
            raise api.NotFound(f"version {version} of {key} is not kept any more")
        return with_defaults(api.FileStored, key=key, version=made)

    async def remove(self, keys):
        wanted = [keys] if isinstance(keys, str) else keys
        return api.KeysRemoved([key for key in wanted if self._cluster.remove(key)], [])

    def _expect(self, key, version):
        known = self._cluster.keys.get(key)
        if version >= 0 and version != (known.entry.version if known else 0):
            raise api.VersionChanged(f"version {version} of {key!r} is no longer the current one")

    async def mark_removed(self, key, expects=-1):
        self._expect(key, expects)
        self._cluster.remove(key)

    async def page_removal(self, keys, *, prefix, purge):
        known = self._cluster.keys
        found = [key for key in known if key.startswith(f"{keys[0]}/")] if prefix else [*filter(known.get, keys)]
        return api.RemovalPage([api.PlannedRemoval(key, known[key].entry.version) for key in found], "", [], {}, 1)

    async def page_names(self, prefix, limit=0, at=None):
        return api.NamePage([entry.key for entry in (await self.page_keys(prefix, at=at)).entries], "", False)

    async def changes(self, prefix, since, *, folders):
        now = {entry.key: entry for entry in (await self.page_keys(prefix)).entries}
        for before in (await self.page_keys(prefix, at=since)).entries:
            if before.key not in now or before.version != now[before.key].version:
                yield api.KeyChange(self._found(before.key, before.version), now.get(before.key))

    async def copy(self, source, target, version=0, *, expects=-1):
        self._expect(target, expects)
        found = self._found(source, version)
        if source == target:
            return with_defaults(api.FileStored, key=target, version=self._cluster.restore(source, found.version))
        return with_defaults(api.FileStored, key=target, version=self._cluster.hold(target, found.size, found.author))

    async def status(self):
        return status_of(node="")

    async def prepare_folder_copy(self, source, target, **_):
        """Do nothing: a generated cluster has no limit on space, and keeps no record of folder moves."""

    announce_folder_move = end_folder_move = prepare_folder_copy

    async def move(self, source, target, version=0, *, expects=-1):
        if version and version != self._found(source).version:
            raise api.Refused("moved", f"{source!r} was changed or removed in the meantime")
        self._expect(target, expects)
        found = self._found(source)
        made = self._cluster.hold(target, found.size, found.author)
        self._cluster.remove(source)
        return with_defaults(api.FileStored, key=target, version=made)

    async def verify(self, key):
        entry = self._found(key)
        return with_defaults(
            api.KeyVerified, chunks=entry.chunks, good=entry.chunks * self._cluster.keys[key].entry.copies
        )

    def at(self, wall_s):
        """Yield the entries of the keys that existed at the time `wall_s`."""
        for key in sorted(self._cluster.past.versions):
            then = next((one for one in self._cluster.past.of(key) if one.stored_ms <= wall_s * 1000), None)
            if then is not None and not then.removed:
                yield changed(then, copies=-1)

    async def page_keys(self, prefix="", after="", *, removed=False, folders=False, at=None, **_):
        past = self._cluster.past
        found = self.at(at.timestamp()) if at else (past.of(key)[0] for key in sorted(past.versions))
        wanted = [entry for entry in found if entry.removed == removed and entry.key.startswith(prefix)]
        return api.KeyPage(wanted, "", False)

    async def page_deleted(self, *, before, flat):
        return await list_deleted(self, "", flat=flat)

    async def kept_since(self):
        return datetime.fromtimestamp(self._cluster.wall_s - 30 * 86400, UTC)

    async def list_access(self):
        began, day = int(self._cluster.wall_s * 1000), 86_400_000
        return [
            api.AccessEntry("backups", "DEMOBACKUPS000000001", False, "backups", began - 40 * day),
            api.AccessEntry("laptop", "DEMOLAPTOP0000000002", False, "", began - 9 * day),
            api.AccessEntry("website", "DEMOWEBSITE000000003", True, "photos", began - 3_600_000),
        ]

    async def remembered_folders(self):
        return []

    async def s3_setting(self):
        return api.S3Setting()

    async def list_links(self):
        began = int(self._cluster.wall_s * 1000)
        issuer = "laptop", "DEMOLAPTOP0000000002"
        return [api.LinkEntry("link/DEMOLINKAAAAAAAA", "photos/", *issuer, began, began + 6 * 86_400_000)]

    async def confirm_recovery(self):
        self._cluster.recovery_confirmed = True

    async def repair(self):
        up = [node.node for node in self._cluster.nodes.values() if node.state is ProcessState.RUNNING]
        return api.RepairStarted(up, [], [])

    async def change_setting(self, name, value):
        self._cluster.repair_limit = value

    async def set_worker(self, name, action, pace):
        if action == "pace":
            self._node.paces[name] = pace
        elif action == "pause":
            self._node.paused.add(name)
        else:
            self._node.paused.discard(name)

    async def start_scrub(self):
        """Do nothing: a generated cluster has no damaged chunks."""

    async def collect(self):
        return with_defaults(api.CollectReported, pending=api.PendingFree())

    async def space(self, folder=None):
        old = {"deleted": ("orphans", 12), "versions": ("versions", 5)}
        left = {kind: each for kind, each in old.items() if kind not in self._cluster.freed}
        stored = {name: sum(held(self._cluster, name)) for name in self._cluster.nodes}
        expiry = {"deleted": "within 1 d", "versions": "after 30 d, except the newest 10"}
        kinds = [
            api.Freeable(kind, count, count * CHUNK_BYTES, count * CHUNK_BYTES * len(stored), expiry[kind])
            for kind, (_, count) in left.items()
        ]
        used = {category: count * CHUNK_BYTES for category, count in left.values()} | {"metadata": 3 * CHUNK_BYTES}
        accounts = [
            api.SpaceAccount(
                self._cluster.nodes[name].node,
                name,
                "full",
                {"current": size, **used},
                free=CAPACITY_BYTES - size,
                complete=True,
            )
            for name, size in stored.items()
        ]
        return api.FreeableFound(kinds, [], accounts)

    async def free(self, kinds=(), *, folder=None, as_of=-1, report=True):
        self._cluster.freed.update(kinds)
        return api.FreeableFound([], [])

    async def copies(self, path="", *, sizes=True):
        """Return the number of copies of the folder `path`, or by default of the root and all folders with their own
        setting.
        """
        wanted = TargetCopiesLookup(COPIES, self._cluster.copies_chosen)
        found = []
        for folder in [path] if path else ["", *wanted.chosen]:
            inside = [key.entry.size for name, key in self._cluster.keys.items() if f"{name}/".startswith(f"{folder}/")]
            size, number = sum(inside), wanted.of(folder)
            figures = folder, number, folder in wanted.chosen, len(inside), size, size * number
            found.append(api.FolderCopies(*figures, chunk_bytes=size, possible_copies=number))
        return api.CopiesListed(found)

    async def check_copies(self, *change):
        """Allow every change."""

    check_setting = check_layout = check_ban = check_copies

    async def set_copies(self, path, copies):
        others = {folder: number for folder, number in self._cluster.copies_chosen.items() if folder != path}
        self._cluster.copies_chosen = others | ({path: copies} if copies else {})

    async def disconnect_peer(self, node):
        """Do nothing: a real node would reconnect before the dashboard noticed."""

    async def ban_peer(self, node, for_s):
        nodes, this_node = self._cluster.nodes.values(), self._node
        left = [n for n in nodes if n.state is ProcessState.RUNNING and n.node not in {*this_node.bans, node}]
        needed = len(nodes) // 2 + 1
        if len(left) < needed:
            raise SourceError(f"without it this node reaches {len(left)} of {len(nodes)} voters, and it takes {needed}")
        this_node.bans[node] = self._cluster.now + for_s

    async def allow_peer(self, node):
        self._node.bans.pop(node, None)

    async def preview_layout(self, changes, copies=0, on_progress=None):
        return preview(self._cluster, changes)

    async def change_layout(self, changes, revision):
        for change in changes:
            if not self._cluster.drain(change.node, undo=change.state == "joined"):
                raise SourceError(TOO_FEW)
