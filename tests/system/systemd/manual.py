"""The commands that the manual gives for installing, configuring, upgrading and removing dfs, read from its pages.

Importing this module fails if a page has lost one of them. `make check` imports it, so that an edit of the manual
cannot break `make suite WHAT=systemd` unnoticed.
"""

import re
from pathlib import Path

from tests.support.manual import blocks, documented

ROOT = Path(__file__).parents[3]
INVITATION = "dfs1-…"  # the only placeholder in the commands


def section(page: Path, heading: str) -> str:
    """Return the text from `heading` to the next heading."""
    found = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", page.read_text(encoding="utf-8"), re.M | re.S)
    assert found, f"{page} has no section {heading!r}"
    return found[1]


def scripts(text: str) -> list[str]:
    """Return the commands of each console block in `text`."""
    blocks = re.findall(r"```console\n(.*?)```", text, re.S)
    return ["\n".join(re.findall(r"^\$ (.*)", block, re.M)) for block in blocks]


def command_after(words: str, text: str) -> str:
    """Return the first command in backticks after `words`, which may be spread over several lines."""
    found = re.search(rf"{re.escape(words)}[^`]*`([^`]+)`", " ".join(text.split()))
    assert found, f"no command follows {words!r} in:\n{text}"
    return found[1]


def settings(text: str) -> str:
    """Return the lines for node.toml in `text`."""
    (block,) = re.findall(r"```toml\n(.*?)```", text, re.S)
    return block


(INSTALL,) = scripts(section(ROOT / "docs/quickstart.md", "Three machines"))
_COMMANDS = section(ROOT / "docs/command-line.md", "Commands on three machines")
FIRST_MACHINE, OTHER_MACHINE, ADMIT_USER, _, ADD_FOLDER = scripts(_COMMANDS)
UPGRADE = command_after("2. Run", section(ROOT / "docs/upgrading.md", "Upgrading a cluster"))

_PACKAGE = section(ROOT / "docs/installing.md", "Installing it")
REMOVE = command_after("| remove |", _PACKAGE)
PURGE = command_after("| remove, and disable the node's service |", _PACKAGE)
START_AFTER_PURGE = command_after("after a new installation,", _PACKAGE)

_INSTALLING = ROOT / "docs/other-installations.md"
_CREATE_ENVIRONMENT, UPGRADE_ENVIRONMENT = scripts(section(_INSTALLING, "A virtual environment"))
ACTIVATE = _CREATE_ENVIRONMENT.splitlines()[1]
(RENEW_ENVIRONMENT,) = scripts(section(_INSTALLING, "After an upgrade of Debian"))
(MOVE_TO_PACKAGE,) = scripts(section(_INSTALLING, "Moving to the Debian package"))
RENEW_UNIT = command_after("installed the service, run", section(ROOT / "docs/reference/older-upgrades.md", "0.10.0"))

_SERVICES = ROOT / "docs/services.md"
(ADD_TO_GROUP,) = scripts(section(_SERVICES, "Who may use the node"))
(RESTART_SYSTEM_NODE,) = scripts(section(_SERVICES, "Changing the node's settings"))
(MOVE_TO_DISK,) = scripts(section(ROOT / "docs/troubleshooting.md", "Moving a node to another disk"))

_GATEWAYS = ROOT / "docs/gateways.md"
_HTTP, _HTTPS = section(_GATEWAYS, "Starting the gateway"), section(_GATEWAYS, "HTTPS for other machines")
HTTP_SETTINGS, HTTPS_SETTINGS = settings(_HTTP), settings(_HTTPS)

_DISKS = section(ROOT / "docs/space.md", "Adding and removing disks")
STOP_FOR_DISK = command_after("To check its file system, run", _DISKS)
START_WITH_DISK = command_after("first, and", _DISKS)
_, TAKE_OVER_DISK, RESTORE_FROM_DISKS = scripts(section(ROOT / "docs/emergencies.md", "The system disk has died"))

_BACKUP = "home-backup.md"
BACKUP_EXCLUSIONS = blocks(_BACKUP, ".dfsignore")
TIMER_FILES = {name: blocks(_BACKUP, name) for name in ("dfs-backup.timer", "dfs-backup.service", "dfs-backup.sh")}
START_TIMER = documented(_BACKUP, "run to start the timer")
LAST_BACKUP = documented(_BACKUP, "run to see the last backup")
INVITE_OPERATOR = scripts(section(ROOT / "docs/setting-up.md", "Operators"))[0]
JOIN_AS_OPERATOR = command_after("and as yourself run", section(ROOT / "docs/setting-up.md", "Operators"))

_MEDIA_SERVER = section(ROOT / "docs/mount.md", "For a media server or Samba")
(MOUNT_FOR_MINIDLNA,) = scripts(_MEDIA_SERVER)
FORGET_MOUNT = command_after("scan at intervals.", _MEDIA_SERVER)

_FAILOVER = "failover.md"
SHARED_ADDRESS = "192.168.1.100"  # the example of that page
GATEWAY_SETTINGS = blocks(_FAILOVER, "node.toml of each machine")
PREPARE_MACHINE = documented(_FAILOVER, "run to prepare each machine")
SET_ADDRESS = documented(_FAILOVER, "run on one machine")
TAKE_PART = documented(_FAILOVER, "run to take part")
SHOW_HOLDER = documented(_FAILOVER, "run to see the holder")
_GET_AUTHORITY = documented("certificates.md", "run to get the authority").replace("nas:7480", f"{SHARED_ADDRESS}:7443")
TRUST_AUTHORITY = _GET_AUTHORITY + "\n" + documented("certificates.md", "run on a Debian device")
DAVFS_SETTINGS = blocks(_FAILOVER, "davfs2.conf")
LEAVE = documented(_FAILOVER, "run to undo it")
