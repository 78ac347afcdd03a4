"""The note that this user has begun to give the machine a node, which lets a closed dashboard continue the setup.

Until the setup ends, no record names the new directory, and the user may be unable to look into it.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import ConfigError
from dfs_core.machine.directory_state import State, state_on_disk
from dfs_core.machine.system_node import system_node
from dfs_core.paths import home, is_default_home, own_node, record_own_node

_NAME = "setup.json"


class BegunSetup(msgspec.Struct, frozen=True):
    """The place of a new node, and the `way` in which the user has chosen to make it."""

    data_dir: str
    is_system: bool
    way: str
    replaces: str = ""  # the directory of the machine's node at that time, if it had one


def begin_setup(setup: BegunSetup) -> None:
    """Write the note. Raises OSError or ConfigError if that fails."""
    home().mkdir(mode=0o700, parents=True, exist_ok=True)
    (home() / _NAME).write_bytes(msgspec.json.encode(setup))


def begun_setup() -> BegunSetup | None:
    with suppress(ConfigError, OSError, ValueError, msgspec.DecodeError):
        return msgspec.json.decode(read_whole(home() / _NAME), type=BegunSetup)
    return None


def recorded_directory() -> Path | None:
    """Return the directory of this user's own node, or else of the system node. May raise ConfigError."""
    record = system_node() if is_default_home() else None
    return own_node() or (record.directory if record else None)


def begun_directory() -> Path | None:
    """Return the directory of this user's unfinished setup, unless the machine has got another node since."""
    setup = begun_setup()
    if setup is None:
        return None
    return Path(setup.data_dir) if str(recorded_directory() or "") in ("", setup.replaces, setup.data_dir) else None


def finish_setup(data_dir: Path) -> None:
    """Make the node in `data_dir` this user's own and delete the note, if that names it. Raises like `begin_setup`."""
    setup = begun_setup()
    if setup is not None and Path(setup.data_dir) == data_dir:
        if not setup.is_system:
            record_own_node(data_dir)
        drop_setup()


def give_up_setup(data_dir: Path) -> None:
    """Delete the note, and what an unfinished setup of this user has left in `data_dir`. That node has never run."""
    from dfs_core.store.data_dir import DataDir

    if state_on_disk(data_dir, None) is State.UNFINISHED:
        with DataDir.create(data_dir) as directory:
            directory.remove_unfinished()
        if data_dir == home() / "node":  # even if it is empty, commands take it for this user's node
            with suppress(OSError):
                data_dir.rmdir()
    drop_setup()


def cancel_setup() -> None:
    """Delete the note if the setup has left nothing behind. Raises like `begin_setup`."""
    setup = begun_setup()
    if setup is not None and state_on_disk(Path(setup.data_dir), None) is State.NO_NODE:
        drop_setup()


def drop_setup() -> None:
    """Delete the note. Raises like `begin_setup`."""
    (home() / _NAME).unlink(missing_ok=True)
