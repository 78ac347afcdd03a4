"""The holder of the shared address and a spare, crossed with their faults. All cases share one cluster.

The usual run has each fault once. With `--whole`, all pairs run, and each fault on all machines at once.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import product

import pytest

from dfs_core.client import DfsError
from dfs_core.client.texts.shared_address_text import holder_text, nodes_in_state
from dfs_core.limits import INLINE_BYTES_MAX
from dfs_core.model.address_holding import HOLDER, STANDBY
from tests.process.server.address_network import FAULTS, Home, Machine, patiently
from tests.support.waiting import eventually_sync

pytestmark = [
    pytest.mark.needs("keepalived", "curl", "ip", "root", "mount", "mkfs.ext4", "sqlite3mc"),
    pytest.mark.xdist_group("address_faults"),
]

# With these faults a machine has the address only if no other does better. With the rest, it never has it.
LOWERING = {"hanging_disk", "full_disk", "no_majority"}
OF_INTERFACE = {"interface_down", "interface_renamed", "other_subnet"}
USUAL_CASES = [
    ("hanging_disk", "interface_renamed", "none"),
    ("full_disk", "dead_gateway", "none"),
    ("frozen_node", "interface_down", "none"),
    ("no_majority", "frozen_gateway", "none"),
    ("dead_disk", "locked_node", "none"),
    ("dead_node", "other_subnet", "none"),
    ("other_subnet", "other_subnet", "other_subnet"),
]


def pytest_generate_tests(metafunc):
    if "faults" in metafunc.fixturenames:
        pairs = [(*pair, "none") for pair in product(FAULTS, repeat=2)]
        whole = [*((each,) * 3 for each in FAULTS if each != "none"), *pairs]
        metafunc.parametrize("faults", whole if metafunc.config.option.whole else USUAL_CASES, ids="-".join)


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    with ExitStack() as stack:
        yield Home(tmp_path_factory.mktemp("home"), stack)


def untruths(home: Home, faults: dict[Machine, str]) -> list[str]:
    """Return what is wrong with the place of the address, with `status`, or with the list of problems."""
    broken = {machine.name: fault for machine, fault in faults.items() if fault != "none"}
    well = {machine.name for machine in home.machines} - set(broken)
    if any(fault.endswith("disk") for fault in broken.values()):
        use_disks(home)
    holders = {machine.name for machine in home.holders()}
    status = patiently(home.client.status)
    said_holders, said_spares = ({each.name for each in nodes_in_state(status.peers, s)} for s in (HOLDER, STANDBY))
    names = {peer.node[:12]: peer.name for peer in status.peers}
    listed = {(each.kind, *map(names.get, each.nodes)) for each in status.problems if each.kind.startswith("address_")}

    candidates = well or {name for name, fault in broken.items() if fault in LOWERING}
    seen_holders = {name for name in holders if broken.get(name) != "no_majority"}
    true_problems = {("address_unusable", name) for name, fault in broken.items() if fault in OF_INTERFACE}
    if not holders and sum(peer.liveness in ("self", "up") for peer in status.peers) >= 3:
        true_problems.add(("address_unheld",))
    # Once most voters are full, nothing is added, so the last of them may go on following the log.
    may_stand_by = set(broken) if not well and "full_disk" in broken.values() else set()
    line = holder_text(status.shared_address, status.peers)
    claims = {
        f"the address is on {holders}": holders <= candidates and len(holders) == min(1, len(candidates)),
        f"status says '{line}'": said_holders == seen_holders and said_spares - may_stand_by == well - holders,
        f"the problems are {listed}": listed == true_problems,
    }
    if wrong := [claim for claim, holds in claims.items() if not holds]:
        return wrong
    return [error] if well and (error := home.device_error()) else []


def use_disks(home: Home) -> None:
    """Let the log grow. A disk's fault shows only in a write, and a full one has some unused pages left."""
    with suppress(DfsError):
        for _ in range(5):
            home.client.store("filler", os.urandom(INLINE_BYTES_MAX))


def until_true(home: Home, faults: dict[Machine, str]) -> None:
    eventually_sync(lambda: untruths(home, faults), lambda found: not found)


def holder_first(home: Home) -> list[Machine]:
    """Wait until all machines are well, and return them."""
    until_true(home, {})
    return sorted(home.machines, key=lambda machine: not machine.has_address())


def test_the_address_is_on_a_machine_that_serves_and_the_cluster_tells_the_truth(home, faults):
    assigned = dict(zip(holder_first(home), faults, strict=True))
    with ExitStack() as stack:
        for machine, fault in reversed(assigned.items()):
            stack.enter_context(FAULTS[fault](machine))
        until_true(home, assigned)
        assert faults[0] != "none" or next(iter(assigned)).has_address(), "a spare's fault has moved the address"


# This stays the last test, because it changes the configuration of one machine.
def test_install_refuses_a_device_beside_the_holder_and_mends_a_renamed_interface(home):
    holder, spare, third = holder_first(home)
    with home.phone_with_address():
        code, output = spare.dfs("shared-address", "install")
    assert code == 2 and "a machine outside the cluster has" in output, output

    with FAULTS["interface_renamed"](spare):
        spare.stop_keepalived()
        with ThreadPoolExecutor(1) as thread:
            installing = thread.submit(spare.dfs, "shared-address", "install")
            eventually_sync(lambda: "dev eth1" in spare.config.read_text() or installing.done())
            spare.start_keepalived()
            code, output = installing.result()
        assert code == 0 and "warning" not in output, output
        with FAULTS["interface_down"](holder), FAULTS["interface_down"](third):
            eventually_sync(lambda: spare.has_address() and not home.device_error())
