"""A link shows only the file or folder that was shared, with its later edits."""

import asyncio
import json
import subprocess
from contextlib import ExitStack
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.catalog import link_rule
from dfs_core.client import Client, KeyNotFound
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.encoding.commands import Tick
from dfs_core.gateway.drive.link_visits import ENDED
from dfs_core.model.s3.s3_versioning import CREATED, STATUS
from dfs_core.sync.plan import replaced_paths
from tests.support.drive import Visitor, new_link, opened
from tests.support.virtual_time import advance, advance_until

FILE, FOLDER = "a/b/plan", "a/b/"
MINUTE_S = 2


@pytest.fixture(autouse=True)
def short_minute(monkeypatch):
    monkeypatch.setattr(link_rule, "REFILL_MS", MINUTE_S * 1000)


@pytest_asyncio.fixture(loop_scope="module")
async def expiring(world):
    """Let the worker run that deletes the records of links."""
    world.resume("expire")
    yield
    world.pause("expire")


async def state_of(client: Client, link_id: str) -> str:
    try:
        link = (await client.find_link(link_id)).link
    except KeyNotFound:
        return "ended"
    return "resumable" if link.resumable else "paused" if link.paused else "works"


class Story:
    """Runs steps such as "put a/b/plan new" in the folder `top`. The file FILE begins as "older", and then "old"."""

    def __init__(self, world, member: Visitor | None, top: str) -> None:
        self.world, self.client, self.member, self.top = world, world.client, member, top

    async def run(self, steps: str) -> None:
        for verb, *words in filter(None, map(str.split, steps.split(";"))):
            await advance(0.01)  # so that no two steps have the same date
            await getattr(self, verb)(*(f"{self.top}/{name}" for name in words[:1]), *words[1:])

    async def share(self, path: str, before: str = "") -> str:
        await self.run(f"put {FILE} older; put {FILE} old; {before}")
        return (await self.client.share_path(f"{self.top}/{path}", 3600)).link.id

    async def put(self, key, text=""):
        await self.client.store(key, text.encode())

    async def mkdir(self, key):
        await self.client.store(folder_key(key), b"")

    async def rm(self, key):
        await self.client.remove(key.rstrip("/"), prefix=key.endswith("/"))

    async def purge(self, key):
        await self.client.remove(key.rstrip("/"), prefix=key.endswith("/"), purge=True)

    async def mv(self, key, target):
        assert await self.member.status("MOVE", key, to=f"{self.top}/{target}") < 300

    async def delete(self, key):
        assert await self.member.status("DELETE", key) == 204

    async def undo(self, key):
        assert (await self.member("POST", "", json.dumps([key]), query="undelete")).json[key]["files"]

    async def restore(self, key, age="0"):
        """Restore the version that is `age` versions older than the last one."""
        versions = [each for each in (await self.client.page_history(key)).entries if not each.removed]
        await self.client.restore(key, versions[int(age)].version)

    async def drop(self, key):
        """Delete the newest version or delete marker by its number, as an S3 client does."""
        await self.client.forget(key, (await self.client.page_history(key)).entries[0].version)

    async def free(self):
        assert (await self.world.run("free", "all", "--folder", self.top, "--yes"))[0] == 0

    async def later(self):
        await advance(MINUTE_S + 1)


def cases(table: str) -> list[tuple[str, ...]]:
    """Parse lines of "shared path | steps before the link | steps after it | state"."""
    lines = table.replace("FILE", FILE).strip().splitlines()
    return [tuple(map(str.strip, line.split("|"))) for line in lines]


