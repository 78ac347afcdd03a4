"""The README beside the chunks: its commands work as printed, and it names the libraries that the reader declares."""

import os
import re
import shlex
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
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World

README = Path(reader.__file__).with_name(reader.README_NAME).read_text(encoding="ascii")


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
    assert f"only these libraries: {', '.join(names)} (before Python 3.14)." in sheet


def test_the_readme_is_one_page_with_the_same_steps_for_windows():
    assert len(README.splitlines()) <= 66 and max(map(len, README.splitlines())) <= 80
    translated = "\n".join(line for line in commands_for("Linux and macOS") if "chown" not in line)
    for unix, windows in (("sudo ", ""), ("python3", "py"), ("/bin/", "/Scripts/"), ("/", "\\"), ("cp ", "copy ")):
        translated = translated.replace(unix, windows)
    assert commands_for("Windows") == translated.splitlines()


@pytest.mark.real_time
async def test_the_commands_get_the_files_back_from_a_vault(tmp_path):
    """Offline, pip can only find the libraries installed: the new environment borrows those of this one."""
    content, home = Random(0).randbytes(2 * CHUNK), tmp_path / "heir"
    home.mkdir()
    async with World.running(tmp_path) as world:
        world.on_disk.add("n2")
        vault = await world.join("vault")
        await world.client.store("letters/will.txt", content, min_copies=2)
        world.resume("resync", "snapshot")
        await world.client.take_snapshot()
        await advance_until(lambda: vault.chunk_service.store.which([*world.chunks[world.node.node_id].chunks]), all)
        await advance_until(lambda: (vault.data_dir / reader.SPECIFICATION_NAME).exists())
    disk = vault.data_dir.rename(tmp_path / "found disk")
    borrow = f'echo "{sysconfig.get_path("purelib")}" > "$(echo tools/lib/*/site-packages)/borrowed.pth"'
    script = ['sudo() { "$@"; }']
    for line in commands_for("Linux and macOS"):
        script += [line.replace("FOLDER", str(disk)), *([borrow] if "venv" in line else [])]
    user = {"HOME": str(home), "PATH": f"{sysconfig.get_path('scripts')}:{os.defpath}", "PIP_NO_INDEX": "1"}
    sheet = world.founded.recovery_sheet
    command = ["sh", "-ec", "\n".join(script)]
    done = subprocess.run(command, cwd=home, env=user, input=sheet, capture_output=True, text=True)  # noqa: ASYNC221
    assert done.returncode == 0, done.stdout + done.stderr
    assert (home / "dfs-rescue/files/letters/will.txt").read_bytes() == content
