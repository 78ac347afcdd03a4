"""The configuration and the state of a service, independent of the service manager."""

from __future__ import annotations

import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dfs_core.util.child_python import python_command

# Identifies installed files as ours, including those of older releases, so it must not be reworded.
MADE_BY = "Written by 'dfs-core service install'; 'dfs-core service remove' deletes it."


REJECTED_CODE = 15
FINAL_CODES = (2, REJECTED_CODE)  # exit codes that prevent a restart: invalid command line, node permanently rejected

SIGNALLED = 128

KEEP_CACHE = "--keep-cache"  # the option of a mount

SYSTEM_USER = "dfs"  # also the name of its group
SYSTEM_DATA_DIR = Path("/var/lib/dfs")


def program(*words: str) -> list[str]:
    """Return the command line that runs this installation's `dfs-core` with the arguments `words`."""
    script = Path(sys.executable).with_name("dfs-core")
    return [str(script), *words] if script.exists() else python_command("dfs_core", *words)


def is_this_program(executable: Path) -> bool:
    """Return whether `executable` is this installation's `dfs-core`, or a link to it."""
    script, *arguments = program()
    with suppress(OSError):
        return not arguments and executable.samefile(script)
    return False


@dataclass(frozen=True, slots=True)
class FoldersPlan:
    """The configuration of the per-user service that runs the folder sync daemon (`dfs-core folder run`)."""

    home: Path  # DFS_HOME, which holds the list of synced folders

    @property
    def command(self) -> list[str]:
        """The command line that the service runs."""
        return program("folder", "run")


@dataclass(frozen=True, slots=True)
class MountPlan:
    """The configuration of a service that mounts `folder`, or the whole cluster if that is empty."""

    directory: Path
    folder: str
    options: tuple[str, ...]  # passed to 'dfs-core mount'
    variables: tuple[tuple[str, str], ...]  # the environment
    system: bool = False
    required_by: tuple[str, ...] = ()  # system services, such as "minidlna.service", that run only while it is mounted

    @property
    def keeps_cache(self) -> bool:
        return KEEP_CACHE in self.options

    @property
    def command(self) -> list[str]:
        """The command line that the service runs."""
        folder = [self.folder] if self.folder else []
        return program("mount", "--foreground", *self.options, "--", str(self.directory), *folder)


@dataclass(frozen=True, slots=True)
class ServicePlan:
    """The configuration of a node's service. `writes` lists directories besides `data_dir` that the node writes to."""

    data_dir: Path
    options: tuple[str, ...] = ()  # passed to 'dfs-core node'
    user: str = ""  # the account of a system service; if empty, the owner of `data_dir`
    environment: Path | None = None  # a file with environment variables
    writes: tuple[Path, ...] = ()
    executable: Path | None = None  # default: this installation's `dfs-core`
    mounts: tuple[Path, ...] = ()  # the mount points above `data_dir` and `writes`
    disks: tuple[Path, ...] = ()  # added disks, which the node also writes to, but can start without

    @property
    def command(self) -> list[str]:
        """The command line that the service runs."""
        words = ["node", "--data-dir", str(self.data_dir), *self.options]
        return [str(self.executable), *words] if self.executable else program(*words)


class ServiceState(msgspec.Struct, frozen=True):
    """The state of a service as the operating system reports it.

    `exit_code` is from the last run, or -1 if unknown. After a signal it is 128 plus the signal's number, as in shells.
    """

    name: str
    path: str
    installed: bool
    state: str = "unknown"  # active, activating, failed, inactive
    at_boot: bool = False
    pid: int = 0
    exit_code: int = -1
    detail: str = ""  # what the process last reported: why it is not ready, or why it exited
    ends_at_logout: bool = False  # a user service of systemd without lingering
    missing: str = ""  # a message if the program or the environment file is gone, so that the next start fails

    @property
    def keeps_failing(self) -> bool:
        """Whether the last run failed, and the service manager is waiting to try again."""
        return self.state == "activating" and not self.pid and (self.exit_code > 0 or bool(self.missing))

    @property
    def has_failed(self) -> bool:
        """Whether the service neither runs nor is on its way to running."""
        return self.state in ("failed", "inactive") or self.keeps_failing
