"""A household keeps running through each disaster, and all its programs work again after the page's steps.

The lost machine, desk, served S3 and the drive. Nothing on the laptop is restarted, and the owner changes there only
what the page names.

The programs are a laptop's sync service, restic, a WebDAV client and a link. CI runs half of the 20 cases.
"""

import time
from collections.abc import Callable
from typing import NamedTuple

import psutil
import pytest

from tests.support.emergencies import Machine, await_connected, follows, invitation_in
from tests.support.waiting import TEST_TIMEOUT_S, eventually_sync
from tests.system.emergencies.dashboard.table import cluster
from tests.system.emergencies.household import Gateways, Household, stop_sync_service

UNSAVED = "Documents/after-the-snapshot"
OFFLINE = "Documents/during-the-outage"


class Scene(NamedTuple):
    """The machines after the loss of desk. `new` has no node yet, and `before` is a time before the loss."""

    vault: Machine
    others: list[Machine]
    new: Machine
    before: str


def fire(scene: Scene) -> None:
    scene.new.follow_block("Every full node is lost", VAULT=scene.vault.address)
    scene.new.start()


def takeover(scene: Scene) -> None:
    scene.new.follow_block("If somebody controls all full nodes", VAULT=scene.vault.address, BEFORE=scene.before)
    scene.new.start()


def most_voters_lost(scene: Scene) -> None:
    attic, cellar = scene.others
    attic.crash()
    cellar.stop()
    cellar.run("dfs-core recovery force-quorum --destroyed desk --destroyed attic")
    cellar.start()
    _join(scene.new, cellar)


def dead_machine(scene: Scene) -> None:
    _join(scene.new, scene.others[0])
    await_connected(scene.new, *scene.others)
    scene.others[0].run("dfs-core remove desk")


def theft(scene: Scene) -> None:
    scene.others[0].await_leader()
    scene.others[0].run("dfs-core remove desk --stolen && dfs-core dismiss theft_review")
    _join(scene.new, scene.others[0])


def _join(new: Machine, member: Machine) -> None:
    member.await_leader()
    new.join(invitation_in(member.run("dfs-core invite")))


class Disaster(NamedTuple):
    recover: Callable[[Scene], None]
    full_nodes: int
    has_steps: bool = False  # those after a recovery
    reveals_secrets: bool = False


DISASTERS = {
    "fire": Disaster(fire, 1, has_steps=True),
    "takeover": Disaster(takeover, 1, has_steps=True, reveals_secrets=True),
    "most voters lost": Disaster(most_voters_lost, 3, has_steps=True),
    "dead machine": Disaster(dead_machine, 3),
    "theft": Disaster(theft, 3, reveals_secrets=True),
}


@pytest.fixture
def autolock():
    return False


@pytest.fixture(autouse=True)
def ended_sync_service(site):
    yield
    for machine in site.machines:
        stop_sync_service(machine)


@pytest.mark.sampled
@follows("What else stops with a machine")
@pytest.mark.needs("restic", "rclone", "curl", "linux")
@pytest.mark.timeout(TEST_TIMEOUT_S)
@pytest.mark.pairwise
@pytest.mark.parametrize("new_address", ["that of desk", "another"])
@pytest.mark.parametrize("vault_address", ["kept", "moved"])
@pytest.mark.parametrize("name", DISASTERS)
def test_the_household_works_again(site, name, vault_address, new_address):
    disaster = DISASTERS[name]
    roles = ["full"] * (disaster.full_nodes - 1)
    desk, *others, vault = cluster(site, *roles, "vault", copies=disaster.full_nodes + 1)
    gateways = Gateways(site.free_address(), site.free_address())
    gateways.serve_on(desk)
    household = Household(site.machine("laptop"), desk, gateways)
    household.assert_everything_works(desk)
    sync_service = psutil.Process(household.sync_service_pid())
    before = _await_restore_point(desk)
    household.write(UNSAVED)
    eventually_sync(lambda: desk.reads(UNSAVED))

    desk.crash()
    household.write(OFFLINE)
    if vault_address == "moved":
        vault.stop()
        vault.address = vault.environment["DFS_LISTEN"] = site.free_address()
        vault.start()
    new = site.machine("new")
    if new_address == "that of desk":
        new.address = new.environment["DFS_LISTEN"] = desk.address
    disaster.recover(Scene(vault, others, new, before))
    await_connected(new, vault)

    if disaster.has_steps:
        assert "S3 and the drive" in new.follow_block("After a recovery")
    if vault_address == "moved" and not others:
        household.laptop.run(f"dfs-core status --connect {vault.address} && dfs-core status")
    if new_address == "another":
        gateways = Gateways(site.free_address(), site.free_address())
        household.give_addresses(gateways)
    gateways.serve_on(new)
    household.install_authorities()
    if disaster.reveals_secrets:
        new.run("dfs-core rotate && dfs-core access revoke laptop && dfs-core access revoke links")
        household.give_access_key(new)
    if disaster.reveals_secrets or new_address == "another":
        household.share_link(new)

    household.check_repository()
    household.assert_everything_works(new)
    for key in (UNSAVED, OFFLINE):
        eventually_sync(lambda key=key: new.reads(key))
        assert household.laptop.has(key, key)
    assert sync_service.is_running() and household.sync_service_pid() == sync_service.pid


def _await_restore_point(desk: Machine) -> str:
    """Wait until the vault can restore every file, and return a later time."""
    files = len(desk.run("dfs-core ls -r --json").splitlines())
    desk.run("dfs-core recovery snapshot")
    desk.await_output("dfs-core recovery drill sheet.txt --files 0", f"OK: .* restore {files} files")
    time.sleep(1)  # the time has whole seconds
    before = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(1)
    return before
