"""Run the console blocks of the guides to setting up and operating a cluster exactly as printed."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.emergencies import ADMIT, Machine, await_connected, invitation_in
from tests.support.manual import blocks, blocks_under, choose_free_ports, commands, run, shell_environment
from tests.support.programs import place_of
from tests.support.systemd import install_systemd
from tests.support.waiting import eventually_sync

linux = place_of("linux")  # on macOS, the documented commands would install real services

ROOT = Path(__file__).parents[3]

GUIDES = ("folders.md", "operating.md", "other-installations.md")
OPERATING = "".join((ROOT / "docs" / name).read_text(encoding="utf-8") for name in GUIDES)


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[dict[str, str]]:
    with shell_environment(tmp_path) as environment:
        yield environment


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
    (tmp_path / "bin/pip").write_text(
        "#!/bin/sh\n"
    )  # it would change the tests' environment; the systemd suite runs it
    (tmp_path / "bin/pip").chmod(0o755)
    choose_free_ports(shell)
    script = CLUSTER
    for block in re.findall(r"<!-- run -->\n```console\n(.*?)```", OPERATING, re.DOTALL):
        for command in commands(block):
            script += f"until {command}; do sleep 0.5; done\n" if command == "dfs-core health" else f"{command}\n"
    script += "dfs-core recovery show > sheet.txt\n"
    for command in commands(blocks("recovery-sheet.md", "run with the sheet")):
        script += f"until {command} < sheet.txt; do sleep 0.5; done\n"  # until the vault has its copies
    done = run(script, shell, tmp_path / "work")
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert (tmp_path / "work" / "backup" / "one.jpg").stat().st_size == 3_000_000


def follow(machine: Machine, block: list[str], invitation: str = "", **variables: str) -> str:
    """Run a block on `machine` and return its output.

    `--system` would change this computer, so `make suite WHAT=systemd` runs it. Here, the node belongs to the user who
    runs the tests.
    """
    output = ""
    for printed in block:
        command = printed.replace("dfs1-…", invitation)
        if command == "dfs-core health":
            output += machine.await_health()
        elif command.endswith(" --system"):
            output += machine.run(command.removesuffix(" --system"))
            machine.start()
        elif command != ADMIT:
            output += machine.run(command, **variables)
    return output


def add_machine(new: Machine, inviter: Machine, invite: list[str] | None = None) -> None:
    """Let `new` join with the invitation that `invite` prints, by default that of a full node."""
    invite_full_node, join = blocks_under("machines.md", "Adding a machine")
    follow(new, join, invitation_in(follow(inviter, invite or invite_full_node)))


def add_vault(vault: Machine, inviter: Machine) -> None:
    invite, join = blocks_under("vaults.md", "Adding a vault")
    follow(vault, join, invitation_in(follow(inviter, invite)))


def stop_sync_service(machine: Machine) -> None:
    for unit in (machine.home / "systemd/user").glob("dfs-folders*.service"):
        machine.run(f"systemctl --user stop {unit.name}")


def test_a_machine_joins_at_the_address_that_a_rented_one_advertises(linux, site):
    rented, home = map(site.machine, ("rented", "home"))
    public = rented.address.replace("127.0.0.1", "localhost")
    rented.run("dfs-core init > /dev/null")
    settings = blocks("multi-site.md", "node.toml of the rented machine")
    (rented.data_dir / "node.toml").write_text(settings.replace("203.0.113.7:7420", public))
    rented.start()
    add_machine(home, rented)
    await_connected(rented, home)
    assert public in home.run("dfs-core peers --json")


def test_a_dead_machine_and_a_working_one_are_replaced(linux, site):
    """Takes long, because five nodes start and the cluster must notice that one is gone."""
    (remove_dead,) = blocks_under("machines.md", "Replacing a machine")
    (drain_and_remove,) = blocks_under("machines.md", "Removing a machine")
    add_folder = blocks_under("command-line.md", "Commands on three machines")[-1]
    desk, attic, cellar, shed, porch = map(site.machine, ("desk", "attic", "cellar", "shed", "porch"))
    desk.run("dfs-core init --name desk > /dev/null")
    desk.start()
    for machine in (attic, cellar):
        machine.join(invitation_in(desk.run("dfs-core invite")))
    eventually_sync(lambda: len(desk.status()["voters"]) == 3)
    desk.store("Pictures/one.jpg")
    desk.await_health()

    attic.crash()
    add_machine(shed, desk)
    await_connected(desk, cellar, shed)
    assert "attic" in desk.run("dfs-core peers")
    follow(desk, remove_dead, OLD="attic")
    try:
        follow(shed, add_folder)
        eventually_sync((shed.home / "Pictures/one.jpg").exists)
    finally:
        stop_sync_service(shed)
    assert shed.has("Pictures/one.jpg", "Pictures/one.jpg")

    add_machine(porch, desk)
    await_connected(desk, cellar, shed, porch)
    follow(desk, drain_and_remove, OLD="cellar")
    assert not re.search("attic|cellar", desk.run("dfs-core peers"))
    desk.stop()
    shed.stop()
    assert porch.reads("Pictures/one.jpg"), "the newest machine has its own copy"


def test_one_machine_grows_to_three_and_shrinks_to_one(linux, site):
    nas, *others = map(site.machine, ("nas", "desk", "attic"))
    follow(nas, blocks_under("setting-up.md", "One laptop and one NAS")[0])
    files = [f"Pictures/{number}.jpg" for number in range(6)]
    for key in files:
        nas.store(key)

    follow(nas, *blocks_under("machines.md", "From one machine to three"))
    for machine in others:
        add_machine(machine, nas)
    await_connected(nas, *others)
    nas.await_health()
    assert nas.status()["copies"] == 3

    follow(nas, *blocks_under("machines.md", "From three machines to one"))
    for machine in others:
        follow(nas, *blocks_under("machines.md", "Removing a machine"), OLD=machine.status()["name"])
    assert all(map(nas.reads, files))


def test_a_laptop_and_a_nas_get_a_vault_and_a_witness(linux, site):
    """Takes long, because it runs the blocks of four guides on three nodes."""
    nas, laptop, vault, witness = map(site.machine, ("nas", "laptop", "vault", "witness"))
    (init, *on_nas), on_laptop = blocks_under("setting-up.md", "One laptop and one NAS")
    follow(nas, [init])
    invitation = invitation_in(follow(nas, on_nas))
    (laptop.home / "Documents").mkdir()
    (laptop.home / "Documents/letter.txt").write_text("a letter")
    try:
        follow(laptop, on_laptop, invitation)
        nas.await_output("dfs-core cat Documents/letter.txt", "a letter")
    finally:
        stop_sync_service(laptop)

    add_vault(vault, nas)
    await_connected(nas, vault)
    follow(nas, *blocks_under("vaults.md", "Keeping three copies at home"))
    two_copies, invite = blocks_under("setting-up.md", "Two machines and a witness")
    add_machine(witness, nas, two_copies + invite)
    await_connected(nas, vault, witness)

    node = nas.status()["node"]
    for machine, page, heading in (
        (nas, "setting-up.md", "Operators"),
        (nas, "setting-up.md", "Zones"),
        (nas, "operating.md", "Quiet hours"),
        (nas, "recovery-sheet.md", "Keeping it"),
        (vault, "vaults.md", "Deleting held chunks early"),
        (nas, "space.md", "Freeing space"),
        (nas, "space.md", "Copies for each folder"),
        (nas, "space.md", "Quotas"),
    ):
        for block in blocks_under(page, heading):
            follow(machine, block, NODE=node)
    assert "cellar" in nas.run("dfs-core layout")

    ((doctor,),) = blocks_under("troubleshooting.md", "Start with To do")
    _, findings = nas.attempt(doctor)  # it fails if the temporary directory is in memory
    assert "the sheet is in a safe place" in findings
    nas.await_health()
