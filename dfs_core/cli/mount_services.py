"""Install, restart and remove the services that mount directories at login or at boot."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dfs_core.cli.run import MEANINGS, OK
from dfs_core.cli.service_report import NOT_RUNNING, START_S
from dfs_core.cli.terminal import out, printable, say
from dfs_core.errors import ConfigError, DfsError, InvalidInput
from dfs_core.local.mount_service import installed_mounts, mount_service
from dfs_core.local.service import ServiceState, SystemdUnit
from dfs_core.local.service_plan import MountPlan
from dfs_core.local.service_text import state_text
from dfs_core.mount import kept_cache, mount_point, safe_unmount
from dfs_core.paths import mount_cache_dir
from dfs_core.util.format import shell_line, shell_word, tilde

_POLL_S = 0.2


def install(plan: MountPlan, required_by: Sequence[str] = ()) -> int:
    """Mount a directory through a new service, which replaces an earlier mount of dfs there. Returns the exit code.

    A service that cannot mount now is not kept, because it would hide a mistyped folder until the next login.
    `required_by` names the system services that need the mount. If it is empty, those of an earlier service stay.
    """
    if problem := mount_point.missing_fuse():
        raise ConfigError(problem)
    if shutil.which("systemctl") is None:
        raise ConfigError("this machine has no systemd: let its own service manager run 'dfs-core mount --foreground'")
    directory = plan.directory
    managed, earlier = mount_service(directory, system=plan.system), installed_mounts().get(directory)
    if earlier and earlier.system != plan.system:
        raise InvalidInput(f"another service mounts {_shown(directory)}: first run '{_forget_command(earlier)}'")
    bound = earlier.required_by if earlier else ()
    plan = replace(plan, required_by=tuple(dict.fromkeys(map(managed.service_named, required_by))) or bound)
    managed.text(plan)  # refuses names that a unit file cannot hold, before anything is changed
    if earlier and earlier.system:
        managed.stop()  # systemd first stops the services that require it
    if mount_point.mount_at(directory) is not None:
        safe_unmount.unmount(directory)
    mount_point.prepare(directory)
    try:
        managed.install(plan)
        state = _await_start(managed)
    except BaseException:
        _roll_back(managed, earlier)
        raise
    if state.state != "active":
        _roll_back(managed, earlier)
        reason = state.detail or state_text(state, None)
        say(f"{reason}; {'the earlier service was kept' if earlier else 'no service was installed'}")
        return state.exit_code if state.exit_code > 0 and state.exit_code in MEANINGS else NOT_RUNNING
    shown = f"{printable(plan.folder)}/" if plan.folder else "the cluster"
    out(f"{shown} is mounted read-only on {_shown(directory)}")
    if plan.system:
        managed.bind(plan.required_by)
        for unit in plan.required_by:
            out(f"{unit} runs only while it is mounted")
        report_unbound([unit for unit in bound if unit not in plan.required_by])
    out(comes_back_text(plan))
    return OK


def report_unbound(units: Sequence[str]) -> None:
    for unit in units:
        out(f"{unit} is stopped, and no longer waits for the mount")


def _roll_back(managed: SystemdUnit, earlier: MountPlan | None) -> None:
    with suppress(DfsError):  # systemd cannot be reached, as after `su`
        if earlier is None:
            managed.remove()
        else:
            managed.install(earlier)
    if earlier is None:
        managed.path.unlink(missing_ok=True)


def _await_start(managed: SystemdUnit) -> ServiceState:
    """Wait until the service has mounted its directory, has failed, or has taken too long. Return its state."""
    give_up_at = time.monotonic() + START_S
    while (state := managed.state()).state in ("activating", "deactivating") and not state.keeps_failing:
        if time.monotonic() >= give_up_at:
            break
        time.sleep(_POLL_S)
    return state


def comes_back_text(plan: MountPlan) -> str:
    """Return a line that says when the service mounts its directory again, and how to prevent that."""
    managed = mount_service(plan.directory, system=plan.system)
    when = "at each login" if managed.ends_at_logout() else "each time this machine starts"
    return f"it comes back {when}; to end that, run '{_forget_command(plan)}'"


def _forget_command(plan: MountPlan) -> str:
    return f"{'sudo ' if plan.system else ''}dfs-core unmount --forget {printable(shell_word(str(plan.directory)))}"


def keeps_cache(directory: Path) -> bool:
    """Return whether a service of this user mounts `directory` with a kept cache."""
    return directory in _keeping_cache()


def delete_unwanted_cache() -> None:
    """Delete this user's kept cache, unless a service or a mount by hand still wants it."""
    with suppress(DfsError):  # the user has no home directory
        if not _keeping_cache():
            kept_cache.delete_unless_wanted(mount_cache_dir())


def _keeping_cache() -> list[Path]:
    plans = installed_mounts().values()
    return [plan.directory for plan in plans if plan.keeps_cache and (not plan.system or os.geteuid() == 0)]


def _user_mounts() -> dict[Path, MountPlan]:
    return {directory: plan for directory, plan in installed_mounts().items() if not plan.system}


def restart_all() -> list[bool]:
    """Restart this user's mount services, except those that were unmounted. Return for each whether it works."""
    results = []
    for directory in _user_mounts():
        managed = mount_service(directory)
        if managed.state().state == "inactive":
            continue
        managed.restart()
        state = _await_start(managed)
        results.append(state.state == "active")
        if results[-1]:
            out(f"{_shown(directory)} was mounted again")
        else:
            say(f"{_shown(directory)} is not mounted: {state_text(state, None)}; see {managed.logs()}")
    return results


def remove_all() -> None:
    """Remove this user's mount services, which unmounts their directories."""
    for directory, plan in _user_mounts().items():
        mount_service(directory).remove()
        folder = ["--", plan.folder] if plan.folder else []
        command = shell_line(["dfs-core", "mount", str(directory), "--at-login", *plan.options, *folder])
        out(f"{_shown(directory)} is no longer mounted, also not at login; to undo that: {printable(command)}")
        delete_unwanted_cache()


def report_system_mounts() -> None:
    """Name the mounts of the system, which outlast the node's service."""
    for directory, plan in installed_mounts().items():
        if plan.system:
            say(f"a service still mounts {_shown(directory)}; '{_forget_command(plan)}' removes it")


def _shown(directory: Path) -> str:
    return printable(tilde(str(directory)))