WHILE_THE_HISTORY_IS_WHOLE = cases("""
FILE |          | put FILE new; put x other; mv x FILE                            | works
FILE |          | mv FILE a/b/plan~; delete a/b/plan~; put FILE new               | works
FILE |          | rm FILE                                                         | paused
FILE |          | rm FILE; later; put FILE private                                | resumable
FILE |          | mv a/ x; later; put FILE private                                | resumable
FILE |          | rm FILE; later; put FILE private; rm FILE; put FILE private     | resumable
FILE |          | rm FILE; later; put FILE private; rm FILE; restore FILE         | resumable
FILE |          | delete FILE; later; undo FILE                                   | works
FILE |          | mv a/ x; later; mv x a                                          | works
FILE |          | rm FILE; later; put FILE old                                    | works
FILE |          | put FILE new; rm FILE; later; restore FILE 1                    | works
FILE |          | rm FILE; later; restore FILE 1                                  | resumable
FILE |          | rm FILE; later; put FILE private; restore FILE 1                | works
FILE |          | rm FILE; later; put FILE p; put FILE old; rm FILE; later; put FILE p | resumable
FILE | put FILE | rm FILE; later; put FILE                                        | resumable
FILE | put FILE | rm FILE; later; restore FILE                                    | works
FILE |          | purge FILE; put FILE private                                    | ended
FILE |          | mv FILE x; purge x; put FILE private                            | ended
FILE | mv FILE x; put FILE new | purge FILE; put FILE private                     | resumable
a/b/ |          | put a/b/new 1; rm FILE                                          | works
a/b/ |          | delete FILE; later; put a/b/new 1                               | works
a/b/ |          | mv a/b/ x; mkdir a/b; put a/b/passport private                  | resumable
a/b/ |          | rm a/; put FILE private                                         | resumable
a/b/ |          | rm a/; put FILE old                                             | resumable
a/b/ |          | delete a/; undo a/                                              | works
a/b/ |          | mv a/ x; mv x a                                                 | works
a/b/ | put a/c/d 1 | mv a/b/ x; mv a/c/ a/b; mv x a/c                             | resumable
a/b/ |          | rm a/; put a/b/passport private; restore FILE                   | resumable
a/b/ |          | rm a/; mkdir a/b; restore FILE                                  | resumable
a/b/ | mkdir a/b | mv a/b/ x; mkdir a/b; mv x/plan FILE                           | resumable
a/b/ | mkdir a/b; mkdir a/b/c | delete a/b/; undo a/b/                            | works
a/b/ | mkdir a/b | mv FILE x; later; put a/b/new 1                                | works
a/b/ | mkdir a/b; put a/b/empty | rm a/; mkdir a/b; put a/b/empty                 | resumable
a/b/ | mkdir a/b; rm FILE | mv a/b/ x; mv x a/b                                   | works
a/b/ | rm a/; put a/b/new 1 | rm a/; restore FILE                                 | resumable
a/b/ |          | purge a/; put FILE private                                      | ended
""")
AFTER_LOSING_HISTORY = cases("""
FILE |          | put FILE 1; rm FILE; put FILE 2; free                           | works
FILE |          | rm FILE; later; put FILE private; free                          | resumable
FILE |          | rm FILE; free; put FILE private                                 | ended
a/b/ |          | rm a/; put a/b/passport private; free                           | resumable
FILE |          | rm FILE; later; drop FILE                                       | works
FILE |          | put FILE new; drop FILE                                         | works
FILE |          | drop FILE                                                       | resumable
a/b/ |          | rm a/; drop FILE                                                | works
a/b/ |          | rm a/; put a/b/passport private; drop FILE                      | resumable
a/b/ | rm a/; put a/b/new 1 | rm a/; drop FILE                                    | resumable
""")


@pytest.mark.slow
@pytest.mark.parametrize(("path", "before", "after", "state"), WHILE_THE_HISTORY_IS_WHOLE + AFTER_LOSING_HISTORY)
async def test_a_link_works_only_for_what_was_shared(world, dav, box, path, before, after, state):
    story = Story(world, dav, box)
    link_id = await story.share(path, before)
    await story.run(after)
    assert await state_of(world.client, link_id) == state


# A slash between commands stands for a sync. "later" outlasts the minute, and "remote" stores a file in the cluster.
SYNCED = cases("""
b/     |                 | rm b/plan / echo 1 > b/new                                  | works
b/     |                 | rm b/plan; echo 1 > b/new                                   | works
b/     |                 | mkdir -m 700 b/c / mv b x / mv x b                          | works
b/     |                 | cp -a b x; rm -r b; mv x b / echo 1 > b/new                 | works
b/     |                 | remote / echo 1 > b/new                                     | works
b/     |                 | mv b x / mkdir b; echo private > b/plan                     | resumable
b/     |                 | mv b x; mkdir b; echo private > b/passport                  | resumable
b/     |                 | mv b x; mkdir b; echo private > b/plan                      | resumable
b/     |                 | chmod 700 b / mv b x; mkdir -m 700 b / echo private > b/new | resumable
b/     |                 | rm -r b; mkdir b; echo private > b/passport                 | resumable
b/     |                 | rm -r b; mkdir b; echo private > b/plan                     | resumable
b/     |                 | mkdir x; echo private > x/plan / mv b y; mv x b             | resumable
b/     |                 | remote / rm -r b; mkdir b; echo private > b/passport        | resumable
b/     | without removal | mv b x / mkdir b; echo private > b/passport                 | resumable
b/plan |                 | echo edit > b/new; later; mv b/new b/plan                   | works
b/plan |                 | mv b/plan b/old; echo 1 > b/plan; later; echo 2 > b/plan    | works
b/plan |                 | echo 1 > new; later; mv b/plan b/old; mv new b/plan         | works
b/plan |                 | mv b/plan b/old; later; echo private > b/plan               | resumable
b/plan | without removal | mv b/plan b/old; later; echo private > b/plan               | resumable
b/plan |                 | mv b x; mkdir b; echo private > b/plan                      | resumable
""")


