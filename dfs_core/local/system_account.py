"""Create the account and the directories of a system node, and act as that account. All of this needs root."""

from __future__ import annotations

import grp
import os
import pwd
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from dfs_core.disk.incidental_names import is_incidental
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.local.service_host import COMMAND_TIMEOUT_S, owner_name, run_program
from dfs_core.local.service_plan import SYSTEM_USER
from dfs_core.machine.node_record import system_path
from dfs_core.machine.system_node import uid_of
from dfs_core.store.data_dir import MARKER_NAME
from dfs_core.util.format import shell_word


def account_of(user: str) -> pwd.struct_passwd:
    """Return the account with the name or number `user`. Raises InvalidInput if there is none."""
    with suppress(KeyError):
        if (uid := uid_of(user)) is not None:
            return pwd.getpwuid(uid)
    raise InvalidInput(f"this machine has no user {user!r}")


def ensure_account(user: str) -> pwd.struct_passwd:
    """Return the account `user`. Creates the group dfs, and the user dfs if that is `user`, unless they exist."""
    try:
        grp.getgrnam(SYSTEM_USER)
    except KeyError:
        _administer("groupadd", "--system", SYSTEM_USER)
    with suppress(InvalidInput):
        return account_of(user)
    if user == SYSTEM_USER:
        login = ("--home-dir", "/nonexistent", "--no-create-home", "--shell", "/usr/sbin/nologin")
        _administer("useradd", "--system", "--gid", SYSTEM_USER, *login, user)
    return account_of(user)


def admit(user: str, group: str) -> None:
    """Add `user` to the group that may use the system node, and let that user's services run without a login."""
    name = account_of(user).pw_name
    _administer("groupadd", "--system", "--force", group)
    _administer("usermod", "--append", "--groups", group, name)
    _administer("loginctl", "enable-linger", name)


def _administer(name: str, *words: str) -> None:
    if system_path("/") != Path("/"):  # a test, which must not change the accounts of this machine
        return
    found = shutil.which(name, path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin")  # `su` keeps the user's PATH
    done = run_program([found or name, *words])
    if done is None or done.returncode:
        why = done.stderr.strip() if done else "the program is missing or did not answer"
        raise ConfigError(f"'{name} {' '.join(words)}' failed: {why}")


def run_as(account: pwd.struct_passwd, command: Sequence[str]) -> subprocess.CompletedProcess[str] | None:
    """Run a command as `account`, in the environment of its services. Returns None if it cannot be run or hangs."""
    environment = {"PATH": os.environ.get("PATH", os.defpath), "XDG_RUNTIME_DIR": f"/run/user/{account.pw_uid}"}
    try:
        return subprocess.run(
            command,
            user=account.pw_uid,
            group=account.pw_gid,
            extra_groups=os.getgrouplist(account.pw_name, account.pw_gid),
            env=environment,
            cwd="/",
            stdin=subprocess.DEVNULL,
            start_new_session=True,  # the account gets no access to the administrator's terminal
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            timeout=COMMAND_TIMEOUT_S,
        )
    except (OSError, subprocess.TimeoutExpired):
        return None


def check_can_run(account: pwd.struct_passwd, program: Sequence[str]) -> None:
    """Raise ConfigError unless `account` can run `program`, which is the command line of dfs-core."""
    done = run_as(account, [*program, "--version"])
    if done is None or done.returncode:
        raise ConfigError(
            f"the user {account.pw_name} cannot run {program[0]}, probably because it or its Python is in a private"
            " home directory: install dfs for all users, from the package or into /opt/dfs, and run this again"
        )


def prepare_directory(directory: Path, account: pwd.struct_passwd) -> None:
    """Create an empty directory for a new node, or take over an empty one, and give it to `account`.

    The caller must have run `check_unused`. Files of the file system, such as lost+found, keep their owner.
    """
    for parent in reversed(directory.parents):
        if not parent.exists():
            parent.mkdir()
            parent.chmod(0o755)  # whatever root's umask is
    directory.mkdir(mode=0o700, exist_ok=True)
    if directory.stat().st_uid != account.pw_uid:
        for path in directory.iterdir():  # such as a node.toml that the administrator has written
            if not is_incidental(path.name):
                os.chown(path, account.pw_uid, account.pw_gid, follow_symlinks=False)
        os.chown(directory, account.pw_uid, account.pw_gid)


def check_can_write(account: pwd.struct_passwd, directory: Path) -> None:
    """Raise ConfigError unless `account` can create files in `directory`."""
    with acting_as(account):
        if not os.access(directory, os.W_OK | os.X_OK, effective_ids=True):
            raise ConfigError(
                f"the user {account.pw_name} cannot write to {directory}: check which user owns it, and the"
                " permissions of the directories above it, or choose another directory"
            )


def check_can_use_node(account: pwd.struct_passwd, data_dir: Path) -> None:
    """Raise ConfigError unless a system service of `account` can use the existing node in `data_dir`."""
    for path in (data_dir, data_dir / MARKER_NAME):
        if path.stat().st_uid == account.pw_uid:
            continue
        with acting_as(account):
            is_accessible = os.access(path, os.R_OK | os.W_OK, effective_ids=True)
        if not is_accessible or account.pw_uid == 0:  # the sandbox takes away root's access to the files of others
            raise ConfigError(
                f"the service would run as {account.pw_name}, but {path} belongs to {owner_name(path)}: run"
                f" '{chown_command(account.pw_name, data_dir)}', or choose another account with --user"
            )
    check_can_write(account, data_dir)


def chown_command(user: str, directory: Path) -> str:
    """Return the shell command that gives a node's files to `user`. It spares the lost+found of a mount point."""
    owner, path = f"{shell_word(user)}:", shell_word(str(directory))
    if os.path.lexists(directory / "lost+found"):
        return f"sudo find -H {path} -name lost+found -prune -o -exec chown -h {owner} {{}} +"
    return f"sudo chown -R {owner} {path}"


@contextmanager
def acting_as(account: pwd.struct_passwd) -> Iterator[None]:
    """Give this process the permissions of `account` during the block. Files that it creates belong to `account`."""
    groups, gid, uid = os.getgroups(), os.getegid(), os.geteuid()
    os.setgroups(os.getgrouplist(account.pw_name, account.pw_gid))
    os.setegid(account.pw_gid)
    os.seteuid(account.pw_uid)
    try:
        yield
    finally:
        os.seteuid(uid)
        os.setegid(gid)
        os.setgroups(groups)
