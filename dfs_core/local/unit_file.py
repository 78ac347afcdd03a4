"""The text of the systemd units of a node, the folder sync daemon, a mount and keepalived, and the plan in one."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from dfs_core.errors import InvalidInput
from dfs_core.local.data_disk import mount_point_of, mount_points, mount_unit
from dfs_core.local.environment_file import check_for_systemd
from dfs_core.local.service_host import owner_name, user_home
from dfs_core.local.service_plan import (
    FINAL_CODES,
    KEEP_CACHE,
    MADE_BY,
    SYSTEM_DATA_DIR,
    SYSTEM_USER,
    FoldersPlan,
    MountPlan,
    ServicePlan,
)
from dfs_core.machine.node_record import DEFAULT_SERVICE, UNIT_DESCRIPTION

PACKAGE_PROGRAM = Path("/usr/bin/dfs-core")
PACKAGE_PLAN = ServicePlan(SYSTEM_DATA_DIR, user=SYSTEM_USER, executable=PACKAGE_PROGRAM)

CANNOT_EXECUTE = 203  # the exit code with which systemd reports that it cannot run a unit's program

Plan = ServicePlan | FoldersPlan | MountPlan

_PLAIN = re.compile(r"[A-Za-z0-9_@:./=+,-]+")
_UNSTORABLE = re.compile(r"[\x00-\x1f\x7f\ud800-\udfff]")

# A drop-in adds to these settings, unless it resets them.
_CUMULATIVE = ("ExecStart", "ReadWritePaths", "RestartPreventExitStatus")

_SUPERVISED = (
    "Type=notify",
    "TimeoutStartSec=infinity",  # a node may be waiting for disk space, or rebuilding a database
    "Restart=always",  # to systemd, SIGHUP and SIGTERM are no failures
    "RestartSec=10",
    "SyslogLevel=err",  # log lines have a priority; other lines are tracebacks, or the error that ends the process
)

# Sandbox options that need no privileges, and so also work in user units.
_CONFINED = (
    "NoNewPrivileges=yes",
    "LockPersonality=yes",
    "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
    "RestrictNamespaces=yes",
    "RestrictRealtime=yes",
    "RestrictSUIDSGID=yes",
    "SystemCallArchitectures=native",
    "SystemCallFilter=@system-service mincore",  # `disk/direct_io.py` asks whether a file is in the page cache
    "SystemCallErrorNumber=EPERM",
)

_CONFINED_SYSTEM = (
    "CapabilityBoundingSet=",
    "PrivateDevices=yes",
    "PrivateTmp=yes",
    "ProtectClock=yes",
    "ProtectControlGroups=yes",
    "ProtectHome=read-only",
    "ProtectHostname=yes",
    "ProtectKernelLogs=yes",
    "ProtectKernelModules=yes",
    "ProtectKernelTunables=yes",
    "ProtectSystem=strict",
)


def unit_text(plan: Plan, name: str, *, system: bool) -> str:
    """Return the unit file that 'dfs-core service install' writes for `plan`."""
    if isinstance(plan, ServicePlan):
        lines = _unit(plan, name, system=system)
    else:
        lines = _folders_unit(plan) if isinstance(plan, FoldersPlan) else _mount_unit(plan)
    return "\n".join([f"# {MADE_BY}", *lines, ""])


def package_unit_text() -> str:
    """Return the unit file that a package ships as /usr/lib/systemd/system/dfs.service."""
    header = "# Part of the package dfs. 'sudo dfs-core service install --system' changes its options in a drop-in."
    return "\n".join([header, *_unit(PACKAGE_PLAN, "dfs", system=True), ""])


def drop_in_text(plan: ServicePlan) -> str:
    """Return the drop-in that adapts the package's unit to `plan`, or "" if it needs none.

    The drop-in has only the differences, so that a newer package can improve everything else.
    """
    packaged, lines = _unit(PACKAGE_PLAN, "dfs", system=True), [f"# {MADE_BY}"]
    for line in _unit(plan, "dfs", system=True):
        name = line.partition("=")[0]
        if line.startswith("["):
            lines += ["", line]
        elif line not in packaged:
            lines += [f"{name}=", line] if name in _CUMULATIVE else [line]
    return "\n".join([*lines, ""]) if any("=" in line for line in lines) else ""


def disks_drop_in_text(name: str, disks: Sequence[Path]) -> str:
    """Return the drop-in that lets the system service `name` write to its added disks. It also starts without them."""
    points = dict.fromkeys(point for disk in disks for point in mount_points(disk))
    lines = [f"# {MADE_BY}"]
    if points:
        holders = " ".join(disk_holder_unit(name, point) for point in points)
        lines += ["", "[Unit]", f"Wants={holders}", f"After={' '.join(map(mount_unit, points))}"]
    return "\n".join([*lines, "", "[Service]", f"ReadWritePaths={_words(f'-{disk}' for disk in disks)}", ""])


def address_unit_text(keepalived: str, config: Path, address: str, interface: str) -> str:
    """Return the unit that runs keepalived for the shared address, beside any other keepalived of this machine."""
    pid_files = "--pid=%t/%N/main.pid --vrrp_pid=%t/%N/vrrp.pid"
    lines = [
        "[Unit]",
        f"Description=dfs: takes the shared address {address} when no other machine has it",
        "Wants=network-online.target",
        "After=network-online.target",
        "Before=dfs.service",  # at a shutdown, the gateways can close their connections only while the address is here
        "StartLimitIntervalSec=0",
        "",
        "[Service]",
        f"ExecStart={_words([keepalived, '--dont-fork', '--vrrp', f'--use-file={config}'])} {pid_files}",
        f"ExecStopPost=-ip address flush dev {interface} to {address}/32",  # keepalived leaves it if it is killed
        "Restart=always",
        "RestartSec=2",
        "RuntimeDirectory=%N",
        "CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW CAP_SETUID CAP_SETGID CAP_KILL",
        "NoNewPrivileges=yes",
        "PrivateTmp=yes",
        "ProtectHome=yes",
        "ProtectSystem=full",
        "",
        "[Install]",
        "WantedBy=multi-user.target",
    ]
    return "\n".join([*lines, ""])


def disk_holder_unit(name: str, point: Path) -> str:
    """Return the name of the unit that keeps a mount point busy for the system service `name`."""
    return f"{name}-disk@{mount_unit(point).removesuffix('.mount')}.service"


def disk_holder_text(name: str) -> str:
    """Return the template NAME-disk@.service, which keeps a mount point busy while the system service `name` runs.

    The sandbox gives the node its own mount of the data directory, so `umount` would succeed while the node goes on
    writing. The node must not hold the mount point itself: a descriptor from outside the sandbox leads out of it.
    """
    lines = [
        f"# {MADE_BY}",
        "[Unit]",
        f"Description=dfs: keeps %f mounted while {name}.service runs",
        "RequiresMountsFor=%f",
        f"PartOf={name}.service",
        "StopWhenUnneeded=yes",
        "StartLimitIntervalSec=0",
        "",
        "[Service]",
        "StandardInput=file:%f",  # systemd opens this before it sets up the sandbox
        "ExecStart=sleep infinity",
        "DynamicUser=yes",
        "CapabilityBoundingSet=",
        *_CONFINED,
    ]
    return "\n".join([*lines, ""])


def needs_mount_drop_in_text(unit: str) -> str:
    """Return the drop-in that lets another program's service run only while the mount service `unit` does.

    With `Requires=`, that service would keep running when the mount's process ends by itself.
    """
    return "\n".join([f"# {MADE_BY}", "[Unit]", f"BindsTo={unit}", f"After={unit}", ""])


def required_files_in(text: str) -> dict[str, Path]:
    """Return the "program" and the "environment file" in the text of a unit, if it cannot start without them."""
    settings = _settings(text)
    files = {"environment file": settings.get("EnvironmentFile", "")}
    with suppress(ValueError, IndexError):
        files["program"] = shlex.split(settings.get("ExecStart", "").replace("$$", "$"))[0]
    return {kind: Path(path) for kind, path in files.items() if path.startswith("/")}


def wanted_units(text: str) -> set[str]:
    """Return the units in the last `Wants=` of the text of a unit or a drop-in."""
    return set(_settings(text).get("Wants", "").split())


def _settings(text: str) -> dict[str, str]:
    return dict(line.replace("%%", "%").partition("=")[::2] for line in text.split("\n"))


def plan_in(text: str) -> ServicePlan | None:
    """Return the plan in the text of a node's unit of any release, followed by that of its drop-in.

    Returns None if the unit does not run a node.
    """
    settings = _settings(text)
    try:
        words = shlex.split(settings.get("ExecStart", "").replace("$$", "$"))
        data_dir, *options = words[words.index("--data-dir", words.index("node")) + 1 :]
        writable = shlex.split(settings.get("ReadWritePaths", ""))
    except ValueError:
        return None
    environment = settings.get("EnvironmentFile", "").removeprefix("-")
    mounts = [mount_point_of(unit) for unit in settings.get("WantedBy", "").split() if unit.endswith(".mount")]
    return ServicePlan(
        Path(data_dir),
        tuple(options),
        settings.get("User", ""),
        Path(environment) if environment else None,
        writes=tuple(Path(path) for path in writable if path != data_dir),
        mounts=tuple(mounts),
    )


def mount_plan_in(text: str) -> MountPlan | None:
    """Return the plan in the text of a mount's unit, or None if the unit runs something else."""
    settings = _settings(text)
    try:
        words = shlex.split(settings.get("ExecStart", "").replace("$$", "$"))
        end = words.index("--", first := words.index("--foreground") + 1)
        directory, *folder = words[end + 1 :]
        variables = tuple(word.partition("=")[::2] for word in shlex.split(settings.get("Environment", "")))
    except ValueError:
        return None
    system = settings.get("WantedBy") == "multi-user.target"
    required_by = tuple(settings.get("X-RequiredBy", "").split())
    options = words[first:end]
    if "X-KeepCache" not in settings:  # up to 0.17.0, every mount kept its cache, and an upgrade must not change that
        options.append(KEEP_CACHE)
    return MountPlan(Path(directory), "".join(folder), tuple(options), variables, system, required_by)


