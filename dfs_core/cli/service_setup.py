"""Plan a node's service from the command line and from the service that is already installed, and install it."""

from __future__ import annotations

import os
import pwd
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dfs_core.cli.terminal import say
from dfs_core.disk import presence
from dfs_core.errors import ConfigError, Expelled, InvalidInput, StoreError
from dfs_core.local import system_account
from dfs_core.local.data_disk import check_may_create, check_mounted, missing_disk, mount_points, was_removed
from dfs_core.local.outdated_copy import is_outdated_copy
from dfs_core.local.service import Service, ServicePlan, SystemdUnit, data_dir_of, program, runs_node_in
from dfs_core.local.service_host import owner_name
from dfs_core.local.service_plan import SYSTEM_DATA_DIR, SYSTEM_USER
from dfs_core.local.state import is_node_running
from dfs_core.local.systemd import user_units
from dfs_core.machine.node_record import DEFAULT_SERVICE, system_path
from dfs_core.machine.rejection_mark import why_rejected
from dfs_core.machine.system_node import system_node, system_node_in
from dfs_core.paths import (
    MARKER_NAME,
    home,
    is_node_missing,
    is_prepared,
    local_cluster_of,
    node_data_dir,
    own_node,
    record_node,
    recorded_node,
)
from dfs_core.store.data_dir import check_unused, marker_of
from dfs_core.util.format import shell_word

_ROOT = ("root", "0")


def has_node(data_dir: Path) -> bool:
    return presence.exists(data_dir / MARKER_NAME)


def check_root() -> None:
    """Raise ConfigError unless this process runs as root."""
    if os.geteuid() != 0:
        raise ConfigError("only an administrator can change a system service: run the same command with sudo")


def default_data_dir(managed: Service) -> Path:
    """Return the data directory for a service if no --data-dir was given."""
    if os.environ.get("DFS_DATA_DIR"):
        return node_data_dir()
    if not managed.system:
        return data_dir_of(managed) or node_data_dir()
    directory = service_data_dir(managed)
    if not (managed.is_installed() or has_node(directory)) and (own := own_node()) and has_node(own):
        return own  # root has created a node without --system
    return directory


def service_data_dir(managed: Service) -> Path:
    """Return the data directory that a system service has, had, or gets by default."""
    record = recorded_node(system=True) if managed.name == DEFAULT_SERVICE else None
    usual = system_path(str(SYSTEM_DATA_DIR.with_name(managed.name)))
    return data_dir_of(managed) or (record.directory if record else usual)


def plan_for(
    managed: Service,
    data_dir: Path,
    *,
    options: Sequence[str] = (),
    user: str = "",
    environment: Path | None = None,
    without: Collection[str] = (),
    force: bool = False,
) -> ServicePlan:
    """Return the plan for the service of the node in `data_dir`, which need not exist yet.

    The options and the environment file of the installed service are kept, unless they are given again or named in
    `without`. With `force`, the node may take the place of one whose directory is missing. Raises InvalidInput if the
    environment file is missing or the node cannot run as a service, Expelled if the cluster has rejected it, StoreError
    if its disk is not mounted, and ConfigError if its settings are invalid.
    """
    before = managed.installed_plan() or ServicePlan(data_dir)
    is_same = os.path.realpath(before.data_dir) == os.path.realpath(data_dir)
    if not has_node(data_dir):
        check_mounted(data_dir, before.mounts)
    elif managed.system and (point := missing_disk(data_dir)):
        raise InvalidInput(
            f"no disk is mounted at {point}, and mounting it would hide the node in {data_dir}: move that directory"
            " elsewhere, mount the disk, move it back, and run this again"
        )
    if why := why_rejected(data_dir):
        raise Expelled(why)
    _check_not_outdated(data_dir, before.data_dir)
    if has_node(data_dir) and not force:
        _check_current_is_present(managed, data_dir, before.mounts)
    if managed.system and not is_same:
        _check_same_cluster(managed, data_dir, before.data_dir)
    if local_cluster_of(data_dir) is not None:
        raise InvalidInput(
            "this node belongs to a local cluster, so it cannot run as a service: start it with 'dfs-core local up'"
        )
    options = _merged_options(before.options, options, set(without))
    environment = environment.absolute() if environment else None if "environment" in without else before.environment
    if environment:
        _check_environment(environment)
    if managed.system and not user:
        user = _default_user(managed, data_dir, before.user if is_same else "")
    return with_directories(ServicePlan(data_dir, options, user, environment))


