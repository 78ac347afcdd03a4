"""Debian machines with a real systemd, logind, journal and sshd, which systemd-nspawn boots on a private network.

All machines, their mounts and their network live in namespaces that end when the test process closes a pipe. The
kernel therefore removes them even if that process is killed. The machines cannot reach the host or the internet, and
write to an overlay instead of the cached image.

The machines share the host's kernel and have no udev: a late disk is a mount that waits for a unit.
"""

import ctypes
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import psutil

from tests.support.terminal import Terminal

from . import images

T = TypeVar("T")

ADMIN = "alice"  # may use sudo
USERS = (ADMIN, "bob", "carol")
SHARE = "/share"  # where each machine sees `Network.share`, read-only
PATIENCE_S = 180.0
REBOOT = 133  # the exit code of systemd-nspawn if the machine reboots

PROGRAMS = {  # each with its Debian package
    "debootstrap": "debootstrap",
    "ip": "iproute2",
    "mkfs.ext4": "e2fsprogs",
    "nsenter": "util-linux",
    "fincore": "util-linux-extra",
    "ar": "binutils",
    "git": "git",
    "chromium": "chromium",
    "certutil": "libnss3-tools",
}


def missing() -> str | None:
    """Return one line that says what the host lacks to run machines, or None."""
    if os.geteuid() != 0:
        return "these tests boot machines and need root: sudo make suite WHAT=systemd"
    if packages := [package for program, package in PROGRAMS.items() if not shutil.which(program)]:
        return f"these tests need more programs: apt install {' '.join(packages)}"
    if _cgroup_mount() is None:
        return "these tests need a mounted cgroup2 file system"
    return None


def _cgroup_mount() -> Path | None:
    return next((Path(each.mountpoint) for each in psutil.disk_partitions(all=True) if each.fstype == "cgroup2"), None)


def eventually(attempt: Callable[[], T]) -> T:
    """Repeat `attempt` until it raises no AssertionError, and return its result."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return attempt()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(1)


def on_each(machines: Sequence["Machine"], action: Callable[["Machine"], object]) -> None:
    """Do `action` on all `machines` at the same time."""
    with ThreadPoolExecutor(len(machines)) as threads:
        list(threads.map(action, machines))


# $1: the cgroup, $2: the working directory, $3: the mount point of cgroup2. `cat` is the first process of the
# namespaces, and all others end with it. systemd-nspawn expects cgroup2 at /sys/fs/cgroup, and writes to /run.
NAMESPACES = """
unshare --net --mount --pid --fork --mount-proc sh -ec '
    mount -t tmpfs none /run
    mount --bind "$0" /sys/fs/cgroup
    ip link add lan type bridge
    ip link set lan up
    echo ready
    exec cat' "$3"
find "$1" -depth -type d -delete
rm -rf --one-file-system "$2"
"""


class Network:
    """A private network and the machines on it. `close` removes all of them."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="dfs-systemd-", dir="/var/tmp"))
        self.share = self.directory / "share"
        self.share.mkdir()
        self.machines: list[Machine] = []
        own_cgroup = Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip()
        self.cgroup = Path(own_cgroup, self.directory.name)
        mount = _cgroup_mount()
        assert mount is not None
        (mount / self.cgroup).mkdir()
        self._keeper = subprocess.Popen(
            ["sh", "-c", NAMESPACES, "sh", mount / self.cgroup, self.directory, mount],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C must not interrupt the cleanup
        )
        assert self._keeper.stdout is not None
        assert self._keeper.stdout.readline() == b"ready\n", "the namespaces could not be created"
        first = psutil.Process(self._keeper.pid).children()[0].children()[0]
        self.enter = ["nsenter", f"--target={first.pid}", "--net", "--mount", "--pid"]

    def boot(self, name: str, suite: str, *, has_python: bool = False) -> "Machine":
        """Create a machine, and return it once users can log in."""
        machine = Machine(self, name, f"10.43.0.{len(self.machines) + 1}")
        self.machines.append(machine)
        machine.install(suite, has_python=has_python)
        machine.start()
        return machine

    def close(self) -> None:
        self._keeper.stdin.close()
        for machine in self.machines:
            machine.wait_until_off()
        self._keeper.wait()
        self._keeper.stdout.close()


