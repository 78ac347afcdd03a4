"""Disable the sync service and mounts of the user who removes the system service, and enable them when it returns."""

from __future__ import annotations

import pwd
from contextlib import suppress

from dfs_core.cli.terminal import out, say
from dfs_core.local.running_services import RunningService, disabled_clients
from dfs_core.util.sudo import sudo_user


def _administrator() -> int:
    """Return the id of the user who has run sudo, or that of root."""
    user = sudo_user()
    return user.pw_uid if user else 0


def disable_clients(running: list[RunningService]) -> None:
    """End the sync service and mounts of the user who runs sudo, and name those of others, who may use another node."""
    for found in running:
        if not (found.is_client and found.account):
            continue
        if found.account.pw_uid == _administrator() and found.control("disable", "--now"):
            what = f"the folders of {found.account.pw_name} are no longer synced"
            out(f"{what if found.syncs_folders else f'{found} is disabled'}; {_how_to_enable(found)}")
        else:
            say(f"{found} is still running; that user can remove it with 'dfs-core service remove'")


def enable_clients() -> None:
    """Start the services that `disable_clients` has disabled, now and at each boot."""
    with suppress(KeyError):
        account = pwd.getpwuid(_administrator())
        for found in disabled_clients(account):
            if not found.control("enable", "--now", "--no-block"):
                say(f"{found} is still disabled; {_how_to_enable(found)}")
            elif found.syncs_folders:
                out(f"the folders of {account.pw_name} are synced again")
            else:
                out(f"{found} is enabled again")


def _how_to_enable(found: RunningService) -> str:
    if found.syncs_folders:
        return "'dfs-core folder resume' starts syncing again"
    return "'dfs-core mount DIR --at-login' mounts its directory again"
