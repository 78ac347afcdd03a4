"""Back up a laptop with the systemd timer of docs/home-backup.md.

A container cannot sleep, so the laptop is switched off instead. It has no desktop: its `notify-send` writes to a file.
"""

import shlex

import pytest

from . import manual
from .checks import invitations
from .images import DEBIAN_12
from .machines import ADMIN, SHARE, Machine, Network, on_each

UNITS = ".config/systemd/user"
NOTIFICATIONS = "/var/tmp/notifications"
SERVICE = "systemctl --user show dfs-backup.service --value --property"


def write(path: str, text: str) -> str:
    return f"printf %s {shlex.quote(text)} >{path}"


@pytest.fixture(scope="module")
def machines(network: Network) -> tuple[Machine, Machine]:
    """A server with a node, and a laptop that is its operator and has made one backup."""
    server, laptop = network.boot("server", DEBIAN_12), network.boot("laptop", DEBIAN_12)
    on_each((server, laptop), lambda machine: machine.login(f"cd {SHARE}\n{manual.INSTALL}"))
    server.login(manual.FIRST_MACHINE)
    (invitation,) = invitations(server.login(f"sudo {manual.INVITE_OPERATOR}"))
    laptop.login(manual.JOIN_AS_OPERATOR.replace(manual.INVITATION, invitation))
    notify = "/usr/local/bin/notify-send"
    laptop.run(write(notify, f'#!/bin/sh\necho "$@" >>{NOTIFICATIONS}\n') + f"; chmod +x {notify}")
    laptop.run(f"mkdir -p {UNITS}; mkfifo pipe; {write('.dfsignore', manual.BACKUP_EXCLUSIONS)}", ADMIN)
    for name, text in manual.TIMER_FILES.items():
        laptop.run(write(f"{UNITS}/{name}", text), ADMIN)
    laptop.login(manual.START_TIMER)
    return server, laptop


def test_a_missed_night_is_caught_up_silently_when_the_network_is_back(machines):
    server, laptop = machines
    before = server.run(manual.LAST_BACKUP)
    laptop.run("echo evening >letter.txt", ADMIN)
    laptop.run("touch -c -d '2 days ago' .local/share/systemd/timers/stamp-dfs-backup.timer", ADMIN)  # its last run
    laptop.reboot()
    laptop.soon("ip address show host0 | grep 'inet '")
    laptop.run("ip link set host0 down")
    laptop.login(f"""
        timeout 120 sh -c 'until pgrep -u $USER -fx "sleep [1-9][0-9]*"; do sleep 0.2; done'  # an attempt has failed
        sudo ip link set host0 up
        while [ $({SERVICE} ActiveState) = activating ]; do sleep 1; done
        [ $({SERVICE} Result) = success ]
    """)
    assert server.run("dfs-core cat backups/laptop/letter.txt") == "evening"
    assert server.run(manual.LAST_BACKUP) != before
    laptop.run(f"test ! -e {NOTIFICATIONS}")


def test_a_failure_is_shown_on_the_desktop_and_does_not_count_as_a_backup(machines):
    server, laptop = machines
    before = server.run(manual.LAST_BACKUP)
    laptop.run("echo secret >unreadable; chmod 0 unreadable", ADMIN)
    laptop.login(f"if systemctl --user start dfs-backup.service; then exit 1; fi; [ $({SERVICE} ExecMainStatus) = 5 ]")
    advice = laptop.run(f"cat {NOTIFICATIONS}").partition("See: ")[2]
    assert "unreadable: Permission denied" in laptop.login(advice)
    assert server.run(manual.LAST_BACKUP) == before
    laptop.run(f"rm {NOTIFICATIONS} /home/{ADMIN}/unreadable")
