"""An ordinary user with sudo builds and runs a cluster of three machines with nothing but `dfs-tui`, at 80 x 24.

Commands of root only install the package, cause the faults, and check the results.
"""

import base64
import re
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.terminal import Terminal

from . import manual
from .images import DEBIAN_12, DEBIAN_13
from .machines import ADMIN, SHARE, Machine, Network, on_each

PASSWORD = "correct-horse"
ENTER, ESCAPE, CTRL_C, PALETTE = "\r", "\x1b", "\x03", "\x10"
PROMPT, PAUSE = "[sudo] password for", "Press enter to return"


def install(machine: Machine) -> None:
    """Install the package. From then on, sudo asks for a password each time."""
    machine.login(f"cd {SHARE}\n{manual.INSTALL}")
    machine.run(f"echo {ADMIN}:{PASSWORD} | chpasswd")
    machine.run(
        f"printf '{ADMIN} ALL=(ALL) ALL\\nDefaults timestamp_timeout=0,passwd_tries=1\\n' >/etc/sudoers.d/admin"
    )


class Dashboard:
    """`dfs-tui` in a login of the user."""

    def __init__(self, machine: Machine, program: str = "dfs-tui") -> None:
        self.machine = machine
        self.terminal: Terminal = machine.terminal(program)
        self._read_to = 0

    def at(self, text: str, keys: str = "") -> None:
        """Wait until the screen shows `text`, and then press `keys`."""
        self.terminal.sees(text)
        self.terminal.wait_for_dialog()
        self.terminal.press(keys)

    def prints(self, pattern: str) -> re.Match[bytes]:
        """Wait for the next output that matches. The screen would also show the output of earlier commands."""
        search = re.compile(pattern.encode()).search
        self.terminal.until(lambda: bool(search(self.terminal.raw, self._read_to)), repr(pattern))
        found = search(bytes(self.terminal.raw), self._read_to)
        assert found is not None
        self._read_to = found.end()
        return found

    def sudo(self, typed: str = PASSWORD + ENTER) -> None:
        self.prints(re.escape(PROMPT))
        # sudo misses a Ctrl+C that comes between its prompt and its read.
        self.machine.soon("pgrep --runstates S -x sudo")
        self.terminal.child.send(typed)

    def returns_after(self, message: str) -> None:
        self.prints(message)
        self.prints(PAUSE)
        self.terminal.press(ENTER)

    def close_dialog(self, text: str) -> None:
        self.at(text)
        self.terminal.answer(ESCAPE, text)

    def invite(self) -> str:
        """Return the invitation that the dashboard puts on the terminal's clipboard."""
        self.terminal.press("A")
        self.at("Make the invitation", ENTER)
        self.sudo()
        self.at("Waiting for the machine", "c")
        return base64.b64decode(self.prints(r"\x1b\]52;c;([\w+/=]+)\a")[1]).decode()

    def leave_practice(self, *, joins: bool) -> None:
        """Choose one of the last rows of To do."""
        self.at("HEALTHY  nodes 3/3")
        self.at("(practice)", "C")
        self.at("Join with an invitation", "Gk" if joins else "Gkk")
        self.at("enter: Join" if joins else "enter: Create", ENTER)

    def open_join_form(self) -> None:
        self.leave_practice(joins=True)
        self.at("(*) system service")

    def submit(self, invitation: str) -> None:
        self.terminal.paste(invitation)
        self.at("becomes a full node", ENTER)
        self.sudo()

    def quit(self) -> None:
        self.terminal.press("q")
        assert self.terminal.leaves() == 0
        assert b"Traceback" not in self.terminal.raw


@contextmanager
def closed_port(machine: Machine) -> Iterator[None]:
    """Drop the node's answers to new connections, as a firewall would."""
    machine.run("ip rule add sport 7420 blackhole")
    yield
    machine.run("ip rule del sport 7420 blackhole")


def create_despite_mistakes(first: Dashboard) -> None:
    first.leave_practice(joins=False)
    first.at("(*) system service", ENTER)
    first.sudo(f"wrong{ENTER}")
    first.returns_after("incorrect password")
    first.at("No cluster was created", ENTER)
    first.sudo(CTRL_C)
    first.returns_after("Interrupted")
    first.at("No cluster was created", ENTER)
    first.sudo()
    first.sudo()  # for the membership of the group