def _unit(plan: ServicePlan, name: str, *, system: bool) -> list[str]:
    writes = _words(map(str, (plan.data_dir, *plan.writes)))
    lines = ["[Unit]", f"{UNIT_DESCRIPTION}{str(plan.data_dir).replace('%', '%%')}", *_dependencies(system)]
    lines += _program_conditions(plan, system=system)
    if system:
        lines += ["Wants=network-online.target", "After=network-online.target"]
        lines += [f"RequiresMountsFor={_words(map(str, dict.fromkeys((plan.data_dir, *plan.writes, *plan.mounts))))}"]
    if system and plan.mounts:
        units = [mount_unit(point) for point in plan.mounts]
        holders = (disk_holder_unit(name, point) for point in plan.mounts)
        lines += [f"BindsTo={' '.join(units)}", f"Wants={' '.join(holders)}"]
    lines += ["", "[Service]"]
    if system:
        # The control socket is created there if the data directory's path is too long (`transport/control_socket.py`).
        lines += [
            f"User={plan.user or owner_name(plan.data_dir)}",
            f"RuntimeDirectory={name}",
            "RuntimeDirectoryMode=0700",
        ]
        lines += [f"Environment=XDG_STATE_HOME=%t/{name}"]
    if plan.environment:
        check_for_systemd(plan.environment)
        lines += [f"EnvironmentFile={str(plan.environment).replace('%', '%%')}"]
    lines += [
        f"ExecStart={_words(plan.command).replace('$', '$$')}",
        *_SUPERVISED,
        _final_codes(plan, FINAL_CODES, system=system),
        "TimeoutStopSec=60",
        "KillMode=mixed",
        "LimitNOFILE=65536",
        "UMask=0077",
        *_CONFINED,
    ]
    if not system:
        return [*lines, "", "[Install]", "WantedBy=default.target"]
    lines += [*_CONFINED_SYSTEM, f"ReadWritePaths={writes}", "", "[Install]", "WantedBy=multi-user.target"]
    if plan.mounts:  # systemd does not retry a start that failed for lack of a disk, so the mount starts the node
        lines += [f"WantedBy={' '.join(map(mount_unit, plan.mounts))}"]
    return lines