def _check_not_outdated(data_dir: Path, installed: Path) -> None:
    """Raise InvalidInput if `data_dir` is an outdated copy of the service's node, or of another one of this machine."""
    known = [installed, *([record.directory] if (record := system_node()) else [])]
    with suppress(ConfigError):
        known += filter(None, [own_node(), home() / "node"])
    for current in dict.fromkeys(known):
        if is_outdated_copy(data_dir, current, current_runs=is_node_running(current)):
            raise InvalidInput(
                f"{data_dir} is an outdated copy of the node in {current}, which has run since the copy was made;"
                f" nothing was changed. To move the node, stop it, and replace the copy with a new one of {current}"
            )


def _check_current_is_present(managed: Service, data_dir: Path, mounts: Sequence[Path]) -> None:
    """Raise InvalidInput if `data_dir` may be an outdated copy of a node whose disk is missing.

    Only a comparison with the current directory tells an outdated copy from a node that was moved. `mounts` are the
    mount points that the installed service needs.
    """
    if runs_node_in(managed, data_dir):
        return
    for current in _possible_originals(managed, data_dir):
        if is_node_missing(current) and not is_prepared(current) and not was_removed(current, mounts):
            raise InvalidInput(
                f"this machine's node is missing from {current}, and {data_dir} may be an outdated copy of it; nothing"
                f" was changed. Mount the disk of {current}. Add --force only if you have moved the node to {data_dir},"
                " or if that disk is permanently lost: an outdated copy lacks all later changes"
            )


def _possible_originals(managed: Service, data_dir: Path) -> Iterator[Path]:
    """Yield the directories of this machine's nodes, except those that are known to differ from that in `data_dir`."""
    if installed := data_dir_of(managed):
        yield installed
    if record := system_node():
        with suppress(OSError, StoreError):
            if record.cluster in ("", str(marker_of(data_dir).cluster)):
                yield record.directory
    with suppress(ConfigError):
        if record := recorded_node(system=False):
            yield record.directory
    if managed.system:  # the user's record is not root's
        with suppress(KeyError, OSError):
            yield from filter(None, map(data_dir_of, user_units(pwd.getpwuid(data_dir.stat().st_uid))))


def _check_same_cluster(managed: Service, data_dir: Path, installed: Path) -> None:
    """Raise InvalidInput if a system service would give up its node for a node of another cluster.

    The first cluster could lose its majority, and the members of the group would get access to the second.
    """
    with suppress(OSError, StoreError):
        if marker_of(data_dir).cluster == marker_of(installed).cluster or why_rejected(installed):
            return
        if managed.is_installed():
            raise InvalidInput(
                f"the service {managed.name} already runs a node of another cluster, in {installed}; nothing was"
                " changed. To run both nodes, add '--unit NAME'. To replace that node, first run 'sudo dfs-core"
                f" service remove --system{_unit_option(managed.name)}'"
            )


def _default_user(managed: Service, data_dir: Path, kept: str) -> str:
    """Return the account for a system service without --user. `kept` is the one that already runs `data_dir`, or "".

    Raises InvalidInput if the service would change to root, as it would for a copy that `sudo cp -r` has made.
    """
    if not has_node(data_dir):
        return kept or SYSTEM_USER
    owner = owner_name(data_dir)
    if kept and kept not in _ROOT:  # in the sandbox, root cannot read the files of other users
        return kept
    record = system_node()
    if owner in _ROOT and not kept and record and record.service in (managed.name, "") and record.user not in _ROOT:
        raise InvalidInput(
            f"{data_dir} belongs to root, but this machine's node runs as {record.user}: run"
            f" '{system_account.chown_command(record.user, data_dir)}', then this command again. To run the node as"
            " root instead, add --user root"
        )
    if owner.isdecimal():  # as after a new installation of the system
        raise InvalidInput(
            f"{data_dir} belongs to the user id {owner}, which has no account on this machine: to give the node to the"
            f" user {SYSTEM_USER}, add '--user {SYSTEM_USER}'"
        )
    return owner