def save_and_confirm_sheet(first: Dashboard) -> None:
    first.at("Show it", "v")
    first.sudo()
    first.at("Hide it")
    first.at("dfsr1", "s")
    first.at("No USB stick was found", f"~/recovery-sheet.txt{ENTER}")
    first.at("Run it", ENTER)
    first.sudo()
    first.returns_after("Done")
    first.at("It is kept safe", "c")
    first.machine.soon("""dfs-core status --json | grep '"recovery_confirmed": *true'""")
    first.machine.run("dfs-core recovery check recovery-sheet.txt", ADMIN)


def join_despite_faults(first: Dashboard, second: Dashboard) -> str:
    expired = first.machine.run("dfs-core invite --expires 1s; sleep 2")
    invitation = first.invite()
    second.open_join_form()
    second.submit(expired)
    second.returns_after("has expired")
    second.at("has not joined")
    with closed_port(first.machine):
        second.submit(f"sudo dfs-core join {invitation} --system")
        second.returns_after("firewall")
        second.at("has not joined", ENTER)
        second.sudo()
        processes = second.machine.soon("ss -Htn state syn-sent | grep :7420; ps axeww")
        second.terminal.press(CTRL_C)
        assert " join - " in processes
        assert invitation not in processes
        second.returns_after("(?i)interrupted")
    second.at("has not joined", ENTER)
    second.sudo()
    second.sudo()
    second.at("nodes 2/2")
    first.close_dialog("You can close this dialog")
    return invitation


def join_in_two_sessions(first: Dashboard, machine: Machine) -> Dashboard:
    """Interrupt the setup after the node has joined, and complete it in another dashboard."""
    third = Dashboard(machine)
    third.open_join_form()
    third.submit(first.invite())
    third.sudo(CTRL_C)
    third.returns_after("Interrupted")
    third.at("is not ready")
    third.quit()
    third = Dashboard(machine)
    third.at("You may not use this machine's node yet", ENTER)
    third.at("added to the group dfs", ENTER)
    third.sudo()
    third.at("nodes 3/3")
    first.close_dialog("You can close this dialog")
    return third


def read_log_and_start(second: Dashboard) -> None:
    second.machine.run("systemctl stop dfs")
    second.at("Start the node", "l")
    second.sudo()
    second.close_dialog("Stopped dfs.service")
    second.terminal.press("S")
    second.at("Its service starts", ENTER)
    second.sudo()
    second.at("HEALTHY")


def test_a_cluster_is_created_joined_used_and_shrunk_in_the_dashboard(network: Network) -> None:
    machines = [network.boot("desk", DEBIAN_12), network.boot("nas", DEBIAN_13), network.boot("attic", DEBIAN_12)]
    desk, nas, attic = machines
    on_each(machines, install)

    first = Dashboard(desk)
    create_despite_mistakes(first)
    save_and_confirm_sheet(first)
    second = Dashboard(nas)
    invitation = join_despite_faults(first, second)
    join_in_two_sessions(first, attic).quit()
    for machine in machines:
        machine.run("systemctl is-enabled dfs; systemctl is-active dfs")
        machine.soon(f"! pgrep -u {ADMIN} -f 'dfs_core node'")  # the practice nodes
        assert not re.search("(?i)dfs1-[a-z2-7]{20}|dfsr1", machine.run("journalctl"))
        machine.run(f"! grep -rF {invitation} /home /var/lib/dfs /tmp")

    desk.run("echo 'a letter' >letter.txt", ADMIN)
    first.at("HEALTHY")
    first.terminal.paste(f"/home/{ADMIN}/letter.txt")
    first.at("enter Store", ENTER)
    second.at("letter.txt")
    read_log_and_start(second)

    desk.soon("dfs-core health")
    attic.shut_down()
    first.at("nodes 2/3", f"2g{PALETTE}remove node{ENTER}")
    first.at("Destroyed, or with me", "d")
    first.at("attic leaves the cluster", f"attic{ENTER}")
    first.at("Removed attic")
    second.at("nodes 2/2")
    assert nas.run("dfs-core cat letter.txt", ADMIN) == "a letter"
    first.quit()
    second.quit()