# Runs in the new root file system before its first boot.
SETUP = r"""
echo "$NAME" >/etc/hostname
echo "$MACHINE_ID" >/etc/machine-id
printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$NAME" >/etc/hosts
: >/etc/resolv.conf
printf '[Match]\nName=host0\n[Network]\nAddress=%s/24\nLinkLocalAddressing=no\n' "$ADDRESS" \
    >/etc/systemd/network/10-lan.network
systemctl --quiet enable systemd-networkd
systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer

for user in $USERS; do
    useradd --create-home --shell /bin/bash "$user"
    chmod 700 "/home/$user"  # as Debian's installer does
done
echo "$ADMIN ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/admin
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/login_key
echo 'AuthorizedKeysFile /etc/ssh/login_key.pub' >/etc/ssh/sshd_config.d/00-login-key.conf

echo DFS_MDNS=off >>/etc/environment
echo 'Defaults env_keep += DFS_MDNS' >/etc/sudoers.d/mdns
for manager in system user; do
    mkdir -p /etc/systemd/$manager.conf.d
    printf '[Manager]\nDefaultEnvironment=DFS_MDNS=off\n' >/etc/systemd/$manager.conf.d/mdns.conf
done

# No package can be downloaded, and nobody is there to confirm.
echo 'APT { Install-Recommends false; Get::Assume-Yes true; };' >/etc/apt/apt.conf.d/90offline
printf '[global]\nno-index = true\nfind-links = %s/wheels\ncompile = false\n' "$SHARE" >/etc/pip.conf

# The machines have no udev. A disk that is plugged in late is therefore a mount that depends on a unit.
mkdir /mnt/data
echo '/disk /mnt/data none bind,nofail,x-systemd.requires=plugged.service' >>/etc/fstab
printf '[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nExecStart=test ! -e /unplugged\n' \
    >/etc/systemd/system/plugged.service
echo 'c /dev/fuse 0666 root root - 10:229' >/etc/tmpfiles.d/fuse.conf
"""
REMOVE_PYTHON = "dpkg --purge $(dpkg-query --show --showformat '${Package} ' '*python3*')"
VARIABLES = ("LANG=C.UTF-8", "DFS_MDNS=off")
ENVIRONMENT = ("env", "-i", "PATH=/usr/sbin:/usr/bin", *VARIABLES)
SSH = ("ssh", "-q", "-i", "/etc/ssh/login_key", "-o", "StrictHostKeyChecking=no", "-o", "BatchMode=yes")


