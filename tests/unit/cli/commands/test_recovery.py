"""`recovery` and `rotate`: the recovery sheet as text, file and QR code, drills, and forced quorums."""

import io
import json
import sys
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest
import zxingcpp
from PIL import Image, ImageChops

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.admin_messages import GetSecretEpochs, SecretEpochEntry, SecretEpochsListed
from dfs_core.local.qr_pictures import is_image, qr_image, qr_lines
from dfs_core.local.recovery_sheet_builder import BYTES_MAX, QUIET_ZONE, qr_matrix
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.quorum_recovery import force_quorum
from dfs_core.server.quorum_recovery.force_quorum import ForcePlan, ForceResult
from dfs_core.server.quorum_recovery.quorum_survey import UnreadableFile
from dfs_core.server.recovery.restore import DrillResult, LostVersion, RestoreResult, SnapshotSummary
from tests.support.virtual_time import advance_until


def typed(monkeypatch: pytest.MonkeyPatch, text: str, *, terminal: bool = False) -> None:
    stream = io.TextIOWrapper(io.BytesIO(text.encode()))
    stream.isatty = lambda: terminal
    monkeypatch.setattr(sys, "stdin", stream)


async def is_confirmed(world):
    return (await world.client.status()).recovery_confirmed


async def test_a_sheet_is_confirmed_when_the_user_says_so(own_at, own_world, monkeypatch):
    assert "dfs recovery sheet" in (await own_at("recovery", "show")).out
    assert not await is_confirmed(own_world), "a pipe has not kept it"
    for answer, confirms in (("", False), ("no\n", False), ("yes\n", True)):
        typed(monkeypatch, answer, terminal=True)
        ended = await own_at("recovery", "show", terminal=True)
        assert "▀" in ended.out and "safe place" in ended.err, "with a QR code"
        assert await is_confirmed(own_world) == confirms


async def test_the_sheet_names_the_vaults_also_without_a_leader(own_world):
    world = own_world
    vault = await world.join("vault", name="shed")
    others = [await world.join("full") for _ in range(2)]
    await advance_until(lambda: len(world.node.voters) == 3)
    (address,) = next(peer.addresses for peer in await world.client.peers() if peer.name == "shed")
    for node in (vault, *others):
        await world.stop(node)
    await advance_until(world.client.peers, lambda peers: not any(peer.leader for peer in peers), pause_s=1)
    code, shown = await world.run("recovery", "show")
    assert code == 0 and f"when it was printed: shed at {address}." in " ".join(shown.split())
    assert (await world.run("recovery", "export", str(world.place / "sheet.svg")))[0] == 0
    assert address in "".join(ElementTree.parse(world.place / "sheet.svg").getroot().itertext())


async def test_a_typed_sheet_is_checked(own_at, own_world, tmp_path, monkeypatch):
    assert (await own_at("recovery", "show", "--confirm")).code == 0
    assert await is_confirmed(own_world)
    shown = (await own_at("recovery", "show")).out
    typed(monkeypatch, shown)
    for words in ((), sheet := shown.split()):
        assert (await own_at("recovery", "check", *words)).code == 0
    ended = await own_at("recovery", "check", *sheet[:-3], "aaaaa", *sheet[-2:])
    assert (ended.code, "typing mistake" in ended.err, sheet[-4] in ended.err) == (2, True, False)
    other = init(tmp_path / "other", capacity=2**30)
    for command in ("check", "drill"):
        ended = await own_at("recovery", command, *other.recovery_sheet.split())
        assert (ended.code, f"this sheet belongs to cluster {other.cluster_id}" in ended.err) == (2, True)


async def test_a_node_that_does_not_hold_the_newest_secret_prints_no_sheet(own_at, own_world):
    listed = await own_world.client.secret_epochs()
    newer = SecretEpochEntry(2, "ab" * 32, confirmed=False, held=False)
    own_world.answers[GetSecretEpochs] = SecretEpochsListed([*listed.epochs, newer], False)
    ended = await own_at("recovery", "show")
    assert (ended.code, ended.out, "lacks version 2" in ended.err) == (2, "", True)


def test_restore_repairs_the_secrets_of_an_existing_node(run, tmp_path):
    founded = init(tmp_path / "data", capacity=2**30)
    secret = tmp_path / "data" / "secrets" / "cluster"
    there = run("recovery", "restore", *founded.recovery_sheet.split(), "--data-dir", str(tmp_path / "data"))
    assert f"nothing was restored: {tmp_path / 'data'} already contains a node with intact secrets" in there.out
    assert f"'dfs-core node --data-dir {tmp_path / 'data'}'" in there.out
    secret.unlink()
    back = run("recovery", "restore", *founded.recovery_sheet.split(), "--data-dir", str(tmp_path / "data"))
    assert (back.code, "secrets are restored" in back.out, secret.exists()) == (0, True, True)