@pytest.mark.slow
@pytest.mark.parametrize(("path", "how", "changes", "state"), SYNCED)
async def test_a_link_in_a_synced_folder_works_only_for_what_was_shared(
    world, box, tmp_path, monkeypatch, path, how, changes, state
):
    monkeypatch.setattr(replaced_paths, "REFILL_MS", 500)
    options = [] if how else ["--both", "--delete", "--yes"]

    async def change(command: str) -> None:
        if command == "remote":  # the sync then removes the directory itself, and makes a new one
            await Story(world, None, box).run("put b/other 1; rm b/plan")
        else:
            arguments = ["sh", "-ec", command.replace("later", "sleep 0.6")]
            await asyncio.to_thread(subprocess.run, arguments, cwd=tmp_path, check=True, umask=0o022)
        before = await world.client.list_paused_links()
        code, output = await world.run("sync", str(tmp_path), box, *options)
        assert code == 0
        has_paused = len(await world.client.list_paused_links()) > len(before)
        assert (f"paused the link to {box}/{path}" in output) == has_paused

    await change("mkdir b; echo shared > b/plan")
    link = (await world.client.share_path(f"{box}/{path}", 3600)).link
    for command in changes.split(" / "):
        await change(command)
    assert await state_of(world.client, link.id) == state
    await world.client.resume_link(link.id)
    await change("echo edit >> b/plan")
    assert await state_of(world.client, link.id) == "works"


@pytest.mark.slow
async def test_a_sync_pauses_the_link_of_a_replaced_directory_after_the_node_has_restarted(own_world, tmp_path):
    folder = tmp_path / "synced"
    folder.mkdir()

    async def change(command: str) -> None:
        await asyncio.to_thread(subprocess.run, ["sh", "-ec", command], cwd=folder, check=True)
        assert (await own_world.run("sync", str(folder), "box", "--both", "--delete", "--yes"))[0] == 0

    await change("echo 1 > other; mkdir b; echo shared > b/plan")
    link = (await own_world.client.share_path("box/b/", 3600)).link
    async with own_world.stopped():
        pass
    await change("rm -r b; mkdir b; echo private > b/passport")
    assert await state_of(own_world.client, link.id) == "resumable"


@pytest.mark.slow
async def test_a_link_to_a_bucket_resumes_when_that_returns(world, box):
    """The node itself stores the entry of such a folder, before the first file arrives."""
    await world.client.store(folder_key(box), b"", attributes={CREATED: "1", STATUS: "Enabled"})
    link = (await world.client.share_path(f"{box}/", 3600)).link
    for away, back in [
        (("mv", "-r", box, f"{box}-x"), ("mv", "-r", f"{box}-x", box)),
        (("rm", "-r", "--yes", box), ("restore", "-r", box)),
    ]:
        assert (await world.run(*away))[0] == 0
        assert await state_of(world.client, link.id) == "paused"
        assert (await world.run(*back))[0] == 0
        assert await state_of(world.client, link.id) == "works"


@pytest.mark.slow
async def test_the_history_decides_about_the_links_of_an_older_release(world, dav, box):
    """They have no state in the catalog until the leader has recorded one."""
    chosen = [case for case in WHILE_THE_HISTORY_IS_WHOLE if case[3] != "ended"][::2]
    link_ids = []
    world.pause("level")
    for number, (path, before, after, _) in enumerate(chosen):
        story = Story(world, dav, f"{box}/{number}")
        with patch("dfs_core.server.api.shared_links.TrackLink", lambda id_, *_, **__: Tick(id_)):
            link_ids.append(await story.share(path, before))
        await story.run(after)
    catalog = world.node.full.catalog
    assert len(catalog.untracked_links()) == len(chosen)
    assert [await state_of(world.client, each) for each in link_ids] == [case[3] for case in chosen]
    world.resume("level")
    await advance_until(lambda: not catalog.untracked_links())
    await Story(world, dav, box).free()
    kept = [(each, case[3]) for each, case in zip(link_ids, chosen, strict=True) if case[3] != "paused"]
    assert [(each, await state_of(world.client, each)) for each, _ in kept] == kept


