"""Run a test a second time with autolock on.

These runs are marked `autolock`, and `make suite WHAT=autolock` selects them.

Each of the three marks below serves one kind of test: with real nodes, with bare databases, or with nodes in the test's
process.
"""

import os
import shutil
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from cryptography.hazmat.primitives.kdf import argon2

from dfs_core.autolock.disk_key import forget, unlock_for_process, using_key
from dfs_core.autolock.slots import KEY_BYTES, KeySlots, SheetSlot, id_of, read_slots
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.db.page_encryption import SQLITE_HEADER
from dfs_core.encoding.marker_format import Marker
from dfs_core.errors import PeerUnreachable
from dfs_core.server.autolock import key_request
from dfs_core.server.autolock.conversion import turn_off, turn_on
from dfs_core.store.data_dir import DataDir
from dfs_core.store.durable_io import Disk
from dfs_core.store.node_state import NodeState
from dfs_core.transport.link import connect_tls
from tests.soak.simulation.loop import RealWorldRefused

_CLEAR = pytest.param(False, id="clear")
_IN_THIS_PROCESS = [_CLEAR, pytest.param(True, id="autolock", marks=pytest.mark.autolock)]
# Other processes get the key through a file in memory.
_IN_PROCESSES = [_CLEAR, pytest.param(True, id="autolock", marks=[pytest.mark.autolock, pytest.mark.needs("tmpfs")])]

also_with_autolock = pytest.mark.parametrize("autolock", _IN_PROCESSES, indirect=True, scope="module")
also_with_encrypted_databases = pytest.mark.usefixtures("encrypted_databases")
also_with_encrypted_nodes = pytest.mark.usefixtures("encrypted_nodes")


@pytest.fixture(scope="module")
def autolock(request: pytest.FixtureRequest) -> bool:
    """Whether the full nodes of the fixtures `cluster` and `site` have autolock. A test may also read it."""
    return getattr(request, "param", False)


@pytest.fixture(params=_IN_THIS_PROCESS)
def encrypted_databases(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[None]:
    """In the second run, encrypt all databases in `tmp_path` and beside it."""
    with using_key(tmp_path.parent, os.urandom(KEY_BYTES) if request.param else None):
        if request.param:
            with TemporaryDirectory(dir=tmp_path) as probe, closing(NodeState(Path(probe, "state.sqlite"))):
                assert_encrypted(Path(probe))
        yield


@pytest.fixture(params=_IN_THIS_PROCESS)
def encrypted_nodes(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """In the second run, turn autolock on for each full node that this process creates."""
    commit, encrypted = DataDir.commit, []

    def commit_and_encrypt(directory: DataDir, marker: Marker) -> None:
        commit(directory, marker)
        if marker.role == "full":
            encrypt(directory)
            encrypted.append(directory.path)

    async def dial_keeper(host: str, *arguments: Any, **named: Any) -> Any:
        try:
            return await connect_tls(host, *arguments, **named)
        except RealWorldRefused as error:  # a simulated network connects only members
            raise PeerUnreachable(host, "the simulation has no sockets") from error

    if request.param:
        monkeypatch.setattr(DataDir, "commit", commit_and_encrypt)
        monkeypatch.setattr(key_request, "connect_tls", dial_keeper)
    yield
    assert bool(encrypted) == request.param


@pytest.fixture
def quick_passphrases(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run Argon2 with its lowest costs, which saves 0.4 s per passphrase. Other processes cannot open such a slot."""
    real, lowest = argon2.Argon2id, {"iterations": 1, "lanes": 1, "memory_cost": 8}
    monkeypatch.setattr(argon2, "Argon2id", lambda **parameters: real(**parameters | lowest))


def encrypt(directory: DataDir) -> None:
    """Turn autolock on, with the recovery sheet as the only way to unlock."""
    if directory.slots is None:
        secrets = ClusterSecrets.decode(directory.read_secret("secrets", "cluster"))
        key, epoch = os.urandom(KEY_BYTES), secrets.current
        turn_on(directory, key, KeySlots(id_of(key), (SheetSlot.new(key, epoch, secrets.epochs[epoch]),)))
    assert_encrypted(directory.path)


def encrypt_stopped_nodes(data_dirs: Iterable[Path]) -> None:
    for path in data_dirs:
        with DataDir.open(path) as directory:
            encrypt(directory)


def assert_encrypted(directory: Path) -> None:
    """Assert that there are databases below `directory`, and that neither they nor a private key are readable."""
    files = [path for pattern in ("*.sqlite", "*.sqlite-wal", "*.pem") for path in directory.rglob(pattern)]
    assert files
    for path in files:
        data = path.read_bytes()
        assert not any(mark in data for mark in (SQLITE_HEADER, b"CREATE TABLE", b"PRIVATE KEY")), path


def reboot(data_dir: Path) -> None:
    """Lock a stopped node that has autolock, as switching its machine off does."""
    if slots := read_slots(data_dir):
        forget(data_dir, slots.key_id)


class Killed(Disk):
    """Keeps a copy of the directory as a kill before each operation would leave it."""

    def __init__(self, path):
        self.path, self.copies, self._numbers = path, [], count()

    def _copy(self):
        name = f"{self.path}-{id(self)}-{next(self._numbers)}"
        self.copies.append(shutil.copytree(self.path, name, ignore=shutil.ignore_patterns("*.sock", "reserve")))

    def rename(self, source, target):
        self._copy()
        super().rename(source, target)

    def unlink(self, path):
        self._copy()
        super().unlink(path)


def killed_conversions(data_dir: Path, sheet: RecoverySheet) -> Iterator[Path]:
    """Turn a stopped node's autolock off and on. Yield rebooted copies of it, as a kill before each step leaves it."""
    disk, slots = Killed(data_dir), read_slots(data_dir)
    unlock_for_process(slots.open_with_secrets(sheet.secrets.epochs))
    for convert in (turn_off, encrypt):
        with DataDir.open(data_dir, disk=disk) as directory:
            convert(directory)
    reboot(data_dir)
    yield from map(Path, disk.copies)
