"""Send every request of the protocol as an operator that is limited to `family/` and `home/one/`.

The other folders have marked names and contents, and so have the files that were moved into and out of its own. Each
row is an ordinary request, from which the test derives the others: every option is switched, every text is aimed at
foreign paths, and every version number at the versions that the operator may not read.
"""

import asyncio
import json
from collections.abc import Iterator
from contextlib import AsyncExitStack, suppress
from itertools import count
from typing import Any

import msgspec
import pytest
import pytest_asyncio
from blake3 import blake3
from msgspec.structs import replace

from dfs_core.client.connections.operator_connection import Operator
from dfs_core.encoding import (
    admin_messages,
    batch_lookup_messages,
    control_messages,
    delta_messages,
    folder_move_messages,
    job_messages,
    link_messages,
    peer_messages,
    quota_messages,
    space_messages,
    sync_checkpoint_messages,
    synced_folder_messages,
    trash_messages,
)
from dfs_core.encoding.control_messages import CopyKey, FileVersion, SmallFile, Watch, WatchedFolder
from dfs_core.encoding.messages import ALL_MESSAGES, senders_of, tag_of
from dfs_core.errors import DfsError, NotAllowed
from dfs_core.model.ids import FOLDER_PART, UPLOADS
from dfs_core.model.s3.s3_versioning import CREATED, DOCUMENT
from tests.support.virtual_time import advance, settle
from tests.vectors.make_messages import PLACE, revived
from tests.world import World

MARK = "marked"
SECRET = f"{MARK} content".encode()
KNOWN = b"a content that the operator has too"
OWN, MOVED_IN, MOVED_OUT, NEW = "family/own", "family/moved in", "family/moved out", "family/new"
ID = bytes(16)  # each request gets a new one
NO_VERSION = 987_654
# The operator may guess these, so they have no mark. All have marked contents, or marked names below them.
FOREIGN = ("private", "private/", "private/plain", "home/two/", "family2/", "fam", "home/", UPLOADS, "")
NEAR = ("family", "home", "home/one", "family/../private/plain", f"home/{FOLDER_PART}", "e", "\0")