def with_directories(plan: ServicePlan, chunks: str | None = None) -> ServicePlan:
    """Add the directories of the node's chunks and the mount points to `plan`. `chunks` is the option of a new node."""
    from dfs_core.server.config import NodeConfig
    from dfs_core.store.disks.disk_list import added_disks
    from dfs_core.store.objects.object_url import ObjectUrl

    chunks = NodeConfig.load(plan.data_dir, {"chunks": chunks}).chunks
    chunk_dir = ObjectUrl.parse(chunks).directory if chunks else None
    writes = (chunk_dir,) if chunk_dir else ()
    mounts = dict.fromkeys(point for directory in (plan.data_dir, *writes) for point in mount_points(directory))
    disks = tuple(Path(each.path) for each in added_disks(plan.data_dir))
    return replace(plan, writes=writes, mounts=tuple(mounts), disks=disks)


def _merged_options(kept: Sequence[str], given: Sequence[str], dropped: set[str]) -> tuple[str, ...]:
    """Return the options of 'dfs-core node' in `kept` that are neither in `given` nor `dropped`, and then `given`."""
    replaced = dropped | {_option_name(word) for word in given}
    merged, keeps = [], True
    for word in kept:
        if name := _option_name(word):
            keeps = name not in replaced
        if keeps:
            merged.append(word)
    return (*merged, *given)


def _option_name(word: str) -> str:
    return word[2:].partition("=")[0] if word.startswith("--") else ""


def _check_environment(path: Path) -> None:
    try:
        exists = path.is_absolute() and presence.is_file(
            path
        )  # older releases wrote relative paths, which systemd ignores
    except PermissionError:  # the service manager reads it as root
        return
    if not exists:
        raise InvalidInput(
            f"there is no file {path}: give the file of variables with --environment, or add '--without environment'"
        )


def check_settings(data_dir: Path, options: Mapping[str, object]) -> None:
    """Raise ConfigError if the node would reject a value in `options`, the parsed options of 'dfs-core node'."""
    from dfs_core.server.config import NodeConfig

    NodeConfig.load(data_dir, {name: options[name] for name in ("listen", "advertise", "bootstrap", "metrics")})


def options_text(plan: ServicePlan) -> str:
    """Return the options of 'service install' that give `plan`, apart from its data directory and user."""
    environment = ("--environment", str(plan.environment)) if plan.environment else ()
    return " ".join(map(shell_word, (*environment, *(("--", *plan.options) if plan.options else ()))))


def warn_about_variables(data_dir: Path) -> None:
    """Name the settings in this process's environment, because the service will not have them."""
    from dfs_core.server.config import NodeConfig

    set_here = sorted(name for name in os.environ if name.removeprefix("DFS_").lower() in NodeConfig.__slots__)
    if ignored := [name for name in set_here if name.startswith("DFS_") and name != "DFS_DATA_DIR"]:
        say(f"the service does not inherit {', '.join(ignored)}: put these settings in {data_dir / 'node.toml'}")