@pytest.mark.slow
async def test_the_minute_runs_while_the_cluster_is_off_and_the_pause_outlasts_a_restart(own_world):
    story = Story(own_world, None, "box")
    link_id = await story.share(FILE)
    await story.run(f"rm {FILE}")
    async with own_world.stopped():
        await story.later()
    await Story(own_world, None, "box").run(f"put {FILE} private")
    async with own_world.stopped():
        pass
    assert await state_of(own_world.client, link_id) == "resumable"


@pytest.mark.slow
async def test_content_is_recognised_after_a_rotation(own_world):
    story = Story(own_world, None, "box")
    link_id = await story.share(FOLDER)
    await story.run(f"rm {FILE}")
    await own_world.client.rotate_secret()
    await story.run(f"restore {FILE}")
    assert await state_of(own_world.client, link_id) == "works"


@pytest.mark.slow
@pytest.mark.parametrize("comes_back", [False, True])
@pytest.mark.parametrize(
    ("lookup", "path", "query"),
    [
        ("find", "b/plan", ""),
        ("list_level", "b/", "list"),
        ("page_names", "b/", "search=p"),
        ("page_keys", "b/", "zip"),
    ],
)
async def test_a_request_that_has_begun_sees_nothing_of_the_next_folder(
    world, dav, box, lookup, path, query, comes_back
):
    story = Story(world, dav, box)
    await story.run(f"put {FILE} old")
    guest = await opened(await new_link(dav, f"{box}/{FOLDER}"), dav)
    real = getattr(Client, lookup)

    async def overtaken(client, *arguments, **options):
        if lookup == "list_level" and arguments[3] == 1:  # only asks whether the folder exists
            return await real(client, *arguments, **options)
        patches.close()
        await story.run(f"rm a/; put {FILE} private; put a/b/passport private")
        found = await real(client, *arguments, **options)
        await story.run(f"rm a/; restore {FILE} 1" * comes_back)
        return found

    with ExitStack() as patches:
        patches.enter_context(patch.object(Client, lookup, overtaken))
        answer = await guest("GET", path, query=query)
    assert (answer.status, answer.body.decode()) == (410, ENDED)
    assert await guest.status("GET", path, query=query) == (200 if comes_back else 410)


@pytest.mark.slow
@pytest.mark.parametrize("who", ["member", "owner"])
async def test_whoever_may_end_a_link_can_resume_it(world, visitor, dav, box, who):
    story = Story(world, dav, box)
    await story.run(f"put {FILE} old")
    link = await new_link(dav, f"{box}/{FOLDER}")
    guest = await opened(link, dav)
    resume = f"resume={link['id']}"
    await story.run("rm a/")
    assert await dav.status("POST", "", query=resume) == 409
    assert (await world.run("access", "resume", link["id"], "--yes"))[0] != 0
    await story.run("put a/b/next 2")
    other = visitor(await world.client.create_access(box, bucket=box))
    assert await other.status("POST", "", query=resume) == 404
    assert (await world.run("access", "resume", link["id"], given="n\n"))[0] != 0, "it asks first"
    assert await guest.status("GET", "b/next") == 410
    if who == "member":
        assert await dav.status("POST", "", query=resume) == 204
    else:
        code, preview = await world.run("access", "resume", link["id"], "--yes")
        assert code == 0 and f"{box}/a/b/next (1 B, stored" in preview
    assert (await guest("GET", "b/next")).body == b"2"


@pytest.mark.slow
@pytest.mark.parametrize("how", ["member", "owner", "expiry", "purge"])
async def test_a_paused_link_ends_for_good(world, dav, box, expiring, how):
    story = Story(world, dav, box)
    await story.run(f"put {FILE} shared")
    link = await new_link(dav, f"{box}/{FILE}", 30 if how == "expiry" else 3600)  # the wall clock runs on
    guest = await opened(link, dav)
    await story.run(f"mv {FILE} moved")
    assert f"{box}/{FILE} (paused)" in (await world.run("access", "list", "--links"))[1]
    if how == "member":
        assert await dav.status("POST", "", query=f"unshare={link['id']}") == 204
    elif how == "owner":
        assert (await world.run("access", "revoke", link["id"]))[0] == 0
    elif how == "purge":
        await story.run("purge moved")
    else:
        await advance(30)
    await story.run(f"later; put {FILE} shared; later")
    assert await guest.status("GET", "plan") == 410
    assert (await world.run("access", "revoke", link["id"]))[0] != 0, "its record is deleted"
