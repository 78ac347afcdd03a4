"""Keys for clients: listing, searching, copying, moving and removing them, and where their chunks are."""

import asyncio
import os
import time
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest
from blake3 import blake3

from dfs_core.catalog import deletion_costs
from dfs_core.client import IfExists, VersionChanged
from dfs_core.client.transfers.batch import FIND_CONTENT_BYTES_MAX
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.control_messages import ChunkHolders, FileVersion, KeyDetail, KeyEntry, SmallFile
from dfs_core.errors import InvalidInput, KeyNotFound, NoMajority, Refused
from dfs_core.limits import (
    COPIES_MAX,
    INLINE_BYTES_MAX,
    KEY_BYTES_MAX,
    LIST_PAGE_MAX,
    MESSAGE_BYTES_MAX,
    PAGE_CHUNKS_MAX,
)
from dfs_core.replication.log.read_barrier import CHECK_S
from dfs_core.server.api import file_transfers as files_api
from dfs_core.server.api import key_listings, key_operations
from dfs_core.server.files import key_describer, prepared_pages
from dfs_core.server.files.key_describer import CHUNKS_LISTED_MAX, HISTORY_MAX, UNKNOWN
from tests.support.virtual_time import advance_until
from tests.world import CHUNK

COMPOSED, DECOMPOSED = "caf\u00e9", "cafe\u0301"


async def test_an_entry_has_what_was_stored(world):
    key, data = world.key("a"), b"x" * (CHUNK + 1)
    stored = await world.client.store(key, data, mode=0o640, mtime_ns=7)
    (entry,) = (await world.client.page_keys(key)).entries
    assert (entry.key, entry.version, entry.size, entry.chunks) == (key, stored.version, CHUNK + 1, 2)
    assert (entry.mode, entry.mtime_ns, entry.removed) == (0o640, 7, False)
    assert entry.stored_by == str(world.node.node_id)
    assert (entry.copies, entry.hash) == (UNKNOWN, ""), "nobody requested those"
    (entry,) = (await world.client.page_keys(key, hashes=True, copies=True)).entries
    assert (entry.copies, entry.hash) == (1, blake3(data).hexdigest())
    full, cheap = await world.client.stat(key), await world.client.stat(key, holders=False)
    assert (full.entry, [version.version for version in full.history]) == (entry, [stored.version]) and full.holders
    assert (cheap.entry.hash, cheap.entry.copies, cheap.holders, cheap.history) == (entry.hash, UNKNOWN, {}, [])


async def test_the_holders_of_chunks_are_shown_and_copies_are_those_of_the_rarest_chunk(own_world):
    client, nodes = own_world.client, [own_world.node, *[await own_world.join("full") for _ in range(2)]]
    await client.store("a", os.urandom(2 * CHUNK + 5))
    await client.store("small", b"tea")
    await advance_until(lambda: all(len(own_world.chunks[node.node_id].chunks) == 3 for node in nodes))
    for node in nodes:  # they would replace what is lost here
        await (await own_world.client_of(node)).set_worker("resync", "pause")

    async def copies():
        return {entry.key: entry.copies for entry in (await client.page_keys(copies=True)).entries}

    before = await client.stat("a", chunk_list=True)
    assert [(chunk.length, len(chunk.placed)) for chunk in before.chunks] == [(CHUNK, 3), (CHUNK, 3), (5, 3)]
    assert all(sorted(chunk.holders) == sorted(chunk.placed) for chunk in before.chunks)
    assert before.holders == before.placed == {str(node.node_id): 3 for node in nodes}
    assert await copies() == {"a": 3, "small": 3}
    holder = str(nodes[1].node_id)
    own_world.lose(before.chunks[1].address, holder)
    assert await copies() == {"a": 2, "small": 3}
    less = await client.stat("a")
    assert (less.entry.copies, less.placed, less.chunks) == (2, before.placed, [])
    assert less.holders == before.holders | {holder: 2}
    await own_world.end(nodes[1])
    assert holder not in (await client.stat("a")).holders, "a node that cannot be asked does not count"
    assert await copies() == {"a": 2, "small": 2}, "each full node that is up has what is kept in the catalog"


