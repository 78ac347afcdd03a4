"""The record of where this machine's node is, and of the service that runs it.

There is one record for each user, below `DFS_HOME`, and one for the system node in /etc/dfs, which everybody can read.
`service install` writes them. Releases before 0.10.0 wrote none, so the file of a service named dfs stands in for a
missing record. `paths.py` chooses between the records. This module has few imports, since every command loads it.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path

import msgspec

from dfs_core.disk.file_replacement import Flush, replacing
from dfs_core.disk.whole_files import read_whole, read_whole_text
from dfs_core.errors import ConfigError

RECORD_NAME = "node.json"
DEFAULT_SERVICE = "dfs"
UNIT_DESCRIPTION = "Description=dfs node in "  # in a unit file, followed by the data directory


class RecordedNode(msgspec.Struct, frozen=True):
    """The location of a node. It remains valid while the node is stopped or its disk is missing."""

    data_dir: str
    service: str = ""  # the name of the service that runs the node, or "" if there is none
    service_file: str = ""  # the unit file or property list of that service
    user: str = ""  # the account that runs the system node; "" for a user's own node
    group: str = "dfs"  # the members of this group may use the system node
    cluster: str = ""  # the id of the system node's cluster, which members cannot read from the data directory
    prepared: bool = False  # the system service waits for `init` or `join` to create its node

    @property
    def directory(self) -> Path:
        return Path(self.data_dir)

    @property
    def has_service(self) -> bool:
        """Whether the service still exists. Its file may have been deleted by hand, or with its package."""
        return bool(self.service) and os.path.exists(self.service_file)  # noqa: PTH110  # False if it is not accessible

    def names(self, data_dir: Path) -> bool:
        """Return whether this is the record of the node in `data_dir`, which may be reached through symlinks."""
        return os.path.realpath(data_dir) == os.path.realpath(self.data_dir)


def system_path(path: str) -> Path:
    """Return the location of a system-wide file. Tests set `DFS_SYSTEM_ROOT` to keep away from the real ones."""
    return Path(os.environ.get("DFS_SYSTEM_ROOT") or "/", path.lstrip("/"))


def enabling_links(units: Path, unit: str) -> list[Path]:
    """Return the symlinks that `systemctl enable` has made for the file name `unit` in the directory `units`."""
    return [link for directory in units.glob("*.wants") if os.path.lexists(link := directory / unit)]


def is_enabled(units: Path, unit: str) -> bool:
    """Return whether the boot or the login starts `unit`. This needs no running systemd, which a user may not have."""
    return any(link.parent.name.endswith(".target.wants") for link in enabling_links(units, unit))


def is_disabled(service_file: Path, *, system: bool) -> bool:
    """Return whether `service_file` is a systemd unit that can start at boot, but is not enabled."""
    with suppress(OSError, ValueError, IndexError):
        units = system_path("/etc/systemd/system") if system else _service_files(system)[0].parent
        is_unit = service_file.suffix == ".service" and "\nWantedBy=" in read_whole_text(service_file)
        return is_unit and not is_enabled(units, service_file.name)
    return False


def system_record_path() -> Path:
    return system_path("/etc/dfs") / RECORD_NAME


def read_record(path: Path) -> RecordedNode | None:
    """Return the record in the file `path`, or None if there is none. Raises ConfigError if it cannot be read."""
    try:
        record = msgspec.json.decode(read_whole(path), type=RecordedNode)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        problem = " belongs to another user" if isinstance(error, PermissionError) else f": {error.strerror}"
        raise ConfigError(f"{path}{problem}; give the node's data directory with --data-dir") from error
    except (msgspec.DecodeError, UnicodeDecodeError):
        record = None
    if record is None or not record.data_dir.startswith("/") or "\0" in record.data_dir:
        install = (
            "sudo dfs-core service install --system" if path == system_record_path() else "dfs-core service install"
        )
        raise ConfigError(f"{path} is damaged: delete it, then run '{install}' with --data-dir")
    return record


def write_record(path: Path, record: RecordedNode | None) -> None:
    """Replace the record in the file `path` atomically and durably, or delete it if `record` is None.

    Raises ConfigError if the file cannot be written.
    """
    try:
        if record is None:
            path.unlink(missing_ok=True)
            return
        if not path.parent.exists():
            path.parent.mkdir(parents=True)
            path.parent.chmod(0o755 if record.user else 0o700)
        temporary = path.with_suffix(".new")
        with replacing(path, temporary, Flush.CONTENT_AND_NAME), temporary.open("wb") as file:
            os.fchmod(file.fileno(), 0o644)
            file.write(msgspec.json.format(msgspec.json.encode(record)) + b"\n")
    except OSError as error:
        sudo = "; run the same command with sudo" if isinstance(error, PermissionError) else ""
        raise ConfigError(f"cannot write {path}: {error.strerror}{sudo}") from error


def record_of_service(*, system: bool) -> RecordedNode | None:
    """Derive a record from the file of the service named dfs. Returns None if there is no such service."""
    for path in _service_files(system):
        with suppress(OSError, ValueError, LookupError):
            data_dir, user = (_read_job if path.suffix == ".plist" else _read_unit)(read_whole_text(path))
            return RecordedNode(data_dir, DEFAULT_SERVICE, str(path), (user or "root") if system else "")
    return None


def _service_files(system: bool) -> list[Path]:
    unit, job = f"{DEFAULT_SERVICE}.service", f"{DEFAULT_SERVICE}.node.plist"
    if system and sys.platform == "darwin":
        return [system_path("/Library/LaunchDaemons") / job]
    if system:  # the unit of a package counts once it is enabled
        units = system_path("/etc/systemd/system")
        return [units / unit, units / "multi-user.target.wants" / unit]
    with suppress(RuntimeError):  # the user has no home directory
        if sys.platform == "darwin":
            return [Path.home() / "Library/LaunchAgents" / job]
        chosen = os.environ.get("XDG_CONFIG_HOME", "")
        return [(Path(chosen) if chosen.startswith("/") else Path.home() / ".config") / "systemd/user" / unit]
    return []


def _read_unit(text: str) -> tuple[str, str]:
    data_dir = text.split(f"\n{UNIT_DESCRIPTION}")[1].partition("\n")[0].replace("%%", "%")
    return data_dir, text.partition("\nUser=")[2].partition("\n")[0]


def _read_job(text: str) -> tuple[str, str]:
    import plistlib
    from xml.parsers.expat import ExpatError

    try:
        job = plistlib.loads(text.encode())
    except ExpatError as error:
        raise ValueError("not a property list") from error
    words = job["ProgramArguments"]
    return words[words.index("--data-dir") + 1], job.get("UserName", "")