def _dependencies(system: bool) -> list[str]:
    """Return the default dependencies of a service, except that the boot does not wait until it is ready."""
    return [
        "DefaultDependencies=no",
        f"Requires={'sysinit' if system else 'basic'}.target",
        f"After={'sysinit.target ' if system else ''}basic.target",
        "Conflicts=shutdown.target",
        "Before=shutdown.target",
        "StartLimitIntervalSec=0",
    ]


def _program_conditions(plan: Plan, *, system: bool) -> list[str]:
    """Return the conditions under which systemd skips a unit whose program is gone, instead of retrying it.

    While the program's disk is not mounted, the unit is not skipped, so that it starts when the disk arrives.
    """
    executable = plan.command[0].replace("%", "%%")
    if disk := _program_disk(plan, system=system):
        return [
            f"ConditionFileIsExecutable=|{executable}",
            f"ConditionPathIsMountPoint=|!{str(disk).replace('%', '%%')}",
        ]
    return [f"ConditionFileIsExecutable={executable}"]


def _final_codes(plan: Plan, codes: Iterable[int], *, system: bool) -> str:
    """Return the setting that prevents a restart after `codes`, and after a start without the program.

    The conditions do not suffice, because newer versions of systemd do not check them before an automatic restart.
    """
    without_program = () if _program_disk(plan, system=system) else (CANNOT_EXECUTE,)
    return f"RestartPreventExitStatus={' '.join(map(str, (*codes, *without_program)))}"