class Machine:
    """A machine with the users `USERS`, and an empty ext4 disk at /mnt/data."""

    def __init__(self, network: Network, name: str, address: str) -> None:
        self.network, self.name, self.address = network, name, address
        self._directory = network.directory / name
        self._nspawn: subprocess.Popen[bytes] | None = None

    def __repr__(self) -> str:
        return self.name

    def install(self, suite: str, *, has_python: bool) -> None:
        """Create the disks of the machine."""
        root, changes, work, disk = (self._directory / name for name in ("root", "changes", "work", "disk"))
        for directory in (root, changes, work, disk):
            directory.mkdir(parents=True)
        layers = f"lowerdir={images.debian(suite)},upperdir={changes},workdir={work}"
        images.output_of(*self.network.enter, "mount", "-t", "overlay", "-o", layers, "overlay", root)
        images.output_of("mkfs.ext4", "-q", f"{disk}.img", "4G")
        images.output_of(*self.network.enter, "mount", "-o", "loop", f"{disk}.img", disk)
        values = {"NAME": self.name, "ADDRESS": self.address, "MACHINE_ID": uuid.uuid4().hex}
        values |= {"USERS": " ".join(USERS), "ADMIN": ADMIN, "SHARE": SHARE}
        variables = [f"{name}={value}" for name, value in values.items()]
        script = SETUP if has_python else SETUP + REMOVE_PYTHON
        images.output_of(*self.network.enter, "chroot", root, *ENVIRONMENT, *variables, "sh", "-ec", script)

    def start(self) -> None:
        """Boot the machine, and wait until users can log in."""
        cgroup = Path("/sys/fs/cgroup", self.network.cgroup, f"{self.name}-{uuid.uuid4().hex}")
        command = [
            *self.network.enter,
            *("sh", "-ec", 'mkdir "$0"; echo $$ >"$0/cgroup.procs"; exec "$@"', str(cgroup)),
            *("env", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1", *images.nspawn()),
            *("--boot", f"--directory={self._directory}/root", f"--machine={self.name}", "--network-bridge=lan"),
            *("--register=no", "--keep-unit", "--resolv-conf=off", "--link-journal=no", "--console=read-only"),
            *(f"--bind-ro={self.network.share}:{SHARE}", f"--bind={self._directory}/disk:/disk"),
        ]
        console = self._directory / "console"
        with console.open("wb") as output:
            self._nspawn = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )

        def check_ready() -> None:
            if not self.is_on:
                raise RuntimeError(f"{self.name} did not boot:\n{console.read_text(errors='replace')[-2000:]}")
            self.run("for unit in ssh systemd-logind systemd-user-sessions; do systemctl is-active $unit; done")

        eventually(check_ready)

    @property
    def is_on(self) -> bool:
        return self._nspawn is not None and self._nspawn.poll() is None

    def _systemd(self) -> psutil.Process:
        assert self._nspawn is not None
        try:
            for nspawn in psutil.Process(self._nspawn.pid).children():
                for child in nspawn.children():
                    if child.name() == "systemd":
                        return child
        except psutil.NoSuchProcess:
            pass  # systemd-nspawn starts short-lived children before systemd
        raise AssertionError(f"{self.name} is not running")

    @property
    def root(self) -> str:
        """The path at which the host sees the machine's files while it runs."""
        return f"/proc/{self._systemd().pid}/root"

    def wait_until_off(self) -> int | None:
        return self._nspawn.wait(PATIENCE_S) if self._nspawn else None

    def shut_down(self) -> None:
        self._systemd().send_signal(signal.SIGRTMIN + 4)
        assert self.wait_until_off() == 0

    def cut_power(self) -> None:
        """End the machine without a last packet. Unlike in a real power cut, its unflushed writes stay."""
        systemd = self._systemd()
        images.output_of(*self.network.enter, "ip", "link", "delete", f"vb-{self.name}")
        systemd.kill()
        self.wait_until_off()

    @contextmanager
    def its_network(self) -> Iterator[None]:
        """Within the block, this thread and the programs that it starts use the machine's network."""
        setns = ctypes.CDLL(None).setns
        with Path("/proc/thread-self/ns/net").open() as own, Path(f"/proc/{self._systemd().pid}/ns/net").open() as its:
            assert setns(its.fileno(), 0) == 0
            try:
                yield
            finally:
                assert setns(own.fileno(), 0) == 0

    def reboot(self) -> None:
        self._systemd().send_signal(signal.SIGRTMIN + 5)
        assert self.wait_until_off() == REBOOT
        self.start()

    def _enter(self) -> list[str]:
        return ["nsenter", f"--target={self._systemd().pid}", "--all", "--root", "--wd", *ENVIRONMENT]

    def terminal(self, command: str, user: str = ADMIN) -> Terminal:
        """Log in with a terminal of 80 x 24, and run `command` in it."""
        program, *arguments = self._enter()
        arguments += ["TERM=xterm-256color", *SSH, "-tt", f"{user}@127.0.0.1", f"LANG=C.UTF-8 exec {command}"]
        return Terminal(arguments, {}, program=program, size=(80, 24))

    def attempt(self, script: str, user: str = "root", *, login: bool = False) -> subprocess.CompletedProcess[str]:
        """Run a shell script until a command fails. With `login`, it runs in an ssh session that ends afterwards."""
        command = ["bash", "-ec", script]
        if login:
            command = [*SSH, f"{user}@127.0.0.1", shlex.join(["bash", "-lec", script])]
        elif user != "root":  # unlike su and sudo, setpriv does not tell logind
            become = ["setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", "--reset-env"]
            command = [*become, "env", f"--chdir=/home/{user}", *VARIABLES, *command]
        return subprocess.run(
            [*self._enter(), *command], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=900
        )

    def run(self, script: str, user: str = "root", *, login: bool = False) -> str:
        """Return the output of `attempt`. Raises AssertionError if the script fails."""
        __tracebackhide__ = True
        done = self.attempt(script, user, login=login)
        report = f"{user}@{self.name}$ {script}\n{done.stdout}{done.stderr}"
        assert done.returncode == 0, f"exit code {done.returncode}: {report}"
        assert "Traceback" not in done.stderr, report
        return done.stdout.strip()

    def login(self, script: str, user: str = ADMIN) -> str:
        """Log in, run a script, and log out."""
        __tracebackhide__ = True
        return self.run(script, user, login=True)

    def soon(self, script: str, user: str = "root") -> str:
        """Repeat a script, without a login, until it succeeds."""
        return eventually(lambda: self.run(script, user))

    def unplug_disk(self) -> None:
        self.run("touch /unplugged; systemctl stop mnt-data.mount")

    def plug_disk(self) -> None:
        self.run("rm /unplugged; systemctl start mnt-data.mount")


if __name__ == "__main__":
    sys.exit(missing() or images.fetch_all())  # `make suite WHAT=systemd` runs this before it builds the package
