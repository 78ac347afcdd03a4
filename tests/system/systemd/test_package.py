"""Install the Debian package on three machines as the quick start says, and follow them through their life.

The tests share the machines, and each leaves the cluster healthy. They take a minute or less each, and mostly wait for
systemd and apt.
"""

import re
import shlex
import time
from typing import NamedTuple

import pytest

from dfs_core import __version__

from . import manual
from .checks import PICTURES, assert_synced, checksums, install, invitations, newer_package, process_of
from .images import DEBIAN_12, DEBIAN_13
from .machines import ADMIN, SHARE, Machine, Network, eventually, on_each

ON_DISK = "/mnt/data/dfs"
LOGOUT_S = 15  # logind stops a user's services 10 s after the last logout


class Cluster(NamedTuple):
    server: Machine  # Debian 12, without polkitd
    laptop: Machine  # Debian 13
    nas: Machine  # Debian 12, with the node on its second disk

    def wait_until_healthy(self) -> None:
        on_each(self, lambda machine: machine.soon("dfs-core health"))

    def data_dir(self, machine: Machine) -> str:
        return machine.run(f"test -d {ON_DISK} && echo {ON_DISK} || echo /var/lib/dfs")


@pytest.fixture(scope="module")
def installation(network: Network) -> tuple[Cluster, dict[Machine, str]]:
    """The cluster of the quick start, and the warnings that each machine has logged during its installation."""
    cluster = Cluster(
        network.boot("server", DEBIAN_12), network.boot("laptop", DEBIAN_13), network.boot("nas", DEBIAN_12)
    )
    for machine in cluster:
        machine.run("! command -v python3")
    on_each(cluster, install)
    for_laptop, for_nas = invitations(cluster.server.login(manual.FIRST_MACHINE))
    cluster.laptop.login(manual.OTHER_MACHINE.replace(manual.INVITATION, for_laptop))
    cluster.nas.login(f"{manual.OTHER_MACHINE.replace(manual.INVITATION, for_nas)} --data-dir {ON_DISK}")
    cluster.server.run(f"mkdir {PICTURES}; head -c 9000000 /dev/urandom >{PICTURES}/first.jpg", ADMIN)
    add_folder = f"{manual.ADMIT_USER}\n{manual.ADD_FOLDER}"
    cluster.server.login(add_folder)
    cluster.server.soon("dfs-core stat Pictures/first.jpg")  # 'folder add' asks if the folder exists nowhere yet
    on_each((cluster.laptop, cluster.nas), lambda machine: machine.login(add_folder))
    cluster.wait_until_healthy()
    return cluster, {machine: warnings(machine) for machine in cluster}


@pytest.fixture
def cluster(installation: tuple[Cluster, dict[Machine, str]]) -> Cluster:
    installation[0].wait_until_healthy()
    return installation[0]


def warnings(machine: Machine, since: str = "@0") -> str:
    """Return the warnings and errors of the node and of the sync service, and those of systemd about them."""
    journal = f"journalctl --quiet --priority=warning --since={since}"
    return machine.run(
        f"{journal} --unit=dfs; {journal} _SYSTEMD_USER_UNIT=dfs-folders.service + USER_UNIT=dfs-folders.service"
    )


def test_a_good_installation_logs_no_warning(installation):
    cluster, logged = installation
    # On a busy host, a node can need over 10 s from its join to its first connection. The others rightly report that.
    slow_start = re.compile(r"the cluster is DEGRADED \(before: HEALTHY\); 1 node cannot be reached: (laptop|nas) ")
    for machine in cluster:
        assert [line for line in logged[machine].splitlines() if not slow_start.search(line)] == []
        assert "dfs-core[" in machine.run("journalctl --unit=dfs --priority=info")


def test_systemd_accepts_the_units_and_rates_the_node_as_confined(cluster):
    for machine in cluster:
        assert machine.run("systemd-analyze verify --generators dfs.service 2>&1") == ""
        assert machine.login("systemd-analyze --user verify dfs-folders.service 2>&1") == ""
        rating = re.search(r"exposure level for dfs.service: ([\d.]+)", machine.run("systemd-analyze security dfs"))
        assert rating and float(rating[1]) <= 1.8, machine


def test_root_and_members_of_the_group_store_their_private_files(cluster):
    for machine in cluster:
        for user, sudo in ((ADMIN, ""), ("root", "sudo ")):
            name = f"{machine}-{user}.txt"
            machine.run(f"umask 077; echo private to {name} >/home/{ADMIN}/{name}", user)
            machine.login(f"{sudo}dfs-core store {name}; {sudo}dfs-core retrieve {name} -o {name}.back")
            assert machine.run(f"cd /home/{ADMIN}; cmp {name} {name}.back; stat -c %U {name}.back") == user
            assert cluster.laptop.login(f"dfs-core cat {name}") == f"private to {name}"


