"""The README beside the chunks: its commands work as printed, and it names the libraries that the reader declares."""

import os
import re
import shlex
import shutil
import stat
import subprocess
import sysconfig
import tomllib
from pathlib import Path
from random import Random

import pytest

from dfs_core import reader
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.model.ids import ClusterId
from tests.support.programs import found
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World

README = Path(reader.__file__).with_name(reader.README_NAME).read_text(encoding="ascii")
OWN_DISK_BYTES = 64 << 20


def commands_for(system: str) -> list[str]:
    blocks = re.findall(rf"^   {system}:\n((?:     .*\n)+)", README, re.MULTILINE)
    return [line.strip() for block in blocks for line in block.splitlines()]


def test_the_readme_and_the_sheet_name_exactly_the_libraries_of_the_reader():
    source = Path(reader.__file__).with_name(reader.READER_NAME).read_text(encoding="utf-8")
    block = re.search(r"^# /// script\n(.*?)^# ///$", source, re.MULTILINE | re.DOTALL)[1]
    declared = tomllib.loads(re.sub(r"(?m)^# ?", "", block))
    installs = [line.partition("pip install ")[2] for line in commands_for("Linux and macOS")]
    assert shlex.split(" ".join(installs)) == declared["dependencies"]
    assert f"Python {declared['requires-python'].removeprefix('>=')} or newer" in README
    sheet = " ".join(RecoverySheet(ClusterId(bytes(16)), ClusterSecrets({1: bytes(32)}, 1)).heading())
    names = [re.match(r"[\w.-]+", each)[0] for each in declared["dependencies"]]
    assert f"only these libraries with their dependencies: {', '.join(names)} (before Python 3.14)." in sheet


def test_the_readme_fits_a_terminal_and_has_the_same_steps_for_windows():
    assert max(map(len, README.splitlines())) <= 80
    translated = "\n".join(line for line in commands_for("Linux and macOS") if "chown" not in line)
    differences = {"sudo ": "", "python3": "py", "/bin/": "/Scripts/", "/": "\\", "install -m 644": "copy"}
    for unix, windows in differences.items():
        translated = translated.replace(unix, windows)
    assert commands_for("Windows") == translated.splitlines()


async def leave_system_disk(place: Path, content: bytes) -> tuple[Path, str]:
    """Return the disk of a vault, which also has the installed package with its copy of the reader, and the sheet."""
    async with World.running(place) as world:
        world.on_disk.add("n2")
        vault = await world.join("vault")
        await world.client.store("letters/will.txt", content, min_copies=2)
        world.resume("resync", "snapshot")
        await world.client.take_snapshot()
        await advance_until(lambda: vault.chunk_service.store.which([*world.chunks[world.node.node_id].chunks]), all)
        await advance_until(lambda: (vault.data_dir / reader.SPECIFICATION_NAME).exists())
    disk = place / "system"
    (disk / "var/lib").mkdir(parents=True)
    vault.data_dir.rename(disk / "var/lib/dfs")
    shutil.copytree(Path(reader.__file__).parent, disk / "opt/dfs/dfs_core/reader")
    (disk / "var/lib/other program/chunks").mkdir(parents=True)
    return disk, world.founded.recovery_sheet


class LiveSystem:
    """A mount namespace with the owner's disk, read-only, and the heir's own disk, where a desktop mounts them."""

    def __init__(self, place: Path, owners_disk: Path, media: str) -> None:
        self.home, self.own_disk = place / "home", place / "own disk"
        self.home.mkdir(parents=True)
        with self.own_disk.open("wb") as image:
            image.truncate(OWN_DISK_BYTES)
        subprocess.run([found("mkfs.ext4"), "-q", self.own_disk], check=True)
        self.preparation = f"""
            sudo() {{ "$@"; }}
            mount -t tmpfs tmpfs /media
            mount -t tmpfs tmpfs /run
            mkdir -p "{media}/owner's disk" "{media}/My Passport"
            mount -o bind,ro "{owners_disk}" "{media}/owner's disk"
            loop=$({found("losetup")} --find --show "{self.own_disk}")
            mount "$loop" "{media}/My Passport"
            {found("losetup")} --detach "$loop"
        """

    def run(self, lines: list[str], typed: str = "") -> str:
        """Run the lines in one shell, and return all that they print. Each must succeed."""
        user = {"HOME": str(self.home), "PATH": f"{sysconfig.get_path('scripts')}:{os.defpath}", "PIP_NO_INDEX": "1"}
        command = ["unshare", "--mount", "sh", "-ec", "\n".join([self.preparation, *lines])]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(command, cwd=self.home, env=user, input=typed, text=True, check=False, **output)
        assert done.returncode == 0, done.stdout
        return done.stdout


def find_folders(system: LiveSystem, sheet: str) -> tuple[str, str]:
    """Follow the sheet and the README until FOLDER and DESTINATION are known."""
    (show_readme,) = [line for line in sheet.splitlines() if line.startswith("sudo ")]
    assert system.run([show_readme]) == README
    *find_folder, list_disks = commands_for("Linux")
    (folder,) = system.run(["set +e", *find_folder, "true"]).splitlines()  # `find` fails if /run/media is missing
    (destination,) = re.findall(r"(?m)^ *[\d.]+M (/.*/My Passport)$", system.run([list_disks]))
    return folder, destination


@pytest.mark.real_time
@pytest.mark.needs("mount", "mkfs.ext4")
async def test_the_commands_of_the_sheet_and_the_readme_get_the_files_onto_the_heirs_disk(tmp_path):
    """Offline, apt is left out, and pip finds the libraries installed: the new environment borrows this one's."""
    content = Random(0).randbytes(2 * CHUNK)
    disk, sheet = await leave_system_disk(tmp_path, content)
    fedora = LiveSystem(tmp_path / "fedora", disk, "/run/media/liveuser")
    assert find_folders(fedora, sheet)[0] == "/run/media/liveuser/owner's disk/var/lib/dfs"
    ubuntu = LiveSystem(tmp_path / "ubuntu", disk, "/media/ubuntu")
    folder, destination = find_folders(ubuntu, sheet)
    borrow = f'echo "{sysconfig.get_path("purelib")}" > "$(echo tools/lib/*/site-packages)/borrowed.pth"'
    script = []
    for line in commands_for("Linux and macOS"):
        script.append(line.replace("FOLDER", folder).replace("DESTINATION", destination))
        if "venv" in line:
            script.append(borrow)
    ubuntu.run(script, typed=sheet)
    ubuntu.run([f'cp "{destination}/dfs-files/letters/will.txt" .'])  # the disk was unmounted in between
    assert (ubuntu.home / "will.txt").read_bytes() == content
    assert (ubuntu.home / "dfs-rescue" / reader.READER_NAME).stat().st_mode & stat.S_IROTH, "an editor can open it"