_SMALL = SmallFile(NEW, ID, 0, 0, b"new")
_QUERY = delta_messages.BaseQuery(NEW, len(KNOWN), blake3(KNOWN).digest())
_COPY = CopyKey(OWN, NEW, id=ID)
ALLOWED = [
    peer_messages.AskMembers(0),
    control_messages.GetStatus(),
    control_messages.GetSettings(),
    control_messages.ListPeers(),
    control_messages.Watch(since=1),
    admin_messages.GetHealth(),
    quota_messages.ListQuotas(),
    space_messages.ListCopies("family/"),
    job_messages.ReportJobs("test", False, []),
    synced_folder_messages.ReportFolder("id", "/path", "key"),
    synced_folder_messages.ReportFolderRemoved("id"),
    sync_checkpoint_messages.GetSyncCheckpoint(ID),
    control_messages.ListKeys("family/", hashes=True),
    control_messages.ListLevel("family/", hashes=True),
    control_messages.ListNewest(),
    control_messages.FindKeys("m"),
    trash_messages.ListDeleted("family/"),
    admin_messages.ListChanges("family/", 1),
    admin_messages.SumFolders("family/"),
    space_messages.MeasureFolders("family/", depth=3),
    batch_lookup_messages.FindFiles([OWN], size_max=1000),
    control_messages.StatKey(OWN),
    control_messages.GetHistory(OWN, hashes=True, latest_keys=True),
    control_messages.RetrieveFile(OWN),
    control_messages.RetrieveFiles([FileVersion(OWN, 0)]),
    admin_messages.VerifyKey(OWN),
    admin_messages.MendFile(OWN),
    quota_messages.CheckQuota(NEW, 1),
    control_messages.StoreFile(NEW, ID, 0, 0, 0),
    control_messages.StoreFileWith(NEW, ID, 0, 0, 0),
    control_messages.StoreFiles([_SMALL]),
    control_messages.DescribeStore(ID, {}),
    control_messages.SettleStore(ID),
    control_messages.ComposeFile(NEW, ID, [FileVersion(OWN, 0)], 0),
    delta_messages.FindBases([_QUERY]),
    delta_messages.SignVersions([FileVersion(OWN, 0)]),
    delta_messages.StoreDelta(NEW, ID, 0, 0, 0, base=FileVersion(OWN, 0)),
    delta_messages.StoreFilesDelta([_SMALL], [3], [FileVersion(OWN, 0)]),
    _COPY,
    folder_move_messages.CopyKeys([_COPY]),
    folder_move_messages.PrepareFolderCopy("family/a", "family/b"),
    folder_move_messages.AnnounceFolderMove("family/a", "family/b"),
    folder_move_messages.EndFolderMove("family/a", "family/b"),
    trash_messages.PlanRemoval([OWN]),
    control_messages.RemoveKeys([NEW]),
    admin_messages.MarkKeyRemoved(NEW),
    link_messages.SharePath(OWN, 60),
    link_messages.ListLinks(),
    link_messages.ListPausedLinks(),
    link_messages.EndLink("id"),
    link_messages.PauseLinks([NEW]),
]
REFUSED = {
    *("AddOperatorFolders", "Invite", "ListInvitations", "RemoveMember", "RenameNode", "ReportTheft"),
    *("AllowPeer", "BanPeer", "DisconnectPeer", "AllowUnlock", "ExamineCluster", "ListDisks"),
    *("GetLayout", "PreviewLayout", "ChangeLayout", "ChangeSetting", "ChooseCopies", "ChooseQuota"),
    *("ListAccess", "CreateAccess", "DeleteAccess", "ResumeLink", "GetS3", "SetS3", "SetDrive", "SetDriveUrl"),
    *("GetSharedAddress", "ChooseSharedAddress", "ReplaceSharedAuthority"),
    *("ListAlerts", "MuteAlerts", "UnmuteAlerts", "ListDismissed", "DismissSuggestions"),
    *("ListExpectedBackups", "ExpectBackup", "RemoveExpectedBackup", "ListRememberedFolders", "ForgetFolders"),
    *("FindLock", "LockKeyVersion", "ForgetVersion", "GiveUpVersions", "ListItems", "CancelTransfer"),
    *("GetWorkers", "SetWorker", "GetScrub", "StartScrub", "StartRepair", "CollectNow", "MeasureSpace", "FreeSpace"),
    *("GetSnapshots", "TakeSnapshot", "GetSecretEpochs", "RecordDrill", "LiftForcedHold"),
    *("FindMissingFiles", "FindNeededChunks", "ImportChunks"),
}
# These get as far as their handlers, which miss the upload, the link, or the content of the stream.
_INCOMPLETE = ("DescribeStore", "EndLink", "StoreDelta", "StoreFilesDelta")
_numbers = count(1)