WHOLE = SnapshotSummary(4, 90, 1, 12, 1_700_000_000_000, (), ("ab" * 32,), (), 1_700_000_060_000)
LOSSES = (LostVersion("a", 7, True), LostVersion("b", 3, False))


@pytest.mark.parametrize(
    ("found", "code", "last", "named"),
    [
        (
            DrillResult(WHOLE, 12, 5_000, ()),
            0,
            "OK: 1 vault and this sheet can restore 12 files from the snapshot of 2023",
            "",
        ),
        (
            DrillResult(replace(WHOLE, passed_over=("snapshot 5: damaged",)), 12, 5_000, ()),
            0,
            "OK: 1 vault and this sheet can restore 12 files from the snapshot of 2023-11-14 at 22:14:20 UTC, but the"
            " newest snapshot is NOT USABLE",
            "",
        ),
        (DrillResult(WHOLE, 12, 5_000, (("b", "damaged"),)), 4, "NOT OK: 1 of 12 files", "b"),
        (DrillResult(replace(WHOLE, lost_files=LOSSES), 0, 0, ()), 4, "NOT OK: 2 of 12 files", "ab"),
    ],
)
def test_a_drill_ends_with_one_clear_line_and_its_exit_code(run, monkeypatch, found, code, last, named):
    asked = []

    def rehearse(sheet, addresses, **how):
        asked.append((sheet, addresses, how["sample"]))
        return found

    monkeypatch.setattr("dfs_core.server.recovery.restore.drill", rehearse)
    words = ("recovery", "drill", *SHEET.text().split(), "--from", "nas:1")
    ended = run(*words, "--all")
    assert (ended.code, asked) == (code, [(SHEET, ("nas:1",), None)])
    assert ended.out.splitlines()[-1].startswith(last)
    assert all(f": {key}" in ended.out for key in named)
    told = json.loads(run(*words, "--json").out)
    assert (told["ok"], {each["key"] for each in (*told["lost"], *told["damaged"])}) == (code == 0, set(named))


def test_a_restored_cluster_is_started_in_the_folder_that_was_given(run, tmp_path, monkeypatch):
    made = RestoreResult("ab" * 32, "cd" * 16, str(tmp_path), WHOLE)
    monkeypatch.setattr("dfs_core.server.recovery.restore.restore", lambda *_, **__: made)
    ended = run("recovery", "restore", *SHEET.text().split(), "--data-dir", str(tmp_path))
    assert (ended.code, f"'dfs-core node --data-dir {tmp_path}'" in ended.err) == (0, True)


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_restore_says_whether_a_vault_connects_or_must_rejoin(run, tmp_path, monkeypatch, is_listed):
    found = WHOLE if is_listed else replace(WHOLE, unlisted=WHOLE.vaults)
    made = RestoreResult("ab" * 32, "cd" * 16, str(tmp_path), found)
    monkeypatch.setattr("dfs_core.server.recovery.restore.restore", lambda *_, **__: made)
    said = run("recovery", "restore", *SHEET.text().split(), "--data-dir", str(tmp_path)).err
    assert ("connect automatically" in said, "recovery rejoin" in said) == (is_listed, not is_listed)


LOST, SURVIVOR = (NodeId(letter * 32) for letter in (b"l", b"f"))
UNREADABLE = UnreadableFile("film", 7, True, (LOST,))
PLAN = ForcePlan(NodeId(b"m" * 32), 1, 1234, 5, lost=(LOST,), survivors=(SURVIVOR,), unreadable=(UNREADABLE,))


@pytest.mark.parametrize(
    ("typed", "options", "agreed"), [("yes\n", [], True), ("", [], False), ("", ["--yes", "--json"], True)]
)
def test_force_quorum_explains_its_effect_and_asks(run, tmp_path, monkeypatch, typed, options, agreed):
    asked = []

    def force(folder, destroyed, *, agree, last_voter, progress):
        asked.append((folder, destroyed, agree(PLAN)))
        return ForceResult(PLAN)

    monkeypatch.setattr(force_quorum, "force_quorum", force)
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    named = ("--destroyed", "6c6c", "--destroyed", "66")
    done = run("recovery", "force-quorum", "--data-dir", str(tmp_path), *named, *options)
    assert asked == [(tmp_path, ("6c6c", "66"), agreed)]
    assert "up to log index 1,234, as generation 1" in done.err
    assert str(LOST)[:12] in done.err and "dfs-core recovery lift" in done.err
    assert f"'dfs-core node --data-dir {tmp_path}'" in done.err
    assert f"rejoin by themselves: {SURVIVOR.short}" in done.err
    assert "repeat any recent 'access revoke', 'remove' or 'rotate'" in done.err
    assert f"no reachable copy: film (was on {LOST.short})" in done.err
    if options:
        told = json.loads(done.out)
        assert (told["generation"], told["ended_earlier"], told["survivors"]) == (1, False, [str(SURVIVOR)])
        assert told["unreadable"] == [{"key": "film", "version": 7, "current": True, "nodes": [str(LOST)]}]


