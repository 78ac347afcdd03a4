"""The commands of an operator that is limited to `family/` and `home/one/`."""

import pytest
import pytest_asyncio

from dfs_core.client import KeyNotFound, NotAllowed
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.connections.read_scope import confirmed_reads, own_folders_only
from tests.support.virtual_time import advance

OWN = ["family/a", "family/d/b", "family/in", "home/one/c"]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def laptop(world_of_file):
    return await world_of_file.operator("laptop", limited_to=["family", "home/one", "new"])


@pytest_asyncio.fixture(loop_scope="module")
async def run(world, laptop):
    """Store the files, and return a function that runs a command on the laptop."""
    await world.empty()
    for key in ("family/0out", "family/a", "family/d/b", "home/one/c", "home/two/secret", "secret/draft"):
        await world.client.store(key, key.encode())
    await world.client.move("secret/draft", "family/in")
    await advance(10)
    await world.client.move("family/0out", "secret/taken")
    return lambda *words: world.run(*words, "--operator-dir", str(world.place / "laptop"))


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        (["ls"], OWN),
        (["ls", "-l"], OWN),
        (["ls", "--at", "5s"], OWN),
        (["ls", "*/d"], ["family/d/"]),
        (["ls", "--folders"], ["family/", "home/"]),
        (["tree"], ["family/", "one/", "new/"]),
        (["du"], ["family/", "home/"]),
        (["du", "--depth", "3"], ["family/d/", "home/one/"]),
        (["find", "/"], OWN),
        (["find", "*"], OWN),
        (["history"], [*OWN, "family/0out"]),
        (["history", "family/in"], ["renamed from (another folder)/"]),
        (["history"], ["renamed  "]),
        (["restore", "family/0out"], ["'family/0out' was moved out of your folders"]),
        (["restore", "family/0out", "--at", "5s"], ["'family/0out' was moved out of your folders"]),
        (["get", "family/0out", "-", "--at", "5s"], ["'family/0out' was moved out of your folders"]),
        (["stat", "family"], ["copies"]),
        (["status"], ["family/, home/one/, new/"]),
        (["verify", "family/a"], ["family/a"]),
        (["mv", "-r", "family/d", "home/one/d"], ["moved 1 file"]),
        (["cp", "family/a", "new/"], ["new/a"]),
        (["rm", "-r", "--yes", "family"], ["removed 3"]),
        (["restore", "-r", "family"], ["family/0out was moved to (another folder)/"]),
        (["restore", "-r", "family", "--at", "5s"], ["left out family/0out"]),
    ],
    ids=lambda value: " ".join(value)[:20],
)
async def test_a_command_works_within_the_folders(run, words, shown):
    _, output = await run(*words)
    assert "this operator is limited" not in output
    assert [each for each in shown if each not in output] == []
    assert "secret" not in output


@pytest.mark.parametrize(
    "words",
    [
        ["ls", "secret"],
        ["tree", "home/two"],
        ["get", "secret/taken", "PLACE"],
        ["get", "-r", "home", "PLACE"],
        ["sync", "--down", "--delete", "PLACE", "home"],
        ["mv", "family/a", "secret/a"],
        ["mv", "-r", "home", "family/home"],
        ["rm", "-r", "--yes", "home"],
        ["access", "list"],
        ["share", "secret/taken"],
        ["share", "home"],
    ],
    ids=" ".join,
)
async def test_a_command_that_leaves_the_folders_is_refused(run, world, tmp_path, words):
    (kept := tmp_path / "kept").touch()
    before = await world.client.page_keys()
    code, output = await run(*(str(tmp_path) if word == "PLACE" else word for word in words))
    assert code and "this operator is limited to family/, home/one/, new/" in output, output
    assert await world.client.page_keys() == before and kept.exists()


async def test_files_go_there_and_back_and_out_of_the_trash(run, laptop, tmp_path):
    assert (await run("get", "-r", "family", str(tmp_path / "copy")))[0] == 0
    assert (await run("put", "-r", str(tmp_path / "copy"), "new/"))[0] == 0
    assert (await run("rm", "new/copy/a", "home/one/c"))[0] == 0
    _, deleted = await run("ls", "--deleted")
    assert "new/copy/a" in deleted and "home/one/c" in deleted
    assert (await run("restore", "new/copy/a"))[0] == 0
    assert await laptop.retrieve("new/copy/a") == b"family/a"


async def test_diff_claims_no_earlier_size_for_a_file_that_was_moved_in(run, world):
    await world.client.move("home/two/secret", "family/given")
    assert "R (another folder)/ -> family/given\n" in (await run("diff", "family", "--from", "5s"))[1]


async def test_the_key_of_its_links_is_listed_with_its_limit_and_keeps_its_secret(run, world, laptop):
    link = (await laptop.share_path("family/a", 60)).link
    assert "as its operator" in (await world.run("access", "list"))[1]
    with pytest.raises(NotAllowed):
        await laptop.find_access(link.issuer_id)
    with pytest.raises(NotAllowed):
        await laptop.create_link(link.issuer_id, "secret/taken", 60)
    with pytest.raises(KeyNotFound):  # the operator knows the link's secret, so the link must be no access key
        await world.client.find_access(link.id)


@pytest.mark.parametrize("limit", [1, 2, 3, 100])
async def test_only_a_program_that_asks_for_it_gets_a_listing_of_the_top_folder(run, laptop, limit):
    with pytest.raises(NotAllowed):
        await laptop.page_keys()
    with own_folders_only(), confirmed_reads():
        pages = [page async for page in pages_after(lambda after: laptop.page_keys(after=after, limit=limit))]
    assert [entry.key for page in pages for entry in page.entries] == OWN


async def test_the_owner_sees_and_extends_the_limit_and_is_asked_before_a_rename(own_world):
    world = own_world
    await world.operator("child", limited_to=["home/one"])
    await world.client.store("home/one/a", b"a")
    assert "only in home/one/, school/" in (await world.run("peers", "grant", "child", "--folder", "school/"))[1]
    _, question = await world.run("mv", "-r", "home", "house", answers=["no"])
    assert "the operator child does not follow: it stays limited to home/one/" in question