def test_other_users_cannot_use_the_node_until_they_join_the_group(cluster):
    for machine in (cluster.laptop, cluster.nas):
        machine.run("echo mine >bob.txt", "bob")
        for command in ("ls", "store bob.txt", f"ls --data-dir {cluster.data_dir(machine)}"):
            refused = machine.attempt(f"dfs-core {command}", "bob", login=True)
            assert refused.returncode != 0 and refused.stdout == ""
            assert "usermod -aG dfs bob" in refused.stderr
    cluster.nas.login(manual.ADD_TO_GROUP.replace("NAME", "bob"))
    cluster.nas.login("dfs-core store bob.txt", "bob")


def test_only_root_reads_the_secrets(cluster):
    for machine in cluster:
        files = machine.run(f"find {cluster.data_dir(machine)} -type f").splitlines()
        assert any("/secrets/" in file for file in files)
        machine.login("sudo dfs-core recovery show")
        for user in (ADMIN, "carol"):
            assert machine.run(f"for file in {' '.join(files)}; do [ ! -r $file ] || echo $file; done", user) == ""
            refused = machine.attempt("dfs-core recovery show", user, login=True)
            assert refused.returncode != 0 and refused.stdout == ""


def assert_nobody_is_logged_in(machine: Machine) -> None:
    machine.run(f"! pgrep --full '^sshd.*: {ADMIN}'")


def test_nodes_and_synced_folders_go_on_after_the_logout(cluster):
    time.sleep(LOGOUT_S)
    for machine in cluster:
        assert_nobody_is_logged_in(machine)
    assert_synced(*cluster)


def test_nodes_and_synced_folders_come_back_after_a_reboot_without_a_login(cluster):
    on_each(cluster, Machine.shut_down)
    on_each(cluster, Machine.start)
    assert_synced(cluster.nas, cluster.server, cluster.laptop)
    cluster.wait_until_healthy()
    for machine in cluster:
        machine.run("! journalctl --boot | grep 'Accepted publickey'")


@pytest.mark.parametrize("signal", ["KILL", "HUP"])
def test_the_services_are_restarted_after_a_signal(cluster, signal):
    services = [
        (machine, unit, user)
        for machine in (cluster.server, cluster.laptop)
        for unit, user in (("dfs", "root"), ("dfs-folders", ADMIN))
    ]
    before = {service: process_of(*service) for service in services}
    for (machine, _, _), process in before.items():
        assert process != 0
        machine.run(f"kill -{signal} {process}")

    def check_restarted() -> None:
        for service, process in before.items():
            assert process_of(*service) not in (0, process), service

    eventually(check_restarted)
    assert_synced(*cluster)


def test_the_journal_tells_warnings_from_other_lines(cluster):
    since = cluster.server.run("date +@%s")
    for change in ("echo 'mdns = \"off\"' >node.toml", "rm node.toml"):
        cluster.server.run(f"cd /var/lib/dfs; {change}")
        cluster.server.login("sudo dfs-core service restart")
    assert "node.toml was missing or damaged" in warnings(cluster.server, since)
    assert __version__ in cluster.server.run(f"journalctl --unit=dfs --since={since}")
    assert __version__ not in warnings(cluster.server, since)


def assert_waits_for_the_disk(machine: Machine) -> None:
    """Check that the node is not running, names the reason, and has written nothing below the mount point.

    Nobody logs in here, because at each login systemd mounts the available disks of /etc/fstab again.
    """
    assert process_of(machine, "dfs") == 0
    for command, user in (("dfs-core service status", "root"), ("dfs-core status", ADMIN)):
        failed = machine.attempt(command, user)
        assert failed.returncode != 0
        assert "/mnt/data" in failed.stdout + failed.stderr and "mount" in failed.stdout + failed.stderr
        assert "dfs-core init" not in failed.stdout + failed.stderr
    assert machine.run("ls -A /mnt/data") == ""


@pytest.mark.parametrize("reboots", [True, False], ids=["late at boot", "mounted again"])
def test_the_node_starts_when_its_disk_is_mounted(cluster, reboots):
    cluster.nas.run(f"mkdir -p /srv/copy; cp -a {ON_DISK}/marker /srv/copy")
    cluster.nas.unplug_disk()
    try:
        if reboots:
            cluster.nas.reboot()
        assert_waits_for_the_disk(cluster.nas)
        refused = cluster.nas.attempt("dfs-core service install --system --data-dir /srv/copy")
        assert refused.returncode != 0 and f"Mount the disk of {ON_DISK}" in refused.stderr
    finally:
        cluster.nas.plug_disk()
    cluster.wait_until_healthy()
    assert_synced(*cluster)


