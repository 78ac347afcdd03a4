"""A change of a setting is either saved or undone, whatever node.toml contains."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from dfs_core.autolock.passphrases import Passphrases
from dfs_core.errors import ConfigError, StoreFull
from dfs_core.limits import MIB
from dfs_core.server import NodeConfig
from dfs_core.server.autolock.switch import AutolockChange
from dfs_core.server.config_file import back_up_config, save_setting
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.store.data_dir import DataDir

ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252"]
SETTINGS = {
    "drive": "127.0.0.1:8080",
    "drive_url": "https://files.example.org",
    "s3": "127.0.0.1:9000",
    "key_file": '/media/Schlüssel\n"\\\x7f',
}
TEXT = "# für Anna\nname = 'attic'\ns3_events = 'https://example.org/token'\n"
pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=[False, True], ids=["plain", "autolock"])
def directory(request, tmp_path_factory):
    path = tmp_path_factory.mktemp("settings") / "node"
    init(path, listen="127.0.0.1:0", capacity=100 * MIB, autolock=request.param)
    with DataDir.open(path) as directory:
        yield directory


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_each_setting_is_saved_into_a_file_of_each_encoding(directory, encoding):
    file = directory.path / "node.toml"
    for name, value in SETTINGS.items():
        for end in ("\n", "\r\n", "\r"):
            file.write_bytes(TEXT.replace("\n", end).encode(encoding))
            back_up_config(directory)  # as at a start
            before = NodeConfig.load(directory.path)
            save_setting(directory, name, value)
            assert NodeConfig.load(directory.path) == replace(before, **{name: value})
            assert "# für Anna".encode("cp1252" if encoding == "cp1252" else "utf-8") in file.read_bytes()
            save_setting(directory, name, "")
            assert NodeConfig.load(directory.path) == before


@pytest.mark.parametrize(
    "content",
    [b"name = ", b"name = 'f\xfcr'", b"[table]\na = 1\n", b"{\\rtf1", b"#" * MIB + b"\nname = 'attic'\n"],
    ids=["unfinished", "undecodable", "table", "rich text", "huge"],
)
def test_a_file_that_cannot_take_the_setting_stays_as_it_is(directory, content):
    (file := directory.path / "node.toml").write_bytes(content)
    with pytest.raises(ConfigError, match=r"node\.toml"):
        save_setting(directory, "drive", SETTINGS["drive"])
    assert file.read_bytes() == content


def test_a_key_file_that_cannot_be_saved_changes_no_key(directory, tmp_path):
    (directory.path / "node.toml").write_text("name = ")
    (key_file := tmp_path / "key").write_bytes(bytes(range(64)))
    change = AutolockChange(Keyring(directory).secrets, Passphrases.checked(directory.path, key_file=key_file))
    slots = directory.slots
    with pytest.raises(ConfigError):
        change.apply(directory)
    assert directory.slots == slots


def test_a_setting_is_saved_although_its_backup_is_not(directory):
    (directory.path / "node.toml").write_text(TEXT)
    with patch.object(directory, "write_backup_copy", side_effect=StoreFull("the disk is full")):
        save_setting(directory, "drive", SETTINGS["drive"])
    assert NodeConfig.load(directory.path).drive == SETTINGS["drive"]