async def test_every_place_of_a_chunk_in_a_file_counts(world):
    key = world.key("a")
    part = FileVersion(key, (await world.client.store(key, b"x" * CHUNK * 41)).version)
    await world.client.compose(key, [part] * (PAGE_CHUNKS_MAX // 40), content_hash="ab" * 32)
    detail = await world.client.stat(key)
    assert detail.entry.chunks == sum(detail.holders.values()) == PAGE_CHUNKS_MAX // 40 * 41 > PAGE_CHUNKS_MAX


async def test_large_files_end_a_page_with_copies_early_and_their_chunks_are_not_listed(world, monkeypatch):
    monkeypatch.setattr(key_listings, "COUNTED_CHUNKS_MAX", 1)
    monkeypatch.setattr(key_describer, "CHUNKS_LISTED_MAX", 1)
    await world.put("a", "b", data=os.urandom(2 * CHUNK))
    await world.put("c", data=os.urandom(CHUNK))
    page = await world.client.page_keys(world.key(), copies=True)
    assert [entry.key for entry in page.entries] == [page.after] == [world.key("a")]
    assert [entry.copies async for entry in world.client.keys(world.key(), copies=True)] == [1, 1, 1]
    with pytest.raises(InvalidInput, match="2 chunks"):
        await world.client.stat(world.key("a"), chunk_list=True)
    assert len((await world.client.stat(world.key("c"), chunk_list=True)).chunks) == 1


async def test_an_entry_fits_its_reserved_size_and_the_longest_list_of_chunks_a_message(world):
    await world.put("k", data=b"x" * 10 * CHUNK)
    page = await world.client.page_keys(world.key(), copies=True)
    assert len(CODECS["msgpack"].encode(page)) < key_listings.ENTRY_BYTES
    everybody = ["ab" * 32] * COPIES_MAX
    chunks = [ChunkHolders("cd" * 32, CHUNK, everybody, everybody)] * CHUNKS_LISTED_MAX
    entry = KeyEntry("k" * KEY_BYTES_MAX, 1, 1, 1, 1, 1, 1)
    assert CODECS["msgpack"].encode(KeyDetail(entry, {}, {}, chunks, [entry] * HISTORY_MAX, False))


async def test_keys_are_listed_once_in_order_on_all_pages(world, monkeypatch):
    names = ["a", "a/1", "a/2", "ab", "b", "ü"]
    await world.put(*reversed(names))
    first = await world.client.page_keys(world.key(), limit=4)
    second = await world.client.page_keys(world.key(), after=first.after, limit=4)
    assert [entry.key for entry in first.entries + second.entries] == [world.key(name) for name in names]
    assert (first.after, second.after) == (world.key("ab"), "")
    assert [await world.names("a"), await world.names("a/")] == [names[:4], names[1:3]]

    async def only_names(prefix="", after="", limit=100):
        after = after and world.key(after)
        found = await world.client.page_names(world.key(prefix), after, limit)
        return [name.removeprefix(world.key()) for name in (*found.names, found.after)]

    assert await only_names() == [*names, ""]
    assert await only_names("ü") == ["ü", ""], "in another normal form"
    assert await only_names("nothing") == [""]
    assert await only_names(limit=2) == ["a", "a/1", "a/1"]
    assert await only_names(after="a/2") == ["ab", "b", "ü", ""]
    monkeypatch.setattr(key_listings, "PAGE_CHARACTERS_MAX", len(world.key("a") + world.key("a/1")) + 1)
    assert await only_names() == ["a", "a"], "no more than fits into a message"


async def test_the_next_page_is_decrypted_in_advance_and_still_shows_later_changes(world, monkeypatch):
    monkeypatch.setattr(prepared_pages, "READ_AHEAD_LIMIT_MIN", 3)
    await world.put(*"abcde")
    head_of, decrypted = key_listings.Lookup.head_of, []

    def noting(lookup, version):
        decrypted.append(version.key[-1])
        return head_of(lookup, version)

    monkeypatch.setattr(key_listings.Lookup, "head_of", noting)
    first = await world.client.list_level(world.key(), limit=3, hashes=True)
    await advance_until(lambda: decrypted == [*"abcde"])
    await world.put("e", data=b"new")
    second = await world.client.list_level(world.key(), after=first.after, limit=3, hashes=True)
    assert [entry.hash for entry in second.entries] == [blake3(b"x").hexdigest(), blake3(b"new").hexdigest()]
    assert decrypted == [*"abcdee"]


@pytest.mark.parametrize(
    ("above", "after", "listed", "queried"),
    [(False, "c", "d", "c"), (True, "b", "cd", "b"), (False, "b", "cd", "cb")],
    ids=["a client", "the gateway", "an unexpected position"],
)
async def test_the_next_page_is_queried_once(world, monkeypatch, above, after, listed, queried):
    monkeypatch.setattr(prepared_pages, "READ_AHEAD_LIMIT_MIN", 3)
    await world.put(*"abcd")
    query = key_listings.CatalogReader.list_with_delimiter
    positions = []

    def noting(catalog, prefix, start, limit, **options):
        positions.extend(start[-1:])
        return query(catalog, prefix, start, limit, **options)

    monkeypatch.setattr(key_listings.CatalogReader, "list_with_delimiter", noting)
    await world.client.list_level(world.key(), limit=3, hashes=True, above=above)
    await advance_until(lambda: positions)
    second = await world.client.list_level(world.key(), after=world.key(after), limit=3, hashes=True, above=above)
    assert [entry.key[-1] for entry in second.entries] == [*listed]
    assert positions == [*queried]


@pytest.mark.parametrize("kept", [0, 8192])
async def test_each_listing_has_the_hashes_and_attributes_of_the_current_versions(world, monkeypatch, kept):
    monkeypatch.setattr(key_listings, "CACHED_HEADS_MAX", kept)
    sizes = {"a": 0, "b": 1, "c": 4000, "d": 2 * CHUNK}
    contents = {world.key(name): name.encode() * size for name, size in sizes.items()}
    for turn in range(3):
        changed = world.key("abc"[turn])
        contents[changed] += b"more"
        for key, content in contents.items():
            if key == changed or not turn:
                await world.client.store(key, content, attributes={"length": str(len(content))})
        wanted = [(key, blake3(one).hexdigest(), {"length": str(len(one))}) for key, one in contents.items()]
        for page in (
            await world.client.page_keys(world.key(""), hashes=True),
            await world.client.list_level(world.key(""), hashes=True),
        ):
            assert [(entry.key, entry.hash, entry.attributes) for entry in page.entries] == wanted


async def test_pages_of_long_keys_with_many_attributes_fit_their_message_and_omit_none(world, monkeypatch):
    monkeypatch.setattr(key_listings, "PAGE_BYTES_MAX", 3 * (KEY_BYTES_MAX + key_listings.ENTRY_BYTES + 1300))
    keys = [world.key(letter * (KEY_BYTES_MAX - len(world.key()))) for letter in "abcdefgh"]
    for key in keys:
        await world.client.store(key, b"", attributes={"note": "x" * 1000})
    pages = [await world.client.page_keys(world.key(), hashes=True)]
    while pages[-1].after:
        pages.append(await world.client.page_keys(world.key(), pages[-1].after, hashes=True))
    assert [len(page.entries) for page in pages] == [3, 3, 2]
    assert [entry.key for page in pages for entry in page.entries] == keys
    assert all(len(CODECS["msgpack"].encode(page)) <= 2 * key_listings.PAGE_BYTES_MAX for page in pages)
    level = await world.client.list_level(world.key(), hashes=True)
    assert ([entry.key for entry in level.entries], level.after) == (keys[:3], keys[2])


async def test_a_removal_names_the_missing_keys_and_removes_exactly_what_it_says(world):
    await world.put("a", "a/1", "a/b/2", "ab/3", "b")
    a, b, none = world.key("a"), world.key("b"), world.key("none")
    done = await world.client.remove([b, none, b])
    assert (done.removed, done.missing) == ([b], [none])
    done = await world.client.remove([f"{a}/", none], prefix=True)
    assert (done.removed, done.missing) == ([f"{a}/1", f"{a}/b/2"], [none])
    for invalid in ("../a", "/", ""):
        for prefix in (True, False):
            with pytest.raises(InvalidInput):
                await world.client.remove([a, invalid], prefix)
    assert await world.names() == ["a", "ab/3"]
    first = await world.client.page_keys(world.key(), removed=True, copies=True, limit=1)
    second = await world.client.page_keys(world.key(), first.after, removed=True)
    removed = [(entry.key, entry.removed) for entry in first.entries + second.entries]
    assert removed == [(f"{a}/1", True), (f"{a}/b/2", True), (b, True)], "they can be listed"
    assert [entry.key for entry in (await world.client.list_level(f"{a}/", removed=True)).entries] == [f"{a}/1"]


async def test_a_purge_deletes_the_history_also_of_keys_that_were_removed_before(world):
    await world.put("d/a", "d/b", "e")
    a, b, e = map(world.key, ("d/a", "d/b", "e"))
    await world.client.remove(a)
    assert (await world.client.remove(world.key("d"), prefix=True, purge=True)).removed == [a, b]
    done = await world.client.remove([e, world.key("none")], purge=True)
    assert (done.removed, done.missing) == ([e], [world.key("none")])
    for key in (a, b, e):
        with pytest.raises(KeyNotFound):
            await world.client.page_history(key)


async def test_any_version_is_copied_and_only_the_current_one_moved(world):
    a, b, c = map(world.key, "abc")
    old = await world.client.store(a, b"x" * CHUNK)
    await world.client.store(a, b"new")
    assert (await world.client.copy(a, b, old.version)).version == old.version + 2
    with pytest.raises(Refused):
        await world.client.move(a, c, old.version)
    await world.client.move(a, c)
    assert await world.names() == ["b", "c"]
    assert [await world.client.retrieve(b), await world.client.retrieve(c)] == [b"x" * CHUNK, b"new"]
    restored = await world.client.copy(a, a, old.version)
    assert await world.client.retrieve(a) == b"x" * CHUNK
    assert (await world.client.page_history(a)).entries[0].version == restored.version


async def test_invalid_requests_are_refused(world):
    await world.put("a")
    client, key = world.client, world.key("a")
    calls = [
        *(client.page_keys(limit=limit) for limit in (0, -1, LIST_PAGE_MAX + 1)),
        client.page_found(""),
        client.page_found("a", limit=0),
        client.page_history(key, limit=LIST_PAGE_MAX + 1),
        client.page_history(key, before=-1),
        client.page_newest(limit=0),
        client.page_newest(before=-1),
        client.move(key, key),
        *(client.stat(invalid) for invalid in ("", "/a", "a/../b")),
        *(world.node.full.lookup.find("", text) for text in ("ab", "zz" * 32, "ab" * 33, "é")),
        *(client.set_copies(path, copies) for path, copies in (("a", COPIES_MAX + 1), ("a", -1), ("", 2), ("a//b", 2))),
        *(client.change_setting(name, value) for name, value in (("removed_ms", 0), ("copies", 99), ("colour", 1))),
        client.free(["everything"]),
    ]
    errors = [type(error) for error in await asyncio.gather(*calls, return_exceptions=True)]
    assert errors == [InvalidInput] * len(calls)
    assert await world.names() == ["a"]


async def test_without_a_leader_answers_are_marked_as_stale(world, tmp_path):
    await world.put("a")
    key = world.key("a")

    async def stale():
        pages = [
            await world.client.page_keys(key),
            await world.client.page_names(key),
            await world.client.page_found(key),
            await world.client.page_history(key),
            await world.client.stat(key),
            await world.client.retrieve_path(key, tmp_path / "a", if_exists=IfExists.NUMBER),
            await world.client.settings(),
        ]
        return [page.stale for page in pages]

    assert await stale() == [False] * 7
    with world.without_leader():
        assert await stale() == [True] * 7


async def test_a_patient_listing_waits_for_a_majority_to_return(world):
    with world.without_leader() as asked:
        asked.side_effect = lambda patient=False: patient
        for patient in (False, True):
            assert (await world.client.page_keys(world.key(), patient=patient)).stale is not patient


async def test_without_a_leader_nothing_is_copied_and_no_folder_removed(world):
    """It could copy an outdated version or miss new keys, and report success."""
    a, c = world.key("a/b"), world.key("c")
    first = await world.client.store(a, b"old")
    with world.without_leader() as asked:
        with pytest.raises(NoMajority):
            await world.client.copy(a, c)
        asked.assert_awaited_once_with(patient=True)
        with pytest.raises(NoMajority):
            await world.client.remove(world.key("a"), prefix=True)
        assert await world.names() == ["a/b"]
        await world.client.copy(a, c, first.version)
        assert (await world.client.remove(a)).removed == [a]


@pytest.mark.parametrize(("stored", "typed"), [(COMPOSED, DECOMPOSED), (DECOMPOSED, COMPOSED)])
async def test_a_key_in_another_normal_form_is_found_by_every_command(world, stored, typed):
    client, copy, moved = world.client, world.key("copy"), world.key("moved")
    await world.put(stored, f"{stored}/1", f"{stored}/2", data=b"tea")
    stored, typed = world.key(stored), world.key(typed)
    assert (await client.stat(typed)).entry.key == stored
    assert [entry.key for entry in (await client.page_history(typed)).entries] == [stored]
    assert [entry.key for entry in (await client.page_keys(f"{typed}/", limit=1)).entries] == [f"{stored}/1"]
    after = await client.page_keys(f"{typed}/", after=f"{stored}/1")
    assert [entry.key for entry in after.entries] == [f"{stored}/2"]
    await client.copy(typed, copy)
    assert await client.retrieve(copy) == b"tea"
    with pytest.raises(InvalidInput):
        await client.move(typed, stored)
    assert (await client.remove(typed, prefix=True)).removed == [f"{stored}/1", f"{stored}/2"]
    await client.move(typed, moved)
    assert await world.names() == ["copy", "moved"]
    await client.store(stored, b"again")
    assert (await client.remove([typed])).removed == [stored]
    assert (await client.remove([typed, moved], purge=True)).removed == [stored, moved]
    with pytest.raises(KeyNotFound):
        await client.page_history(typed)


async def test_if_both_normal_forms_exist_each_is_taken_literally_even_when_a_removal_is_retried(world, monkeypatch):
    """A Mac replaces a file by one whose name it spells in another way, and gets no answer to the removal."""
    both = [DECOMPOSED, f"{DECOMPOSED}/1"]
    await world.put(COMPOSED, f"{COMPOSED}/1", *both)
    one, other = world.key(COMPOSED), world.key(DECOMPOSED)

    async def removed(key, **how):
        return (await world.client.remove([key], **how)).removed

    assert [(await world.client.stat(key)).entry.key for key in (one, other)] == [one, other]
    assert await world.names(COMPOSED) == [COMPOSED, f"{COMPOSED}/1"]
    assert (await world.client.page_keys(one, after=f"{one}/1")).entries == []
    assert [await removed(one), await removed(one)] == [[one], []]
    assert [await removed(one, prefix=True), await removed(one, prefix=True)] == [[f"{one}/1"], []]
    with pytest.raises(KeyNotFound):
        await world.client.move(one, world.key("moved"))
    assert await world.names() == both
    monkeypatch.setattr(key_operations, "RETRY_WINDOW_S", -1)  # later, it is no repetition
    assert [await removed(one), await removed(one, prefix=True)] == [[other], [f"{other}/1"]]
    for key in (one, other):  # what is purged cannot be restored: each means itself
        assert await removed(key, prefix=True, purge=True) == [f"{key}/1"]


async def test_concurrent_small_calls_are_batched(own_world):
    """And each caller gets its own answer, or its own error."""
    client, numbers = own_world.client, range(1, 41)
    await client.gather()
    stores = [client.store(f"k{number}", b"x" * number, attributes={"n": str(number)}) for number in numbers]
    *stored, refused = await asyncio.gather(*stores, client.store("k", b"", expects=9), return_exceptions=True)
    assert [one.key for one in stored] == [f"k{number}" for number in numbers]
    assert isinstance(refused, VersionChanged)
    finds = [client.find(f"k{number}") for number in numbers]
    *found, missing = await asyncio.gather(*finds, client.find("none"), return_exceptions=True)
    wanted = [({"n": str(number)}, b"x" * number) for number in numbers]
    assert [(entry.attributes, content) for entry, content in found] == wanted
    assert isinstance(missing, KeyNotFound) and "none" in str(missing)
    gone, absent = await asyncio.gather(client.remove("k7"), client.remove("none"))
    assert (gone.removed, absent.missing) == (["k7"], ["none"])
    assert len(own_world.requests) <= 6
    with pytest.raises(InvalidInput):
        await client.find("a//b")
    with pytest.raises(KeyNotFound):
        await client.find("k7")


@pytest.mark.slow
@pytest.mark.parametrize("gathers", [False, True])
async def test_the_content_of_a_short_file_comes_with_its_entry(own_world, gathers):
    """Unless one request has so many files that their contents do not fit in one message."""
    client = own_world.client
    if gathers:
        await client.gather()
    for size in (0, 1, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, FIND_CONTENT_BYTES_MAX, FIND_CONTENT_BYTES_MAX + 1):
        data = os.urandom(size)
        await client.store(f"{size}", data)
        entry, content = await client.find(f"{size}", small=True)
        assert (entry.size, content) == (size, data if size <= FIND_CONTENT_BYTES_MAX else b"")
        assert (await client.find(f"{size}"))[1] == (data if size <= INLINE_BYTES_MAX else b"")
    many = {
        f"many/{number}": os.urandom(FIND_CONTENT_BYTES_MAX)
        for number in range(MESSAGE_BYTES_MAX // 2 // FIND_CONTENT_BYTES_MAX + 4)
    }
    await asyncio.gather(*(client.store(key, data) for key, data in many.items()))
    found = await asyncio.gather(*(client.find(key, small=True) for key in many))
    assert all(content in (b"", many[entry.key]) for entry, content in found)
    assert sum(content != b"" for _, content in found) >= MESSAGE_BYTES_MAX // 2 // FIND_CONTENT_BYTES_MAX


async def test_keys_are_found_although_a_content_is_slow_to_arrive(world, monkeypatch):
    """Because its holder is slow, or since others retrieve large files."""
    key, window = world.key("a"), world.node.full.reader.memory.held
    await world.client.store(key, b"x" * 5000)
    window.overdraw(1 << 40)
    assert (await world.client.find(key, small=True))[1] == b"x" * 5000
    window.release(1 << 40)

    @asynccontextmanager
    async def hang(*_):
        await asyncio.Event().wait()
        yield

    monkeypatch.setattr(files_api, "read_opened_batch", hang)
    entry, content = await world.client.find(key, small=True)
    assert (entry.size, content) == (5000, b"")


async def test_the_only_voter_confirms_a_read_although_its_process_was_held_up(world):
    asyncio.get_running_loop().call_soon(time.sleep, 2 * CHECK_S)  # as a long garbage collection does
    assert await world.node.full.consensus.catch_up()


@pytest.mark.slow
@pytest.mark.parametrize("has_long_keys", [False, True])
async def test_the_pages_of_a_planned_removal_have_each_key_once(own_world, has_long_keys):
    client = own_world.client
    count = key_listings.PAGE_BYTES_MAX // 4 // KEY_BYTES_MAX + 1 if has_long_keys else LIST_PAGE_MAX + 1
    keys = [f"a/{number:05}".ljust(KEY_BYTES_MAX if has_long_keys else 0, "x") for number in range(count)]
    for start in range(0, count, 100):
        await client.store_files([SmallFile(key, new_upload_id(), 0, 0o644, b"") for key in keys[start : start + 100]])
    await client.store("a/renamed", b"")
    await client.move("a/renamed", "b")

    pages = [await client.page_removal("a", prefix=True, purge=True)]
    while pages[-1].after:
        pages.append(await client.page_removal("a", prefix=True, purge=True, after=pages[-1].after))
    first, *later = pages
    assert [entry.key for page in pages for entry in page.entries] == keys
    assert first.kept == {"b": "a/renamed"}
    assert later and not any(page.kept or page.missing for page in later)


async def test_a_page_of_changes_ends_when_its_message_is_full(world, monkeypatch):
    monkeypatch.setattr(key_listings, "PAGE_BYTES_MAX", 1)
    keys = [world.key("a"), world.key("b")]
    for key in keys:
        await world.client.store(key, b"x")
    long_ago = datetime(2001, 1, 1, tzinfo=UTC)
    first = await world.client.page_changes(world.key(), long_ago)
    last = await world.client.page_changes(world.key(), long_ago, after=first.after)
    assert [[change.now.key for change in page.changes] for page in (first, last)] == [keys[:1], keys[1:]]
    assert last.after == ""


async def test_of_more_folders_than_a_reply_may_have_the_largest_are_measured(world, monkeypatch):
    monkeypatch.setattr(key_listings, "FOLDERS_MAX", 2)
    top = world.key("top/")
    for size in (1, 3, 2):
        await world.client.store(f"{top}{size}/file", bytes(range(50 * size)))
    assert (await world.client.physical_sizes(top)).keys() == {top, f"{top}3/"}


async def test_no_log_entry_of_a_purge_deletes_more_than_a_limited_number_of_versions(world, monkeypatch):
    monkeypatch.setattr(deletion_costs, "ENTRY_COST_MAX", 6)
    await world.put(*["draft"] * 9)
    await world.client.move(world.key("draft"), world.key("long"))
    await world.put(*["long", "a", "b", "c"] * 3)
    full, deleted = world.node.full, []
    propose_all = full.writer.consensus.propose_all

    async def counted(commands):
        before = full.catalog.counts().versions
        outcomes = await propose_all(commands)
        deleted.append(before - full.catalog.counts().versions)
        return outcomes

    monkeypatch.setattr(full.writer.consensus, "propose_all", counted)
    purged = await world.client.remove(world.folder, prefix=True, purge=True)
    assert (len(purged.removed), purged.earlier_keys) == (4, [world.key("draft")])
    assert (max(deleted), sum(deleted)) == (6, 23)
