"""Upgrade machines on which dfs 0.8.0 was installed as its own README said: in a virtual environment, with a service
of the user and a synced folder. That release cannot connect to today's, so both machines are upgraded at once.
Installing with pip takes about a minute for each machine.
"""

import json
import re
import shutil
from pathlib import Path

import pytest

from dfs_core import __version__
from tests.released.program import RELEASES

from . import images, manual
from .checks import PICTURES, assert_synced, checksums, invitations, process_of
from .images import GIT, OLD
from .machines import ADMIN, SHARE, Machine, Network, on_each

SERVICES = ("dfs", "dfs-folders")


def share_sources(share: Path) -> None:
    """Put the source of the old release and of this checkout into `share`, with the wheels that they need."""
    (share / "old").mkdir()
    images.output_of(*GIT, "archive", "--output", share / "old.tar", RELEASES[OLD])
    images.output_of("tar", "--extract", "--file", share / "old.tar", "--directory", share / "old")
    for name in images.output_of(*GIT, "ls-files", "--cached", "--others", "--exclude-standard").splitlines():
        if (manual.ROOT / name).is_file():
            (share / "new" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(manual.ROOT / name, share / "new" / name)
    for source in ("old", "new"):
        pyproject = (share / source / "pyproject.toml").read_text(encoding="utf-8")
        shutil.copytree(images.wheels(pyproject), share / "wheels", dirs_exist_ok=True)


def set_up_service(machine: Machine, script: str) -> str:
    """Run a script that installs the service, follow its advice for starting at boot, and return its output."""
    output = machine.login(f"exec 2>&1\n{manual.ACTIVATE}\n{script}")
    (advice,) = re.findall(r"sudo loginctl .*", output)
    machine.login(advice)
    return output


@pytest.fixture(scope="module")
def machines(network: Network) -> tuple[Machine, Machine]:
    """Two machines of the old release, which sync their pictures."""
    share_sources(network.share)
    readme = manual.section(network.share / "old/README.md", "Three machines")
    install, first_machine, other_machine, add_folder = manual.scripts(readme)
    first, second = (network.boot(name, images.DEBIAN_12, has_python=True) for name in ("first", "second"))
    on_each((first, second), lambda machine: machine.login(f"cp -r {SHARE}/old dfs; cd dfs\n{install}\ncd; rm -r dfs"))
    invitation = invitations(set_up_service(first, first_machine))[0]
    set_up_service(second, other_machine.replace(manual.INVITATION, invitation))
    first.soon(f"{manual.ACTIVATE}; dfs-core settings copies 2", ADMIN)  # so that two machines are healthy
    first.run(f"mkdir {PICTURES}; head -c 9000000 /dev/urandom >{PICTURES}/first.jpg", ADMIN)
    for machine in (first, second):
        machine.login(f"{manual.ACTIVATE}\n{add_folder}")
        dfs(machine, "stat Pictures/first.jpg")  # 'folder add' asks if the folder exists nowhere yet
    assert_synced(first, second)
    assert versions(first) == {"first": OLD, "second": OLD}
    return first, second


def dfs(machine: Machine, words: str) -> str:
    """Repeat a command of the installed dfs-core until it succeeds, and return its output."""
    return machine.soon(f"PATH=~/dfs-env/bin:$PATH dfs-core {words}", ADMIN)


def versions(machine: Machine) -> dict[str, str]:
    dfs(machine, "health")
    return {peer["name"]: peer["version"] for peer in map(json.loads, dfs(machine, "peers --json").splitlines())}


def upgrade(scripts: dict[Machine, str], machines: tuple[Machine, Machine]) -> None:
    """Run a script on some machines, and check that both services of each run the new release with the same files."""
    pictures = checksums(machines[0])
    before = {(machine, unit): process_of(machine, unit, ADMIN) for machine in scripts for unit in SERVICES}
    for machine, script in scripts.items():
        machine.login(script)
    for (machine, unit), old in before.items():
        assert old != 0 and process_of(machine, unit, ADMIN) not in (0, old), (machine, unit)
    for machine in scripts:
        assert __version__ in dfs(machine, "--version")
        assert set(versions(machine).values()) == {__version__}
        dfs(machine, "retrieve -r Pictures -o copy")
        assert checksums(machine, f"/home/{ADMIN}/copy") == checksums(machine) == pictures
    assert_synced(*machines)
    assert_synced(*reversed(machines))


def assert_survives_a_reboot(machine: Machine, other: Machine) -> None:
    machine.reboot()
    assert_synced(other, machine)


@pytest.fixture(scope="module")
def upgraded(machines: tuple[Machine, Machine]) -> tuple[Machine, Machine]:
    """The machines after the first was upgraded with pip, and the second has moved to the package."""
    first, second = machines
    with_pip = "\n".join((f"cp -r {SHARE}/new dfs; cd dfs", manual.ACTIVATE, manual.UPGRADE_ENVIRONMENT))
    upgrade({first: with_pip, second: f"cd {SHARE}\n{manual.MOVE_TO_PACKAGE}"}, machines)
    return machines


def test_an_upgrade_with_pip_keeps_the_files_and_restarts_both_services(upgraded):
    first, second = upgraded
    first.login(f"{manual.ACTIVATE}\n{manual.RENEW_UNIT}")
    assert first.login("systemctl --user show dfs --property=Type") == "Type=notify"
    assert_survives_a_reboot(first, second)


def test_an_environment_that_has_lost_its_packages_is_created_again(upgraded):
    first, _ = upgraded
    first.run("mv dfs-env/lib/python3.* dfs-env/lib/python3.9; ! dfs-env/bin/dfs-core --version 2>/dev/null", ADMIN)
    upgrade({first: f"rm -rf dfs copy; cp -r {SHARE}/new dfs; cd dfs\n{manual.RENEW_ENVIRONMENT}"}, upgraded)


def test_a_move_to_the_package_keeps_the_files_and_replaces_both_services(upgraded):
    first, second = upgraded
    for unit in SERVICES:
        assert second.run(f"readlink /proc/{process_of(second, unit, ADMIN)}/exe").startswith("/usr/lib/dfs/")
    assert_survives_a_reboot(second, first)
