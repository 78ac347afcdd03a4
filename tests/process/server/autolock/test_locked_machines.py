"""Three real machines on one network, locked as in the quick start: what a thief and an heir get from one of them."""

import base64
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from dfs_core import reader
from dfs_core.autolock.conversion_commit import files_below
from dfs_core.autolock.slots import read_slots
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.db.page_encryption import key_text
from dfs_core.server.autolock.lock_keys import load_lock_keys
from tests.process.helpers import content
from tests.process.server.address_network import Machine, patiently
from tests.released.program import environment_of
from tests.support.autolock import reboot
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync
from tests.unit.reader.stored_cluster import files_in

from .test_lock_networks import Home, start, wait_for_log
from .test_stolen_disk import assert_encrypted_or_harmless, marked

pytestmark = [pytest.mark.needs("ip", "root", "sqlite3mc", "tmpfs"), pytest.mark.xdist_group("locked_machines")]


def documents(when: str) -> dict[str, bytes]:
    """Return a file that the catalog itself holds, and files whose chunks are spread over the disks."""
    text = marked(f"content-{when}").encode()
    photos = {
        f"photos/{marked(when)}-{number}": content(f"{when}{number}".encode(), 50_000) + text for number in range(8)
    }
    return {f"taxes/{marked(when)}": text} | photos


FILES = documents("before") | documents("after")


def disks_of(machine: Machine) -> list[Path]:
    return [machine.data_dir, machine.disk / "added"]


def files_of(machine: Machine) -> list[Path]:
    return [path for path in files_below(machine.disk) if path.is_file()]


def succeed(machine: Machine, *words: str, given: str = "") -> str:
    return eventually_sync(lambda: machine.dfs(*words, given=given), lambda result: result[0] == 0)[1]


def wait_until_writable(machine: Machine) -> None:
    with machine.connect() as client:
        patiently(partial(client.store, "file", b"content"))


class LockedHome(Home):
    """Each machine has an added disk, and has stored files both before and after `dfs-core lock`."""

    def lock(self) -> None:
        first = self.machines[0]
        for machine in self.machines:
            succeed(machine, "disk", "add", str(disks_of(machine)[1]), "--capacity", "500M")
        with first.connect() as client:
            eventually_sync(lambda: patiently(client.status).lock_obstacles == [])
            client.create_access(
                marked("access"), key_id="IMPORTED", secret=marked("secret"), all_buckets=True, admin=True
            )
        self.store(documents("before"))
        self.node_keys = [(machine.data_dir / "identity/node.pem").read_bytes() for machine in self.machines]
        self.unlocked = {machine: b"".join(map(Path.read_bytes, files_of(machine))) for machine in self.machines}
        self.sheet = RecoverySheet.parse(succeed(first, "lock", "--new-sheet", "-").partition("dfs-core: ")[0])
        code, said = first.dfs("lock", "--yes", given=self.sheet.text())
        assert code == 0, said
        self.store(documents("after"))

    def store(self, files: dict[str, bytes]) -> None:
        """Store `files`, and wait until each machine has all of them."""
        with self.machines[0].connect() as client:
            for key, data in files.items():
                patiently(partial(client.store, key, data))
            eventually_sync(lambda: all(len(client.stat(key).holders) == 3 for key in files if "photos" in key))
        for machine in self.machines:
            with machine.connect() as client:
                patiently(partial(client.retrieve, key))


@pytest.fixture(scope="module")
def built(tmp_path_factory) -> Iterator[LockedHome]:
    with ExitStack() as stack:
        yield LockedHome(tmp_path_factory.mktemp("home"), stack)


@pytest.fixture
def home(built: LockedHome) -> LockedHome:
    """The machines after a power cut. They are off."""
    built.cut_power()
    built.give_addresses("10.1.0.{}/24")
    return built