def prepare_machine(managed: Service, plan: ServicePlan) -> pwd.struct_passwd:
    """Create the account and the directories for a system node that does not exist yet, and return the account.

    Raises a DfsError if the service could not run the node, or already has another one.
    """
    if not isinstance(managed, SystemdUnit):
        raise InvalidInput(
            "on macOS, create the node with 'dfs-core init' or 'dfs-core join' first, then run"
            " 'sudo dfs-core service install --system --data-dir DIR'"
        )
    check_root()
    before = managed.installed_plan()
    moves = before is not None and os.path.realpath(before.data_dir) != os.path.realpath(plan.data_dir)
    if before and moves and (has_node(before.data_dir) or managed.state().at_boot):
        raise InvalidInput(
            f"there is no node in {plan.data_dir}, and the service {managed.name} already runs the one in"
            f" {before.data_dir}: to replace that, run 'sudo dfs-core service remove --system' first"
        )
    directories = (plan.data_dir, *plan.writes)
    for directory in directories:
        check_mounted(directory)
        check_may_create(directory)
        check_unused(directory)
    account = _account_for(plan)
    for directory in directories:
        system_account.prepare_directory(directory, account)
        system_account.check_can_write(account, directory)
    return account


def _account_for(plan: ServicePlan) -> pwd.struct_passwd:
    account = system_account.ensure_account(plan.user)
    system_account.check_can_run(account, program())
    return account


def prepare_service(managed: Service, plan: ServicePlan) -> None:
    """Write a systemd unit without starting it, and record where the node is."""
    if isinstance(managed, SystemdUnit):
        managed.prepare(plan)
    if not managed.system or os.geteuid() == 0:
        cluster = str(marker_of(plan.data_dir).cluster) if managed.system and has_node(plan.data_dir) else ""
        record_node(
            plan.data_dir,
            system=managed.system,
            service=managed.name,
            service_file=managed.path,
            user=plan.user,
            cluster=cluster,
        )


def install_service(managed: Service, plan: ServicePlan) -> None:
    """Install the service of an existing node, record where the node is, and start it. The start may still fail."""
    _check_no_other_service(managed, plan.data_dir)
    state = managed.state()
    if not state.pid and state.state != "active" and is_node_running(plan.data_dir):
        raise InvalidInput(
            "this node is already running outside the service: stop it first (Ctrl-C in its terminal, or 'kill' with"
            " the pid in 'dfs-core status --json'), then run this again"
        )
    if managed.system and os.geteuid() == 0 and sys.platform == "linux":
        system_account.check_can_use_node(_account_for(plan), plan.data_dir)
    prepare_service(managed, plan)
    managed.install(plan)


def _check_no_other_service(managed: Service, data_dir: Path) -> None:
    """Raise InvalidInput if the node would get both a user service and a system service, of which one always fails."""
    if not managed.system:
        if (record := system_node_in(data_dir)) and record.has_service:
            remove = f"sudo dfs-core service remove --system{_unit_option(record.service)}"
            raise InvalidInput(
                f"a system service already runs this node: to change it, use sudo and add --system; to replace it, run"
                f" '{remove}' first"
            )
        return
    if (record := system_node_in(data_dir)) and record.has_service and record.service != managed.name:
        raise InvalidInput(f"the system service {record.service} already runs this node")
    with suppress(KeyError, PermissionError):
        owner = pwd.getpwuid(data_dir.stat().st_uid)
        for unit in user_units(owner):
            if runs_node_in(unit, data_dir):
                raise InvalidInput(
                    f"this node already has a service of the user {owner.pw_name}: as that user, run 'dfs-core service"
                    f" remove{_unit_option(unit.name)}' without sudo, then run this again"
                )


def _unit_option(name: str) -> str:
    return "" if name == DEFAULT_SERVICE else f" --unit {shell_word(name)}"


def warn_about_account(plan: ServicePlan) -> None:
    """Name the account of a new system service. After a new installation, any account may have the owner's old id."""
    if plan.user != SYSTEM_USER:
        say(
            f"the node runs as {plan.user}, who owns its directory and can read its secrets; to change that, run this"
            f" again with '--user {SYSTEM_USER}'"
        )


def how_to_admit() -> str:
    """Return the hint on how users get access to the system node."""
    user = os.environ.get("SUDO_USER", "root")
    name = "NAME" if user == "root" else shell_word(user)
    return f"root and users in the group {SYSTEM_USER} can use the node; to add a user: sudo usermod -aG dfs {name}"
