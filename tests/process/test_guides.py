"""Run the console blocks of the guides to setting up and operating a cluster exactly as printed."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.emergencies import Machine, await_connected, invitation_in
from tests.support.manual import blocks_under, choose_free_ports, commands, connect, run, shell_environment
from tests.support.programs import place_of
from tests.support.systemd import install_systemd
from tests.support.waiting import eventually_sync

linux = place_of("linux")  # on macOS, the documented commands would install real services

ROOT = Path(__file__).parents[2]

GUIDES = ("multi-site.md", "folders.md", "operating.md", "upgrading.md")
OPERATING = "".join((ROOT / "docs" / name).read_text(encoding="utf-8") for name in GUIDES)


HOMES = re.findall(r"<!-- run (?:on the rented machine|in each home) -->\n```console\n(.*?)```", OPERATING, re.DOTALL)


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[dict[str, str]]:
    with shell_environment(tmp_path) as environment:
        yield environment


def test_the_code_blocks_for_several_homes_connect_the_nodes(shell, tmp_path):
    done = run(connect(HOMES), shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr


# Three nodes with a file, and a vault that joins them and runs as a service.
CLUSTER = """
dfs-core local up
export DFS_DATA_DIR=$DFS_HOME/local/n1/data
mkdir photos
head -c 3000000 /dev/urandom > photos/one.jpg
dfs-core store -r photos
dfs-core join "$(dfs-core invite --role vault)" --data-dir vault --listen 127.0.0.1:0
trap "systemctl --user stop dfs" EXIT
dfs-core service install --data-dir vault
dfs-core recovery snapshot
"""


def test_the_commands_of_the_operations_manual_work_in_order(linux, shell, tmp_path):
    install_systemd(tmp_path / "bin")
    (tmp_path / "bin/pip").write_text("#!/bin/sh\n")  # it would change the tests' environment; `make systemd` runs it
    (tmp_path / "bin/pip").chmod(0o755)
    choose_free_ports(shell)
    script = CLUSTER
    for block in re.findall(r"<!-- run -->\n```console\n(.*?)```", OPERATING, re.DOTALL):
        for command in commands(block):
            waits = command.startswith(("dfs-core health", "dfs-core recovery drill"))  # until copies are made
            script += f"until {command}; do sleep 0.5; done\n" if waits else f"{command}\n"
    done = run(script, shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert (tmp_path / "work" / "backup" / "one.jpg").stat().st_size == 3_000_000


def follow(machine: Machine, block: list[str], invitation: str = "", **variables: str) -> str:
    """Run a block on `machine` and return its output.

    `join --system` and `usermod` would change this computer, so `make systemd` runs them. Here, the node belongs to the
    user who runs the tests.
    """
    output = ""
    for printed in block:
        command = printed.replace("dfs1-…", invitation)
        if command == "dfs-core health":
            output += machine.await_health()
        elif command.endswith(" --system"):
            output += machine.run(command.removesuffix(" --system"))
            machine.start()
        elif not command.startswith("sudo usermod"):
            output += machine.run(command, **variables)
    return output


def stop_sync_service(machine: Machine) -> None:
    for unit in (machine.home / "systemd/user").glob("dfs-folders*.service"):
        machine.run(f"systemctl --user stop {unit.name}")


def test_a_dead_machine_and_a_working_one_are_replaced(linux, site):
    """Takes long, because five nodes start and the cluster must notice that one is gone."""
    invite, join, peers, remove, health, folders = blocks_under("operating.md", "If the machine is dead")
    drain, remove_drained = blocks_under("operating.md", "If the machine still works")
    desk, attic, cellar, shed, porch = map(site.machine, ("desk", "attic", "cellar", "shed", "porch"))
    desk.run("dfs-core init --name desk > /dev/null")
    desk.start()
    for machine in (attic, cellar):
        machine.join(invitation_in(desk.run("dfs-core invite")))
    eventually_sync(lambda: len(desk.status()["voters"]) == 3)
    desk.store("Pictures/one.jpg")
    desk.await_health()

    attic.crash()
    follow(shed, join, invitation_in(follow(desk, invite)))
    await_connected(desk, cellar, shed)
    assert "attic" in follow(desk, peers)
    follow(desk, remove + health, OLD="attic")
    try:
        follow(shed, folders, USER="me")
        eventually_sync((shed.home / "Pictures/one.jpg").exists)
    finally:
        stop_sync_service(shed)
    assert shed.has("Pictures/one.jpg", "Pictures/one.jpg")

    follow(porch, join, invitation_in(follow(desk, invite)))
    await_connected(desk, cellar, shed, porch)
    follow(desk, drain + remove_drained, OLD="cellar")
    assert not re.search("attic|cellar", follow(desk, peers))
    desk.stop()
    shed.stop()
    assert porch.reads("Pictures/one.jpg"), "the newest machine has its own copy"


def test_one_machine_grows_to_three_and_shrinks_to_one(linux, site):
    nas, *others = map(site.machine, ("nas", "desk", "attic"))
    (init, service, _, one_copy), _ = blocks_under("setting-up.md", "One laptop and one NAS")
    follow(nas, [init, service, one_copy])
    files = [f"Pictures/{number}.jpg" for number in range(6)]
    for key in files:
        nas.store(key)

    three_copies, invite, join, health = blocks_under("resizing.md", "From one machine to three")
    follow(nas, three_copies)
    for machine in others:
        follow(machine, join, invitation_in(follow(nas, invite)))
    await_connected(nas, *others)
    follow(nas, health)
    assert nas.status()["copies"] == 3

    one_copy, remove, health = blocks_under("resizing.md", "From three machines to one")
    follow(nas, one_copy)
    for machine in others:
        follow(nas, remove, OLD=machine.status()["name"])
    follow(nas, health)
    assert all(map(nas.reads, files))


def test_a_laptop_and_a_nas_get_a_vault_and_a_witness(linux, site):
    """Takes long, because it runs the blocks of four guides on three nodes."""
    nas, laptop, vault, witness = map(site.machine, ("nas", "laptop", "vault", "witness"))
    (init, service, *on_nas), on_laptop = blocks_under("setting-up.md", "One laptop and one NAS")
    follow(nas, [init, service])
    invitation = invitation_in(follow(nas, on_nas))
    (laptop.home / "Documents").mkdir()
    (laptop.home / "Documents/letter.txt").write_text("a letter")
    try:
        follow(laptop, [command.replace("nas:7420", nas.address) for command in on_laptop], invitation)
        nas.await_output("dfs-core cat Documents/letter.txt", "a letter")
    finally:
        stop_sync_service(laptop)

    invite, join = blocks_under("vaults.md", "Adding a vault")
    follow(vault, join, invitation_in(follow(nas, invite)))
    await_connected(nas, vault)
    follow(nas, *blocks_under("vaults.md", "Keeping three copies at home"))
    two_copies, invite, join = blocks_under("setting-up.md", "Two machines and a witness")
    follow(witness, join, invitation_in(follow(nas, two_copies + invite)))
    await_connected(nas, vault, witness)

    node = nas.status()["node"]
    for machine, page, heading in (
        (nas, "setting-up.md", "Operators"),
        (nas, "setting-up.md", "Zones"),
        (nas, "setting-up.md", "Quiet hours"),
        (nas, "vaults.md", "Keeping the recovery sheet"),
        (vault, "vaults.md", "Deleting held chunks early"),
        (nas, "space.md", "Freeing space"),
        (nas, "space.md", "Compression"),
        (nas, "space.md", "Copies for each folder"),
    ):
        for block in blocks_under(page, heading):
            follow(machine, block, NODE=node)
    assert "cellar" in nas.run("dfs-core layout")

    ((doctor, health),) = blocks_under("troubleshooting.md", "Start with `doctor` and `health`")
    _, findings = nas.attempt(doctor)  # it fails if the temporary directory is in memory
    assert "the sheet is in a safe place" in findings
    follow(nas, [health])