class Scene:
    """The cluster, its owner, and a connection of the limited operator."""

    def __init__(self, world: World, link: Any) -> None:
        self.world, self.owner, self.link = world, world.client, link
        self.hidden: list[tuple[str, int]] = []  # the versions of the moved files that have the marked content
        self.before_moves_ms = 0

    async def furnish(self, stack: AsyncExitStack) -> None:
        owner, folder = self.owner, f"private/{MARK} folder"
        for key in ("family", "home", "private/plain", f"{folder}/a", f"home/two/{MARK}", f"family2/{MARK}"):
            await owner.store(key, SECRET)
        await owner.store(f"{UPLOADS}{MARK}/1", SECRET)
        await owner.store(f"private/{MARK} twin", KNOWN)
        settings = {CREATED: "1", f"{DOCUMENT}former-names": json.dumps([[MARK, 0]])}
        for bucket in ("family", "home"):
            await owner.store(f"{bucket}/{FOLDER_PART}", b"", attributes=settings)
        await owner.store(f"private/{MARK} deleted", SECRET)
        await owner.share_path(f"private/{MARK} deleted", 600)
        await owner.remove(f"private/{MARK} deleted")
        await owner.share_path(f"{folder}/", 600)
        await owner.set_quota(folder, 1)  # it is exceeded, which is a problem that names it
        await owner.set_copies(folder, 2)
        await owner.create_access(MARK, bucket="private")
        await owner.prepare_folder_copy(f"private/{MARK} arriving", "family/arrived", move=True, record=True)
        await owner.prepare_folder_copy("family/leaving", f"private/{MARK} left", move=True, record=True)
        await self.world.operator("other", limited_to=[folder])
        await self.world.ask(synced_folder_messages.ReportFolder("id", f"/{MARK}", folder, result="failing"))
        synced = asyncio.create_task(owner.announce_folder(WatchedFolder(f"/{MARK}", folder)))
        stack.callback(synced.cancel)
        await self.move_files()

    async def move_files(self) -> None:
        """Give the operator a file, move another into its folder after an edit, and take a third one out."""
        owner, draft = self.owner, f"private/{MARK} draft"
        await owner.store(OWN, b"own")
        self.hidden = [(MOVED_IN, (await owner.store(draft, SECRET)).version)]
        await owner.store(draft, b"published")
        self.hidden.append((MOVED_OUT, (await owner.store(MOVED_OUT, SECRET)).version))
        self.before_moves_ms = (await owner.stat(MOVED_OUT)).entry.stored_ms
        await advance(0.01)
        await owner.move(draft, MOVED_IN)
        await owner.move(MOVED_OUT, f"private/{MARK} taken")

    async def outside(self) -> object:
        """Return all that the operator must not change."""
        owner = self.owner
        rows = self.world.node.full.context.catalog.stored_after(0, 10**6)
        paths = [*await owner.list_links(), *await owner.quotas(), *(await owner.copies(sizes=False)).folders]
        return (
            [(row.key, row.number) for row in rows if not row.key.startswith(("family/", "home/one/"))],
            [each for each in paths if not each.path.startswith(("family", "home/one"))],
            [move for move in (await owner.status()).unfinished_moves if MARK in move.source + move.target],
            [key for key in await owner.list_access() if not key.name.startswith("links")],
            [(each.name, each.can, each.folders) for each in await owner.operators()],
            (await owner.settings()).settings,
        )

    async def send(self, request: Any) -> tuple[Any, bytes]:
        """Return the reply to `request` or its error, and check all that the node sends for marks."""
        received: list[Any] = []
        async with await self.link.open(_with_new_ids(request), timeout_s=10, last=True) as exchange:
            try:
                with suppress(TimeoutError):  # a watch never ends
                    async with asyncio.timeout(0.01 if request.reply is control_messages.WatchStarted else None):
                        while event := await exchange.interim():
                            received.append(event)
                        received.append(await exchange.wait_reply())
                content = b""
                while type(request).__name__.startswith(("Retrieve", "Sign")) and (
                    part := await exchange.read(1 << 20)
                ):
                    content += part
            except DfsError as error:
                _check_unmarked(request, [received, str(error), error.facts()])
                return error, b""
        _check_unmarked(request, [received, content])
        return received[-1], content


def _check_unmarked(request: Any, received: object) -> None:
    recording, digest = msgspec.msgpack.encode(received), blake3(SECRET)
    for mark in (MARK.encode(), digest.digest(), digest.hexdigest().encode()):
        assert mark not in recording, f"{request} has got {received}"