def test_force_quorum_reports_that_it_completes_an_earlier_call(run, tmp_path, monkeypatch):
    monkeypatch.setattr(force_quorum, "force_quorum", lambda folder, destroyed, **_: ForceResult(None))
    assert "that was interrupted" in run("recovery", "force-quorum", "--data-dir", str(tmp_path)).out


SHEET = RecoverySheet(ClusterId(bytes(range(16))), ClusterSecrets({1: b"\x11" * 32, 2: b"\x22" * 32}, 2))
SCALE = 3


def read(rows: list[list[bool]]) -> str:
    """The text that a camera would read from these modules."""
    pixels = b"".join(bytes(0 if dark else 255 for dark in row for _ in range(SCALE)) * SCALE for row in rows)
    image = memoryview(pixels).cast("B", shape=[len(rows) * SCALE, len(rows[0]) * SCALE])
    (found,) = zxingcpp.read_barcodes(image)
    return str(found.text)


def test_the_qr_code_on_a_terminal_contains_the_sheet():
    rows: list[list[bool]] = []
    for line in qr_lines(SHEET.qr_text()):
        cells = line.removeprefix("\x1b[30;107m").removesuffix("\x1b[0m")
        assert set(cells) <= set(" ▀▄█")
        rows += [[cell in "▀█" for cell in cells], [cell in "▄█" for cell in cells]]
    assert RecoverySheet.parse(read(rows)) == SHEET


def test_the_png_has_each_letter_in_a_cell_of_fixed_width():
    def columns_of_ink(line: str) -> tuple[int, int]:
        blank = Image.open(io.BytesIO(qr_image("DFSR1-A", "png", [" " * len(line)])))
        written = Image.open(io.BytesIO(qr_image("DFSR1-A", "png", [line])))
        assert written.size == blank.size
        left, _, right, _ = ImageChops.difference(blank, written).getbbox()
        return left, right

    ends = {columns_of_ink(f"{group} x")[1] for group in ("wwwww", "vvvvv", "iilll", "mm222")}
    assert len(ends) == 1
    (left, end_of_w), (_, end_of_vv) = columns_of_ink("w"), columns_of_ink("vv")
    assert end_of_vv - left > 1.7 * (end_of_w - left)


@pytest.mark.slow
def test_a_sheet_with_five_secrets_and_three_vaults_fits_one_page_and_its_png_can_be_scanned():
    secrets = ClusterSecrets({epoch: bytes([epoch]) * 32 for epoch in range(1, 6)}, 5)
    vaults = [(f"vault-{number}", ["shed.example:7420", "192.168.178.20:7420"]) for number in range(3)]
    sheet = RecoverySheet(SHEET.cluster, secrets, vaults)
    lines = sheet.text().splitlines()
    assert len(lines) <= 60 and max(map(len, lines)) <= 80
    picture = Image.open(io.BytesIO(qr_image(sheet.qr_text(), "png", lines)))
    assert picture.height / picture.width <= 11 / 8.5
    (scanned,) = zxingcpp.read_barcodes(picture)
    assert RecoverySheet.parse(scanned.text) == sheet


def test_the_qr_code_has_a_quiet_zone_and_a_maximum_length_and_can_be_an_image():
    rows = qr_matrix("A" * BYTES_MAX)
    edges = [*rows[:QUIET_ZONE], *rows[-QUIET_ZONE:], *(row[:QUIET_ZONE] + row[-QUIET_ZONE:] for row in rows)]
    assert not any(module for edge in edges for module in edge)
    with pytest.raises(ValueError, match=str(BYTES_MAX)):
        qr_matrix("A" * (BYTES_MAX + 1))
    assert qr_image("DFSR1-A", "svg").startswith(b"<?xml")
    assert qr_image("DFSR1-A", "png").startswith(b"\x89PNG")
    assert [is_image(Path(name)) for name in ("a.svg", "a.PNG", "a.txt", "svg")] == [True, True, False, False]
