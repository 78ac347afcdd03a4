"""format.md against the code: its test values, and the fields that it names."""

import re
from pathlib import Path
from typing import get_args

from dfs_core.autolock.slots import SLOTS_NAME, read_slots
from dfs_core.catalog.schema import NEWEST_VERSION
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.seal import open_manifest_part, seal
from dfs_core.db.page_encryption import decrypt_page
from dfs_core.encoding.commands import AnyCommand
from dfs_core.model.content.chunking import pad
from dfs_core.model.content.compression import decompress
from dfs_core.model.content.manifest import ChunkRef, decode_head
from dfs_core.model.ids import VersionId
from dfs_core.reader import read_dfs
from dfs_core.replication.snapshot_content import RootChunk, open_snapshot_root

TEXT = (Path(__file__).parents[2] / "docs/internals/format.md").read_text(encoding="utf-8")


def section(heading: str) -> str:
    return TEXT.split(f"# {heading}\n")[1].split("\n#")[0]


def names_in_table(heading: str) -> list[list[list[str]]]:
    """Return the words in backticks for each cell of each row that begins with one."""
    rows = re.findall(r"^\| (`.*)", section(heading), re.MULTILINE)
    return [[re.findall(r"`(\w+)`", cell) for cell in row.split("|")] for row in rows]


VALUES = dict(re.findall(r"^(\w+(?: \w+)?)  +(.+(?:\n +.+)*)", section("9 Test values"), re.MULTILINE))
SHEET = RecoverySheet.parse(VALUES["code"])


def value(name: str) -> bytes:
    return bytes.fromhex(VALUES[name])


def test_the_sheet_has_the_printed_secrets():
    assert SHEET.cluster.digest == value("cluster id")
    assert SHEET.secrets.epochs == {1: value("cluster secret")}
    assert SHEET.secrets.snapshot(1) == value("snapshot secret")
    assert SHEET.secrets.manifest(1) == value("manifest secret")


def test_the_printed_head_opens():
    head = open_manifest_part(
        value("sealed head"),
        secrets=SHEET.secrets,
        cluster_id=SHEET.cluster,
        key=VALUES["key"],
        version_id=VersionId(value("version id")),
        part=0,
    )
    assert head == value("head")
    assert decode_head(head).inline == b"tea"


def test_the_printed_root_lists_the_printed_chunk():
    chunk = seal(pad(b"tea", 3), secrets=SHEET.secrets, epoch=1, cluster_id=SHEET.cluster)
    assert (chunk.address.digest, chunk.secret) == (value("address"), value("chunk secret"))
    root = open_snapshot_root(value("sealed root"), secrets=SHEET.secrets, cluster=SHEET.cluster, number=3)
    assert [ref for _, ref in root.chunks()] == [ChunkRef(chunk.address.digest, chunk.secret, 3)]


def test_the_printed_slots_file_opens_the_printed_page(tmp_path):
    (tmp_path / SLOTS_NAME).write_bytes(value("slots file"))
    assert read_slots(tmp_path).open_with_secrets(SHEET.secrets.epochs) == value("disk secret")
    assert decrypt_page(value("disk secret"), 2, value("encrypted page"))[:-32] == b"tea"
    assert read_dfs.decrypt_page(value("page secret"), 2, value("encrypted page")) == (b"tea" + bytes(32), True)


def test_the_printed_delta_decompresses():
    content = VALUES["content"].encode()
    assert decompress(value("frame"), len(content), [VALUES["base"].encode()]) == content


def test_the_page_has_every_field_of_a_root_and_every_version_of_the_catalog():
    documented = {name for row in names_in_table("The fields of a root") for name in row[0]}
    assert set(RootChunk.__struct_fields__) <= documented
    assert f"`user_version` is 1 to {NEWEST_VERSION}." in TEXT


def test_the_commands_of_the_page_have_the_fields_that_it_names():
    fields = {command.__struct_config__.tag: command.__struct_fields__ for command in get_args(AnyCommand)}
    rows = names_in_table("Commands")[1:]
    assert rows
    for types, named, *_ in rows:
        for name in types:
            assert set(named) <= set(fields[name]), name