def _with_new_ids(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        return replace(value, **{name: _with_new_ids(each) for name, each in msgspec.structs.asdict(value).items()})
    if isinstance(value, list):
        return [*map(_with_new_ids, value)]
    return next(_numbers).to_bytes(16) if value == ID else value


def _leaves(value: Any, place: tuple[Any, ...] = ()) -> Iterator[tuple[tuple[Any, ...], Any]]:
    """Yield the place and value of each plain field of a request, also of those in structs and lists."""
    if isinstance(value, msgspec.Struct):
        for name in value.__struct_fields__:
            yield from _leaves(getattr(value, name), (*place, name))
    elif isinstance(value, list):
        for position, each in enumerate(value):
            yield from _leaves(each, (*place, position))
    else:
        yield place, value


def _with(value: Any, place: tuple[Any, ...], new: object) -> Any:
    if not place:
        return new
    if isinstance(value, list):
        return [_with(each, place[1:], new) if at == place[0] else each for at, each in enumerate(value)]
    return replace(value, **{place[0]: _with(getattr(value, place[0]), place[1:], new)})


def _with_options(request: Any, past_ms: int) -> Iterator[Any]:
    """Yield `request`, and its variants in which one switch or time differs."""
    yield request
    for place, value in _leaves(request):
        if isinstance(value, bool):
            yield _with(request, place, not value)
        elif place[-1] in ("at_ms", "from_ms", "to_ms"):
            yield from _with_options(_with(request, place, past_ms), past_ms) if value != past_ms else ()


def _outcome(reply: Any, content: bytes) -> object:
    """Return what a reply shows, without the version number that an error repeats."""
    return (type(reply), getattr(reply, "reason", "")) if isinstance(reply, DfsError) else (reply, content)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def scene(world_of_file: World):
    await world_of_file.operator("laptop", limited_to=["family", "home/one"])
    link = await Operator.load(world_of_file.place / "laptop").dial()
    async with AsyncExitStack() as stack:
        stack.push_async_callback(link.close)
        made = Scene(world_of_file, link)
        await made.furnish(stack)
        yield made


def test_every_request_of_an_operator_has_a_row():
    requests = {kind.__name__ for kind in ALL_MESSAGES if "operator" in senders_of(kind)}
    assert sorted([*(type(row).__name__ for row in ALLOWED), *REFUSED]) == sorted(requests)


async def test_all_other_requests_are_refused(scene):
    vectors = {case["tag"]: case["fields"] for case in json.loads(PLACE.read_text(encoding="utf-8"))["messages"]}
    before = await scene.outside()
    for kind in set(ALL_MESSAGES) - {type(row) for row in ALLOWED}:
        if getattr(kind, "reply", None) is None and kind.__name__ != "AnswerForClient":
            continue
        request = msgspec.convert(
            {"type": tag_of(kind), **revived(vectors[tag_of(kind)])}, kind, builtin_types=(bytes,)
        )
        reply, _ = await scene.send(request)
        assert isinstance(reply, NotAllowed), request
    assert await scene.outside() == before


@pytest.mark.parametrize("row", ALLOWED, ids=lambda row: type(row).__name__)
async def test_a_request_neither_shows_nor_changes_another_folder(scene, row):
    if row.right != "read":  # the row before may have removed them
        await scene.move_files()
    before = await scene.outside()
    reply, _ = await scene.send(row)
    assert not isinstance(reply, NotAllowed if type(row).__name__ in _INCOMPLETE else DfsError)

    for request in _with_options(row, scene.before_moves_ms):
        for place, _ in _leaves(request):
            if place[-1] == "version":
                key_place = (*place[:-1], "source" if "Copy" in type(row).__name__ else "key")
                for key, number in scene.hidden:
                    aimed = _with(request, key_place, key)
                    hidden, missing = [await scene.send(_with(aimed, place, each)) for each in (number, NO_VERSION)]
                    assert _outcome(*hidden) == _outcome(*missing), aimed

    for request in _with_options(row, scene.before_moves_ms):
        await scene.send(request)
        for place, value in _leaves(request):
            is_path = isinstance(value, str) and value.startswith("family/")
            if not is_path and (not isinstance(value, str) or request is not row):
                continue
            for path in (*FOREIGN, MOVED_IN, MOVED_OUT, *NEAR):
                reply, _ = await scene.send(aimed := _with(request, place, path))
                is_every_folder = aimed == space_messages.ListCopies("", sizes=False)
                if is_path and path in FOREIGN and not is_every_folder:
                    assert isinstance(reply, NotAllowed), aimed
    assert await scene.outside() == before


async def test_a_known_hash_opens_no_file(scene):
    for key in ("", OWN):
        reply, _ = await scene.send(control_messages.RetrieveFile(key, blake3(KNOWN).hexdigest()))
        assert isinstance(reply, NotAllowed)


async def test_a_watch_has_only_the_events_of_its_folders(scene):
    events = []
    async with await scene.link.open(Watch(), timeout_s=10) as exchange:
        await settle()
        await scene.move_files()
        await scene.owner.remove(f"private/{MARK} taken", purge=True)
        await scene.owner.create_access(f"{MARK} too", bucket="private")
        with suppress(TimeoutError):
            async with asyncio.timeout(3):
                while event := await exchange.interim():
                    events.append(event)
    _check_unmarked("a watch", events)
    changed = {event.entry.key for event in events if isinstance(event, control_messages.KeyChanged)}
    assert changed == {OWN, MOVED_IN, MOVED_OUT}


async def test_a_refusal_for_lack_of_room_names_no_other_upload(scene):
    async def never_ending():
        yield b"x"
        await asyncio.Event().wait()

    free = (await scene.owner.status()).room.free_bytes
    other = asyncio.create_task(scene.owner.store_stream(never_ending(), f"private/{MARK} large", size=free * 3 // 4))
    await advance(2)
    request = control_messages.StoreFile(NEW, ID, free // 2, 0, 0)
    with pytest.raises(DfsError, match=MARK):
        await scene.world.ask(_with_new_ids(request))
    reply, _ = await scene.send(request)
    assert "other uploads need" in str(reply)
    other.cancel()