def _program_disk(plan: Plan, *, system: bool) -> Path | None:
    """Return the mount point of the program's disk if that may be mounted after the unit has started, or else None."""
    present = {Path("/usr"), *(() if system else mount_points(user_home()))}
    return next((point for point in mount_points(Path(plan.command[0]))[-1:] if point not in present), None)


def _folders_unit(plan: FoldersPlan) -> list[str]:
    """Return the lines of the folder sync daemon's unit file.

    The unit has no sandbox or umask: the daemon may write any of the user's files, with the permissions stored in the
    cluster.
    """
    return [
        "[Unit]",
        "Description=dfs: keeps folders in sync",
        *_dependencies(system=False),
        *_program_conditions(plan, system=False),
        "",
        "[Service]",
        f"Environment={_quoted(f'DFS_HOME={plan.home}')}",
        f"ExecStart={_words(plan.command).replace('$', '$$')}",
        *_SUPERVISED,
        _final_codes(plan, FINAL_CODES[:1], system=False),
        "",
        "[Install]",
        "WantedBy=default.target",
    ]


def _mount_unit(plan: MountPlan) -> list[str]:
    """Return the lines of a mount's unit file.

    The unit has no sandbox. Most options of one imply NoNewPrivileges, which disables the setuid program fusermount3,
    or a mount namespace, which hides the mount from other programs.
    """
    variables = [f"{name}={value}" for name, value in plan.variables]
    for word in (*plan.command, *variables):
        if _UNSTORABLE.search(word):
            raise InvalidInput(f"cannot install the service: {word!r} contains a control character or is not UTF-8")
    # A mount exits with 0 when its directory is unmounted. If a user did that in a file manager, it must stay so.
    restart = "Restart=always" if plan.system else "Restart=on-failure"
    return [
        "[Unit]",
        f"Description=dfs: mounts {str(plan.directory).replace('%', '%%')} read-only",
        *_dependencies(plan.system),
        *_program_conditions(plan, system=plan.system),
        f"X-KeepCache={'yes' if plan.keeps_cache else 'no'}",  # only dfs reads this
        *(_system_mount_dependencies(plan) if plan.system else ()),
        "",
        "[Service]",
        f"Environment={_words(variables)}",
        f"ExecStart={_words(plan.command).replace('$', '$$')}",
        *map(_start_if_enabled, plan.required_by),
        *(line.replace("Restart=always", restart) for line in _SUPERVISED),
        _final_codes(plan, FINAL_CODES[:1], system=plan.system),
        "TimeoutStopSec=20",
        "KillMode=mixed",  # the mount runs fusermount3 while it stops
        "",
        "[Install]",
        f"WantedBy={'multi-user' if plan.system else 'default'}.target",
    ]


def _system_mount_dependencies(plan: MountPlan) -> list[str]:
    return [
        "Wants=network-online.target",
        f"After=network-online.target {DEFAULT_SERVICE}.service",
        f"RequiresMountsFor={_quoted(str(plan.directory.parent))}",
        f"X-RequiredBy={' '.join(plan.required_by)}",  # only dfs reads this
    ]


def _start_if_enabled(unit: str) -> str:
    """Return the setting that starts `unit` after the mount. systemd never retries a unit that has lacked another one.

    `Wants=` would also start a service that the administrator has disabled.
    """
    return f'ExecStartPost=-/bin/sh -c "systemctl is-enabled --quiet {unit} && systemctl start --no-block {unit}"'


def _words(words: Iterable[str]) -> str:
    return " ".join(map(_quoted, words))


def _quoted(word: str) -> str:
    """Quote and escape one word for use in a unit file."""
    if "\n" in word:
        raise InvalidInput(f"cannot install the service: the path {word!r} contains a line break")
    word = word.replace("%", "%%")
    if _PLAIN.fullmatch(word):
        return word
    return '"' + word.replace("\\", "\\\\").replace('"', '\\"') + '"'
