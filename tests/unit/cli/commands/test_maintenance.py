"""`lost`, `verify`, `workers` and `free` beyond the transcripts."""

import json
import unicodedata

import pytest
from msgspec.structs import replace

from dfs_core.cli.commands import maintenance
from dfs_core.cli.commands.maintenance import format_repair
from dfs_core.client import FileMended, HealthItem, KeyVerified, Repair
from dfs_core.encoding.admin_messages import GiveUpVersions, ItemsListed, ListItems, MendFile, SetWorker, VerifyKey
from dfs_core.encoding.control_messages import ChunkHolders, StatKey
from dfs_core.encoding.space_messages import Freeable, FreeableFolder, FreeableFound, MeasureSpace
from dfs_core.model.ids import Address
from dfs_core.replication.workers import audit
from tests.support.virtual_time import advance_until
from tests.unit.cli.states import losses


def test_without_progress_there_is_no_estimate():
    assert format_repair(Repair(2, 1, 10)) == "1 of 2 copies made, 10 B left, 0 B/s"


@pytest.mark.parametrize(
    ("damaged", "missing", "unreachable", "lost", "code"),
    [(0, 0, 0, 0, 0), (1, 0, 0, 0, 1), (0, 2, 0, 0, 1), (0, 0, 4, 0, 1), (3, 0, 0, 1, 4)],
)
async def test_verify_sets_the_exit_code(at, world, damaged, missing, unreachable, lost, code):
    world.answers[VerifyKey] = KeyVerified("tea", 1, 4, 12, damaged, missing, unreachable, lost)
    assert (await at("verify", "tea")).code == code


async def test_lost_finds_what_is_below_a_folder_and_refuses_unknown_keys(at, world):
    """Otherwise a typing error would look like good news."""
    lost: ItemsListed = (await losses(world))[ListItems]
    book = HealthItem(unicodedata.normalize("NFD", "Bücher/x"), 7, 9, 1, 1, 0, 1)
    world.answers[ListItems] = ItemsListed([book, *lost.items], "", 0, 3)
    for key in ("b", "c/whole"):
        await world.client.store(key, b"whole")
    for known in ("b", "c", "c/"):
        assert (await at("lost", known))[:2] == (0, "no chunk is known to be lost\n")
    composed = unicodedata.normalize("NFC", "Bücher/x")
    for typed, lines in (("photos/", 2), ("photos/a.jpg", 2), ("Bücher", 1), (composed, 1)):
        ended = await at("lost", typed, "--json")
        assert (ended.code, ended.out.count("\n")) == (1, lines), typed
    for wrong in (["photos/a.jp"], ["photos", "B"]):
        ended = await at("lost", *wrong, "--give-up", "--yes")
        assert (ended.code, ended.out) == (3, "")
    assert world.asked(GiveUpVersions) == []


@pytest.mark.slow
async def test_a_list_of_files_that_the_leader_has_cut_short_says_so(own_at, own_world, monkeypatch):
    monkeypatch.setattr(audit, "ITEMS_MAX", 2)
    monkeypatch.setattr(maintenance, "AUDITED_CHUNKS_MAX", 2)
    own_world.resume("audit")
    for key in "abc":
        await own_world.client.store(key, key.encode() * 5000)
        (chunk,) = (await own_world.client.stat(key, chunk_list=True)).chunks
        await own_world.node.chunk_service.store.delete(Address.parse(chunk.address))
    await advance_until(own_world.client.health, lambda it: it.report.lost_chunks == 3)
    for words in (["lost"], ["health", "--items"]):
        ended = await own_at(*words, "--json")
        assert (ended.code, "more files may be affected. 3 chunks" in ended.err) == (1, True)
    assert [(await own_at("lost", key)).code for key in "abc"] == [1, 1, 1]


@pytest.mark.parametrize(("missing", "code"), [(0, 0), (2, 1)])
async def test_lost_from_sends_the_original_for_the_named_version(at, world, tmp_path, missing, code):
    (tmp_path / "tea").write_bytes(b"tea")
    stored = await world.client.store(world.key("tea"), b"other tea")
    world.answers[StatKey] = await world.client.stat(stored.key)
    world.answers[MendFile] = FileMended("tea", 4, 3, 1, missing)
    ended = await at("lost", "tea", "--from", str(tmp_path / "tea"), "--version", "4")
    assert (ended.code, world.asked(MendFile)) == (code, [MendFile("tea", 4)])
    assert "1 chunk restored" in ended.out
    assert ("2 chunks still missing" in ended.err) == bool(missing)


async def test_one_worker_or_all_can_be_paused_and_slowed(own_at, own_world):
    async def told(*words: str) -> list[dict[str, object]]:
        return [json.loads(line) for line in (await own_at("workers", *words, "--json")).out.splitlines()]

    own_world.resume()
    (slowed,) = await told("pace", "resync", "2.5")
    assert (slowed["name"], slowed["pace"], slowed["paused"]) == ("resync", 2.5, False)
    assert own_world.asked(SetWorker) == [SetWorker("resync", "pace", 2.5)]
    assert {one["paused"] for one in await told("pause", "all")} == {True}
    await told("resume", "scrub")
    assert [one["name"] for one in await told() if not one["paused"]] == ["scrub"]


@pytest.mark.parametrize(("older", "named"), [(0, ""), (2, " (2, 1)"), (6, " (6, 5, 4, 3, 2, …)")])
async def test_lost_from_names_the_older_versions_if_the_base_of_a_delta_is_lost(at, world, tmp_path, older, named):
    (tmp_path / "tea").write_bytes(b"tea")
    detail = await world.client.stat((await world.client.store("tea", b"tea")).key)
    history = [replace(detail.entry, version=version) for version in (9, 8, *range(older, 0, -1))]
    lost_base = ChunkHolders("00", 0, [], [])
    world.answers[StatKey] = replace(detail, entry=history[1], history=history, chunks=[lost_base])
    world.answers[MendFile] = FileMended("tea", 8, 1, 0, 1)
    ended = await at("lost", "tea", "--from", str(tmp_path / "tea"), "--version", "8")
    assert ended.code == 1 and "the file was stored" not in ended.err
    assert f"version 8 needs a lost chunk of an older version{named}. Pass the copies that you have of" in ended.err


async def test_a_version_that_was_repaired_meanwhile_is_not_given_up(at, world):
    stored = await world.client.store("tea", b"tea" * 5000)
    world.answers[ListItems] = ItemsListed([HealthItem("tea", stored.version, 9, 1, 1, 0, 1)], "", 0, 1)
    ended = await at("lost", "--give-up", "--yes")
    assert (ended.code, world.asked(GiveUpVersions)) == (0, [])
    assert f"tea: version {stored.version} has been repaired and was not deleted" in ended.err


async def test_free_advises_the_folder_that_holds_the_most(at, world):
    folders = [FreeableFolder("big", {"removed": 1024, "versions": 4096}), FreeableFolder("small", {"removed": 1024})]
    kinds = [Freeable("removed", 2, 2048), Freeable("versions", 1, 4096)]
    world.answers[MeasureSpace] = FreeableFound(kinds, [], folders=folders)
    shown = (await at("free")).out
    assert [line.split() for line in shown.splitlines() if line.startswith(("big", "small"))] == [
        ["big", "1.00", "KiB", "4.00", "KiB"],
        ["small", "1.00", "KiB", "-"],
    ]
    assert "spare the others, run: dfs-core free versions --folder big" in shown