def test_the_disks_of_one_machine_have_no_name_content_secret_or_key(home):
    seeds = [load_pem_private_key(pem, None).private_bytes_raw() for pem in home.node_keys]
    epochs = home.sheet.secrets.epochs
    disk_keys = [read_slots(machine.data_dir).open_with_secrets(epochs) for machine in home.machines]
    secrets = [*epochs.values(), *seeds, *disk_keys]
    marks = {form for each in secrets for form in (each, each.hex().encode(), base64.b64encode(each).rstrip(b"="))}
    marks |= {marked("").encode(), b"PRIVATE KEY", *(pem.splitlines()[1] for pem in home.node_keys)}
    marks |= {key_text(key).encode() for key in disk_keys}
    for machine, pem in zip(home.machines, home.node_keys, strict=True):
        assert all(mark in home.unlocked[machine] for mark in (marked("before").encode(), epochs[1], pem))
        files, slots = files_of(machine), read_slots(machine.data_dir)
        assert any(path.is_relative_to(disks_of(machine)[1]) and path.stat().st_size > 50_000 for path in files)
        assert not [(path, mark) for path in files for data in [path.read_bytes()] for mark in marks if mark in data]
        assert_encrypted_or_harmless(machine.data_dir, [each for each in files if machine.data_dir in each.parents])
        kept = load_lock_keys(machine.data_dir).keys.values()
        assert len(kept) == 2 and not any(slot.open(each.key) for slot in slots.keepers for each in kept)
        assert not slots.open_with_secrets({1: epochs[1]}), "remnants of the first secret must open nothing"


def test_each_machine_alone_stays_locked_and_all_return_from_a_power_cut(home):
    key = next(iter(FILES))
    for machine in home.machines:
        machine.start_node()
        eventually_sync(lambda: (machine.directory / "node.log").read_text().count("is off") >= 2)  # noqa: B023
        code, said = machine.dfs("cat", key)
        assert code == 18 and "is locked" in said
        machine.kill_node()
    for machine in home.machines:
        machine.start_node()
    for machine in home.machines:
        wait_until_writable(machine)


def test_after_a_new_router_a_running_keeper_unlocks_its_neighbour_but_not_a_machine_behind_a_tunnel(home):
    running, rebooted, stolen = home.machines
    for machine in (running, rebooted):
        machine.start_node()
    wait_until_writable(running)
    for machine in home.machines:
        machine.network.shell("ip address flush dev lan")
    home.give_addresses("192.168.7.{}/24")
    stolen.network.shell("ip address flush dev lan")
    rebooted.kill_node()
    reboot(rebooted.data_dir)
    rebooted.start_node()
    wait_for_log(running, "which asked from 192.168.7.2")
    wait_until_writable(rebooted)
    with ExitStack() as stack:
        home.connect_by_tunnel(stack, "1001")
        start(stolen, bootstrap="10.2.0.1:7420", mdns="off")
        assert "unlocked by" not in wait_for_log(stolen, "n1 refuses it, because it asks through a tunnel")


def test_the_sheet_and_the_reader_on_the_disk_give_an_heir_every_file(home, tmp_path):
    machine, sheet = home.machines[2], tmp_path / "sheet"
    sheet.write_text(home.sheet.text())
    before = files_in(machine.disk)
    command = [machine.data_dir / reader.READER_NAME, *disks_of(machine), "--sheet", sheet, "--to", tmp_path / "to"]
    done = subprocess.run([sys.executable, "-I", *command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert files_in(tmp_path / "to") == FILES | {"file": b"content"}
    assert files_in(machine.disk) == before


@pytest.mark.needs("history")
def test_a_release_without_the_lock_refuses_a_locked_machine_and_changes_nothing(home, tmp_path):
    machine, old = home.machines[2], Cli(tmp_path, environment_of("0.17.0") | {"DFS_MDNS": "off"})
    before = files_in(machine.disk)
    for words in (("node", "--listen", "127.0.0.1:0"), ("autolock", "on", "--yes"), ("autolock", "off", "--yes")):
        done = old.run(*words, "--data-dir", machine.data_dir, given=home.sheet.text().encode())
        assert done.returncode and b"written by a newer dfs" in done.stderr, done.stderr
    assert files_in(machine.disk) == before
