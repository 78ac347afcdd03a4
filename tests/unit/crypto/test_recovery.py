import base64
import json
from dataclasses import replace

import msgspec
import pytest
from blake3 import blake3
from hypothesis import example, given
from hypothesis import strategies as st

from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import (
    POINTER_BYTES_MAX,
    PREFIX,
    RecoverySheet,
    SnapshotPointer,
    number_of_root,
    open_root,
    recovery_authority,
    seal_root,
)
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.errors import InvalidInput, SealBroken
from dfs_core.local.qr_pictures import qr_image
from dfs_core.model.ids import Address, ClusterId
from dfs_core.reader import read_dfs
from dfs_core.replication.snapshot_content import RootChunk
from tests.support.odd_vaults import ODD_VAULTS

CLUSTER = ClusterId(bytes(range(16)))
SECRETS = ClusterSecrets({1: b"\x11" * 32, 2: b"\x22" * 32}, 2)
SHEET = RecoverySheet(CLUSTER, SECRETS)


def test_a_sheet_restores_the_cluster_id_and_the_secrets_of_all_epochs():
    restored = RecoverySheet.parse(SHEET.code())
    assert restored.cluster == CLUSTER
    assert (restored.secrets.epochs, restored.secrets.current) == (SECRETS.epochs, 2)


def test_the_sheet_is_printed_in_groups_of_five_on_short_lines():
    prefix, *lines = SHEET.text().splitlines()[len(SHEET.heading()) :]
    assert str(CLUSTER) in SHEET.text().splitlines()[0]
    assert prefix.strip() == PREFIX
    groups = [group for line in lines for group in line.split()]
    assert "".join(groups) == SHEET.code()[len(PREFIX) :]
    assert all(len(group) == 5 for group in groups[:-1])
    assert max(map(len, SHEET.text().splitlines())) <= 80


PRINTED = f"{SHEET.text()}\n\nPrint this sheet or write it down\nand keep it\n"  # words that could be a code's letters


@pytest.mark.parametrize(
    "saved",
    [
        PRINTED.encode(),
        PRINTED.replace("\n", "\r\n").encode("utf-8-sig"),
        f"Für Anna\n{PRINTED}".replace("  ", "\xa0").encode("cp1252"),
        PRINTED.encode("utf-16"),
        PRINTED.encode("utf-16-be"),
        "\n".join(f"> > {line}" for line in f"On Monday you wrote:\n{PRINTED}".splitlines()).encode(),
        "\n".join(PRINTED[at : at + 17] for at in range(0, len(PRINTED), 17)).encode(),
        "=\n".join(SHEET.code()[at : at + 70] for at in range(0, 400, 70)).encode(),
        json.dumps({"recovery_sheet": SHEET.text(), "data_dir": "x"}).encode(),
        f"{RecoverySheet(CLUSTER, ClusterSecrets({1: SECRETS.epochs[1]}, 1)).text()}\n{PRINTED}".encode(),
        qr_image(SHEET.qr_text(), "svg", SHEET.text().splitlines()),
        qr_image(SHEET.qr_text(), "png", SHEET.text().splitlines()),
    ],
    ids=["text", "BOM, CRLF", "1252", "UTF-16", "16 BE", "mail", "wrapped", "soft breaks", "JSON", "two", "SVG", "PNG"],
)
def test_a_sheet_is_read_from_text_and_picture_files(saved):
    assert RecoverySheet.read(saved) == SHEET


def test_no_vault_can_disturb_the_code_with_its_name_or_address():
    text = RecoverySheet(CLUSTER, SECRETS, ODD_VAULTS).text()
    assert "dfs-remote at shed.example:7420, [fe80::1%eth0]:7420;" in " ".join(text.split())
    assert all(line and line.isprintable() for line in text.split("\n"))
    assert RecoverySheet.parse(text) == SHEET
    assert {found.cluster for found in read_dfs.sheets_in(text)} == {CLUSTER.digest}
    with pytest.raises(InvalidInput, match="of line 6 has 4 letters"):
        RecoverySheet.parse(text.replace(line := text.splitlines()[-1], line.strip()[1:]))


def test_a_sheet_without_the_explanation_stays_valid():
    lines = SHEET.text().splitlines()
    assert RecoverySheet.parse("\n".join([lines[0], *lines[len(SHEET.heading()) :]])) == SHEET


def test_a_picture_without_text_is_refused_with_the_advice_to_scan_it():
    for picture in (b"\x89PNG\r\n\x1a\n\0\0", b'<?xml version="1.0"?>\n<svg><path/></svg>'):
        with pytest.raises(InvalidInput, match="scan it"):
            RecoverySheet.read(picture)


def test_sheets_of_two_clusters_are_not_mixed_up():
    other = RecoverySheet(ClusterId(b"o" * 16), SECRETS)
    with pytest.raises(InvalidInput, match="several clusters"):
        RecoverySheet.parse(SHEET.text() + "\n" + other.text())


@pytest.mark.slow
def test_any_single_wrong_letter_is_detected():
    code = SHEET.code()
    for at in (*range(len(PREFIX), len(code), 7), *range(len(code) - 7, len(code))):  # each takes long
        wrong = "a" if code[at] != "a" else "b"
        try:
            read = RecoverySheet.parse(code[:at] + wrong + code[at + 1 :])
        except InvalidInput:
            continue
        assert read == SHEET, f"letter {at} changed the secret undetected"


@example("a" * 8)
@example("é" * 16)
@given(st.text(max_size=60))
def test_text_that_is_not_a_recovery_code_is_refused(text):
    for wrong in (text, PREFIX + text, "dfs1-" + text):
        with pytest.raises(InvalidInput):
            RecoverySheet.parse(wrong)