def test_an_installation_in_a_private_home_gets_a_service_of_the_user(network: Network) -> None:
    machine = network.boot("laptop", DEBIAN_13)
    machine.run(f"dpkg-deb --extract {SHARE}/dfs_*.deb own", ADMIN)
    programs = "own/usr/lib/dfs/bin"
    dashboard = Dashboard(machine, f"{programs}/dfs-tui")
    dashboard.leave_practice(joins=False)
    dashboard.at("(*) service of your user", ENTER)
    dashboard.close_dialog("Show it")
    dashboard.terminal.press("l")
    dashboard.close_dialog("Started dfs.service")
    dashboard.quit()
    machine.reboot()
    machine.soon(f"{programs}/dfs-core status", ADMIN)


def restore_in_two_sessions(machine: Machine, vault: Machine, sheet: str) -> Dashboard:
    """Give up the missing node, close the terminal at the question of the restore, and repeat it in another."""

    def restore(dashboard: Dashboard) -> None:
        dashboard.at("Only if all full nodes are lost", f"{vault.address}{ENTER}")
        dashboard.sudo()
        dashboard.prints("paste the recovery sheet")
        dashboard.terminal.wait_for_dialog()
        dashboard.terminal.child.send(sheet)
        dashboard.prints("Type 'yes'")

    dashboard = Dashboard(machine)
    dashboard.at("node is missing", f"j{ENTER}")
    dashboard.at("Give up the old node?", "y")
    dashboard.sudo()
    restore(dashboard)
    dashboard.terminal.child.close(force=True)
    machine.attempt("pkill -HUP -f '[d]fs_core recovery restore'")  # sudo does not always pass a hangup on
    machine.soon("! pgrep -f '[r]ecovery restore'")  # until it has ended, it holds the data directory
    dashboard = Dashboard(machine)
    dashboard.at("▸ Restore from a vault", ENTER)
    dashboard.sudo()  # to look into the directory
    restore(dashboard)
    dashboard.terminal.press(f"yes{ENTER}")
    dashboard.returns_after("Done")
    dashboard.at("files 1")
    dashboard.at("nodes 2/2")  # only then does the vault trust the restored node, as when that removes it
    return dashboard


def test_a_lost_system_node_is_restored_and_a_removed_one_joins_again(network: Network) -> None:
    study, shed = machines = [network.boot("study", DEBIAN_13), network.boot("shed", DEBIAN_12)]
    on_each(machines, install)
    study.run("dfs-core init >/dev/null && dfs-core settings copies 1")
    shed.run(f"dfs-core join {study.run('dfs-core invite --role vault 2>/dev/null')}")
    on_each(machines, lambda machine: machine.run(f"usermod -aG dfs {ADMIN}"))
    study.run("echo 'a letter' >/tmp/letter.txt && dfs-core put /tmp/letter.txt && dfs-core recovery snapshot")
    study.run("dfs-core recovery export /tmp/sheet.txt")
    study.soon("dfs-core recovery drill /tmp/sheet.txt | grep '^OK.* 1 file'")
    study.run("systemctl stop dfs && find /var/lib/dfs -mindepth 1 -delete; systemctl start dfs || true")
    restore_in_two_sessions(study, shed, study.run("cat /tmp/sheet.txt") + ENTER).quit()
    assert study.run("dfs-core cat letter.txt", ADMIN) == "a letter"

    study.soon("dfs-core remove shed --yes --force")
    shed.soon("systemctl is-failed dfs")
    chunks = shed.run("find /var/lib/dfs/chunks /var/lib/dfs/packs -type f -size +0 | sort || true")
    dashboard = Dashboard(shed)
    dashboard.at("was removed from the cluster", ENTER)
    dashboard.sudo()  # to look into the directory
    dashboard.at("a vault or a witness")
    dashboard.terminal.paste(study.run("dfs-core invite --role vault 2>/dev/null"))
    dashboard.terminal.press(ENTER)
    dashboard.sudo()
    dashboard.sudo(CTRL_C)  # at the start of the service, which still reports the removal
    dashboard.returns_after("Interrupted")
    dashboard.at("▸ Join again", ENTER)
    dashboard.sudo()
    dashboard.at("▸ Start the node", ENTER)
    dashboard.at("Its service starts", ENTER)
    dashboard.sudo()
    dashboard.at("nodes 2/2")
    dashboard.quit()
    shed.run(f"ls {' '.join(chunks.split())}")
