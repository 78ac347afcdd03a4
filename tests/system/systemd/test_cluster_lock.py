"""Three machines under the cluster lock, as system services: they return from a power cut, and one alone does not."""

import pytest

from . import manual
from .checks import install, invitations
from .images import DEBIAN_12
from .machines import Machine, Network, on_each
from .test_autolock import OWN_KERNEL, unlocked_by

NOTE = "a secret note"


def new_machine(network: Network, name: str) -> Machine:
    machine = network.boot(name, DEBIAN_12)
    machine.run(OWN_KERNEL)
    install(machine)
    return machine


def join(machine: Machine, inviter: Machine) -> None:
    (invitation,) = invitations(inviter.run("dfs-core invite"))
    machine.login(manual.OTHER_MACHINE.replace(manual.INVITATION, invitation))


@pytest.fixture(scope="module")
def machines(network: Network) -> list[Machine]:
    first, *others = machines = [new_machine(network, name) for name in ("desk", "attic", "cellar")]
    first.run("dfs-core init --system")
    for machine in others:
        join(machine, first)
    first.soon(f"echo {NOTE} | dfs-core put - --key note.txt")
    sheet = first.soon("dfs-core lock --new-sheet -")
    assert "the cluster is locked" in first.login(f"sudo dfs-core lock --yes <<'SHEET'\n{sheet}\nSHEET")
    return machines


def assert_works(*machines: Machine) -> None:
    for machine in machines:
        machine.soon(f"date | dfs-core put - --key {machine.name}")
        assert machine.soon("dfs-core cat note.txt") == NOTE
        assert unlocked_by(machine)


def test_all_machines_return_from_a_power_cut(machines):
    on_each(machines, Machine.cut_power)
    on_each(machines, Machine.start)
    assert_works(*machines)


def test_one_machine_stays_locked_until_a_second_one_has_power(machines):
    desk, attic, _ = machines
    on_each(machines, Machine.cut_power)
    attic.start()
    attic.soon("systemctl show --property=StatusText dfs | grep 'is locked.*desk would unlock it, but is off'")
    assert attic.attempt("dfs-core cat note.txt").returncode == 18
    desk.start()
    assert_works(desk, attic)


def test_the_replacement_of_a_dead_machine_and_one_other_return_from_a_power_cut(machines, network):
    desk, attic, _ = machines
    join(new := new_machine(network, "new"), desk)
    desk.run("dfs-core remove cellar --yes")
    new.soon("dfs-core health")
    on_each((desk, attic, new), Machine.cut_power)
    on_each((attic, new), Machine.start)
    assert_works(attic, new)