def test_a_truncated_or_extended_code_is_refused():
    code = SHEET.code()
    for damaged in (code[:-1], code[: len(code) // 2], code + "a", code + code[len(PREFIX) :]):
        with pytest.raises(InvalidInput, match=r"typing mistake|no code has"):
            RecoverySheet.parse(damaged)


def test_a_code_of_a_newer_version_asks_for_an_upgrade():
    body = b"\x02" + CLUSTER.digest + SECRETS.encode()
    data = body + blake3(body).digest(length=4)
    code = PREFIX + base64.b32encode(data).decode().rstrip("=").lower()
    with pytest.raises(InvalidInput, match="upgrade"):
        RecoverySheet.parse(code)


def test_no_repr_and_no_error_shows_the_secret():
    code = SHEET.code()
    shown = repr(SHEET) + str(SHEET)
    assert code not in shown
    assert SECRETS.epochs[1].hex() not in shown
    assert repr(SECRETS.epochs[1]) not in shown
    with pytest.raises(InvalidInput) as caught:
        RecoverySheet.parse(code[:-2])
    assert code[len(PREFIX) : len(PREFIX) + 12] not in str(caught.value)


def test_each_epoch_has_its_own_authority_derived_from_its_secret():
    one, two = recovery_authority(SECRETS, 1), recovery_authority(SECRETS, 2)
    assert one.node_id != two.node_id
    assert recovery_authority(RecoverySheet.parse(SHEET.code()).secrets, 2).node_id == two.node_id
    removed = ClusterSecrets({1: SECRETS.epochs[1]}, 1)
    with pytest.raises(SealBroken, match="does not hold version 2"):
        recovery_authority(removed, 2)


def test_the_qr_code_contains_the_sheet():
    assert RecoverySheet.parse(SHEET.qr_text()) == SHEET
    assert set(SHEET.qr_text()) <= set("0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ-"), "the densest letters of a QR code"


SIGNER = Identity.from_seed(b"s" * 32)
POINTER = SnapshotPointer(CLUSTER, 2, 0, 5, 1234, Address(b"r" * 32), 400, 70_000, b"").signed(SIGNER)


def sealed(plain: bytes = b"the root", number: int = 5, epoch: int = 2) -> bytes:
    return seal_root(plain, secrets=SECRETS, epoch=epoch, cluster=CLUSTER, number=number)


def test_a_root_opens_for_its_own_cluster_number_and_epochs_secret_only():
    older, foreign = ClusterSecrets({1: SECRETS.epochs[1]}, 1), ClusterSecrets({2: b"\x33" * 32}, 2)
    assert open_root(sealed(), secrets=SECRETS, cluster=CLUSTER, number=5) == b"the root"
    assert open_root(sealed(epoch=1), secrets=older, cluster=CLUSTER, number=5) == b"the root"
    for secrets, cluster, number in ((SECRETS, ClusterId(b"o" * 16), 5), (SECRETS, CLUSTER, 6), (foreign, CLUSTER, 5)):
        with pytest.raises(SealBroken):
            open_root(sealed(), secrets=secrets, cluster=cluster, number=number)
    with pytest.raises(SealBroken, match="does not hold version 2"):
        open_root(sealed(), secrets=older, cluster=CLUSTER, number=5)


def test_two_different_roots_of_one_number_are_sealed_under_different_secrets():
    """Their key streams differ: what two texts have in common shows nowhere."""
    one, other = sealed(b"a" * 64), sealed(b"a" * 63 + b"b")
    assert one[25:80] != other[25:80]
    assert sealed(b"a" * 64) == one


def test_a_signed_pointer_round_trips():
    read = SnapshotPointer.decode(POINTER.encode())
    assert read == POINTER
    assert read.node == SIGNER.node_id
    assert len(POINTER.encode()) <= POINTER_BYTES_MAX


def test_a_pointer_of_a_later_generation_is_always_newer():
    newer = replace(POINTER, generation=1, epoch=1, number=1)
    assert max([POINTER, newer], key=lambda pointer: pointer.rank) is newer


@pytest.mark.parametrize(
    ("mistake", "where"),
    [
        (lambda line: line[:12] + ("a" if line[12] != "a" else "b") + line[13:], "group 3 of line 2 should be"),
        (lambda line: line[:12] + line[13] + line[12] + line[14:], "group 3 of line 2 should be"),
        (lambda line: line[:12] + line[13:], "group 3 of line 2 has 4 letters"),
        (lambda line: line[:12] + "0" + line[13:], "group 3 of line 2 should be"),
        (lambda line: "10" + line[2:12] + "98" + line[14:], "group 1 of line 2 has a '1'"),
        (lambda line: line[::-1], "compare each group"),
    ],
    ids=["another letter", "two swapped", "one missing", "a digit instead", "several digits", "everything"],
)
def test_a_typing_mistake_is_reported_with_its_position(mistake, where):
    lines = SHEET.text().splitlines()
    second = len(SHEET.heading()) + 2
    lines[second] = mistake(lines[second].strip())
    with pytest.raises(InvalidInput, match=where) as refused:
        RecoverySheet.parse("\n".join(lines))
    assert "\n" not in str(refused.value)


def test_the_number_of_a_root_is_found_without_its_pointer():
    root = RootChunk(1, 5, 1, 100, 1 << 16, bytes(32), 1, [])
    sealed = seal_root(msgspec.msgpack.encode(root), secrets=SECRETS, epoch=1, cluster=CLUSTER, number=4711)
    assert number_of_root(sealed, range(1, 5000), secrets=SECRETS, cluster=CLUSTER) == 4711
    assert number_of_root(sealed, range(1, 4711), secrets=SECRETS, cluster=CLUSTER) is None
    assert number_of_root(sealed, range(1, 5000), secrets=SECRETS, cluster=ClusterId(bytes(16))) is None
