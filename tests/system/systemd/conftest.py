"""Fixtures for the tests of `make suite WHAT=systemd`, which follow the manual on Debian machines with a real systemd.

The tests run the commands of the quick start and of the pages on installing, in ssh logins on machines with Debian 12
and 13 (`machines.py`). They cover logout, reboot, signals, late and added disks, the rights of users, the journal,
upgrades and removal. The docstring of each test file has its subject.

The host needs Debian with `debootstrap`, `chromium`, `libnss3-tools`, loop devices and cgroup2. The suite builds the
Debian package; `DEB=FILE` tests an existing one. The first run puts 0.7 GB of images and wheels into
`/var/cache/dfs-systemd-tests`, or into `DFS_SYSTEMD_CACHE`; delete that directory to get newer ones. With
`pytest --timeout 1800 --pdb tests/system/systemd`, the machines stay up after a failure, and
`print(cluster.nas.run("journalctl -u dfs"))` runs a command on one of them.
"""

import os
import platform
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core import __version__

from . import machines
from .machines import Network
from .manual import ROOT


def package() -> Path:
    """Return the Debian package under test: `DFS_DEB`, or the one that `make packages` builds."""
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
    return Path(os.environ.get("DFS_DEB") or ROOT / "dist" / f"dfs_{__version__}_{architecture}.deb")


@pytest.fixture(scope="module")
def network() -> Iterator[Network]:
    """A network without machines. Its share holds the package."""
    if problem := machines.missing():
        pytest.exit(problem, 1)
    if not package().exists():
        pytest.exit(f"there is no package {package()}: 'make packages' builds it", 1)
    network = Network()
    try:
        shutil.copy(package(), network.share)
        yield network
    finally:
        network.close()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """Add the journals to the report of a failure, because the machines are deleted afterwards."""
    report = yield
    if report.failed and (network := getattr(item, "funcargs", {}).get("network")):
        for machine in network.machines:
            if machine.is_on:
                journal = machine.attempt("journalctl --no-hostname | grep -v -e sshd -e ession | tail -n 50")
                report.sections.append((f"journal of {machine.name}", journal.stdout))
    return report