def test_the_disk_cannot_be_unmounted_while_the_node_uses_it(cluster):
    nas, before = cluster.nas, process_of(cluster.nas, "dfs")
    refused = nas.attempt("umount /mnt/data")
    assert refused.returncode != 0 and "busy" in refused.stderr
    assert process_of(nas, "dfs") == before != 0
    for unmount in ("systemctl stop dfs; umount /mnt/data", "umount --lazy /mnt/data"):
        nas.run(unmount)
        eventually(lambda: assert_waits_for_the_disk(nas))
        nas.run("mount /mnt/data")
        cluster.wait_until_healthy()


def test_a_node_moves_to_another_disk(cluster):
    cluster.server.login(manual.MOVE_TO_DISK)
    cluster.wait_until_healthy()
    cluster.server.run("rm -r /var/lib/dfs.old")
    cluster.server.reboot()
    assert ON_DISK in cluster.server.soon("dfs-core status", ADMIN)
    assert_synced(*cluster)


def test_the_gateway_of_a_system_node_serves_http_and_then_https(cluster):
    nas, request = cluster.nas, r"printf 'GET / HTTP/1.1\r\nHost: nas\r\nConnection: close\r\n\r\n'"
    original = nas.run(f"cat {ON_DISK}/node.toml || true")

    def configure(lines: str) -> None:
        nas.run(f"printf '%s\\n' {shlex.quote(lines)} {shlex.quote(original)} >{ON_DISK}/node.toml")
        nas.login(manual.RESTART_SYSTEM_NODE)

    configure(manual.HTTP_SETTINGS)
    assert "AccessDenied" in nas.soon(f"exec 3<>/dev/tcp/127.0.0.1/7480; {request} >&3; cat <&3")
    configure(manual.HTTPS_SETTINGS + '\ndrive = "0.0.0.0:7443"')
    authority = nas.soon(f"cat {ON_DISK}/certificates/1/authority.crt")
    assert ":7443 on " in nas.soon("dfs-core doctor | grep 'ok  *drive'", ADMIN)
    cluster.laptop.run(f"echo {shlex.quote(authority)} >gateway.crt", ADMIN)
    client = "openssl s_client -quiet -CAfile gateway.crt -verify_hostname nas -verify_return_error"
    cluster.laptop.soon(f"{request} | {client} -connect {nas.address}:7480 | grep AccessDenied", ADMIN)


def test_an_upgrade_of_the_package_restarts_the_node_and_the_sync_service(cluster, network):
    (package,) = network.share.glob("*.deb")
    newer_package(package, network.share / "newer")
    for machine in (cluster.laptop, cluster.nas):
        services = (("dfs", "root"), ("dfs-folders", ADMIN))
        before = [process_of(machine, *service) for service in services]
        install(machine, manual.UPGRADE, f"{SHARE}/newer")
        assert machine.run("dpkg-query --show dfs").endswith("+1")
        for service, old in zip(services, before, strict=True):
            new = process_of(machine, *service)
            assert old != 0 and new not in (0, old), (machine, service)
            assert "(deleted)" not in machine.run(f"readlink /proc/{new}/exe")
        cluster.wait_until_healthy()
    assert_synced(*cluster)


@pytest.mark.parametrize(("name", "removal"), [("laptop", manual.REMOVE), ("nas", manual.PURGE)])
def test_a_removal_keeps_the_data_and_a_new_installation_brings_the_node_back(cluster, name, removal):
    machine = getattr(cluster, name)
    secrets = f"find {cluster.data_dir(machine)}/secrets -type f | sort | xargs sha256sum"
    before = machine.run(secrets), checksums(machine)
    machine.login(removal)
    machine.run("! pgrep --full 'dfs[-_]core'")
    machine.run("test ! -e /usr/lib/dfs")
    assert (machine.run(secrets), checksums(machine)) == before
    if removal == manual.PURGE:  # the sync service is still enabled, but has no program
        machine.reboot()
        show = "XDG_RUNTIME_DIR=/run/user/$UID systemctl --user show dfs-folders --value --property"
        machine.soon(f'test "$({show}=ConditionTimestampMonotonic)" -gt 0', ADMIN)
        assert machine.run(f"{show}=ActiveState; {show}=NRestarts", ADMIN).split() == ["inactive", "0"]

    install(machine)
    if removal == manual.PURGE:
        machine.login(manual.START_AFTER_PURGE)
    cluster.wait_until_healthy()
    assert machine.run(secrets) == before[0]
    assert_synced(*cluster)
