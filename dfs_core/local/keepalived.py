"""Run keepalived as the service dfs-address, which gives the shared address to one machine at a time.

The service has its own configuration and its own processes, so it leaves /etc/keepalived and keepalived.service alone.
Its checks ask the node (`server/address_check.py`) with Perl, which every Debian has, or else with curl. They run every
second and must outlast an upgrade of dfs. Starting curl or Python takes five times the CPU time of starting Perl.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import socket
from collections.abc import Callable
from contextlib import suppress
from ipaddress import IPv4Address
from itertools import count
from pathlib import Path
from typing import NamedTuple

from dfs_core.disk.file_replacement import Flush, replacing
from dfs_core.disk.whole_files import read_whole_text
from dfs_core.errors import ConfigError, InvalidInput, NodeFailed
from dfs_core.local.service_host import run_program
from dfs_core.local.unit_file import address_unit_text
from dfs_core.machine.node_record import system_path
from dfs_core.model.address_holding import CONFIG_FILE, INTERFACE_HEADER, PREFERRED, SERVES, check_socket

SERVICE = "dfs-address"
# Identifies the files as ours, so it must not be reworded.
MADE_BY = "Written by 'dfs-core shared-address install'; 'dfs-core shared-address uninstall' deletes it."
# The `_fingerprint` of each configuration that an earlier release has written. It is no edit of the owner's.
_RELEASED_CONFIGS = {
    "dbd0db09e4f15d4b",  # 0.15.0
    "9b7c17102fa1fbde",  # 0.16.0 with Perl
    "be2332482b33252f",  # 0.16.0 with curl
    "629c0a762b26a673",  # 0.17.0 with Perl
    "baa991fb1711a077",  # 0.17.0 with curl
}
_PROGRAM_DIRECTORIES = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_CHECK_TIMEOUT_S = 3
# An HTTP request whose arguments are the socket, the path and one header. It loads no module, which would cost more
# than curl. It has no spaces, quotes, braces or any of $ # !, since these have a meaning in keepalived's configuration.
_PERL_CHECK = (
    f"alarm({_CHECK_TIMEOUT_S});",
    f"socket(NODE,{socket.AF_UNIX:d},{socket.SOCK_STREAM:d},0);",
    f"connect(NODE,pack(q(Sxa*),{socket.AF_UNIX:d},shift));",  # the zero byte makes the name abstract
    "syswrite(NODE,join(v13.10,join(v32,q(GET),shift,q(HTTP/1.0)),shift,q(),q()));",  # v13.10 is CR LF, v32 a space
    "exit(index(readline(NODE),200)<0);",
)


class AddressPlan(NamedTuple):
    """What keepalived must know about this machine and its cluster."""

    cluster: str
    address: str
    interface: str


def config_path() -> Path:
    return system_path(CONFIG_FILE)


def unit_path() -> Path:
    return system_path(f"/etc/systemd/system/{SERVICE}.service")


def check_command(plan: AddressPlan, question: str) -> list[str]:
    """Return the command that exits with 0 if the node says yes to `question`."""
    program, name = _program("perl", "curl"), check_socket(plan.cluster)
    path, header = question.format(address=plan.address), INTERFACE_HEADER + plan.interface
    if program.endswith("perl"):
        return [program, "-e", "".join(_PERL_CHECK), name, path, header]
    options = ["--disable", "--silent", "--fail", "--max-time", str(_CHECK_TIMEOUT_S), "--noproxy", "node"]
    return [program, *options, "--header", header, "--abstract-unix-socket", name, f"http://node{path}"]


def config_text(plan: AddressPlan) -> str:
    """Return keepalived's configuration. Raises InvalidInput if the interface's name cannot be written in it."""
    if not re.fullmatch(r"[\w.-]+", plan.interface, re.ASCII):
        raise InvalidInput(f"keepalived cannot use an interface with the name {plan.interface!r}")
    serves, preferred = (" ".join(check_command(plan, each)) for each in (SERVES, PREFERRED))
    group, router_id = _group_and_router_id(plan.address)
    return f"""\
# {MADE_BY}
# Upgrades of dfs replace this file. If you have edited it, they keep your version as keepalived.conf.old.
global_defs {{
    enable_script_security
    script_user nobody
    dynamic_interfaces  # the interface may appear after the start
    max_auto_priority -1
    vrrp_mcast_group4 {group}  # in VRRP's usual group, a router with the same id would delay this machine's packets
}}

# A machine whose node, gateway or interface does not work never has the address.
vrrp_script serves {{
    script "{serves}"
    interval 1
    timeout 4
    fall 2
    rise 2
    init_fail
}}

# One that does not follow the log has it only if no other can do better, so that devices still get an explanation.
vrrp_script preferred {{
    script "{preferred}"
    interval 2
    timeout 4
    fall 2
    rise 2
    weight -50
    init_fail
}}

vrrp_instance dfs {{
    interface {plan.interface}
    virtual_router_id {router_id}
    priority 100  # equal on all machines, so that one which returns leaves the address where it is
    advert_int 1
    # Two machines may take the address at once. These settings make devices learn which of them has kept it.
    higher_prio_send_advert true
    garp_master_delay 1
    garp_lower_prio_delay 1
    garp_master_refresh 10
    virtual_ipaddress {{
        {plan.address}/32 dev {plan.interface}
    }}
    track_script {{
        serves
        preferred
    }}
}}
"""


def _group_and_router_id(address: str) -> tuple[str, int]:
    # All machines of a cluster must derive the same two values, also with different releases. Two addresses of one
    # network never get the same pair, unless it has over 16,000 addresses. Switches pass 224.0.0.x to all ports.
    *_, third, fourth = IPv4Address(address).packed
    return f"224.0.0.{160 + third % 64}", fourth or 255


def is_installed() -> bool:
    return unit_path().exists()


def has_installed(plan: AddressPlan) -> bool:
    """Return whether this machine's service is set up for the address of `plan`."""
    return is_installed() and f" {plan.address}/32 " in _our_text(config_path())


def check_installable(cluster: str) -> None:
    """Raise ConfigError if a program is missing, and InvalidInput if a file is not ours or is another cluster's."""
    _program("keepalived")
    _program("perl", "curl")
    _our_text(unit_path())
    if (text := _our_text(config_path())) and check_socket(cluster) not in text:
        raise InvalidInput(
            "this machine serves the shared address of another cluster: 'sudo dfs-core shared-address uninstall'"
            " ends that"
        )


def install(plan: AddressPlan, report: Callable[[str], None] = print) -> None:
    """Write the files, and start the service now and at boot. Raises NodeFailed if systemd refuses that.

    `report` gets one line if an edited configuration is replaced.
    """
    _write_files(plan, report)
    _control("enable", "--now", SERVICE)


def renew(report: Callable[[str], None] = print) -> None:
    """Write the installed files again, as this release would. A service that is stopped or disabled stays so."""
    text = _our_text(config_path()) if is_installed() else ""
    if plan := _plan_in(text):
        was_running = is_running()
        _write_files(plan, report)
        if was_running:
            _control("start", SERVICE)


def _plan_in(text: str) -> AddressPlan | None:
    """Return the plan of any release's configuration, or None if an edit has made it unrecognizable."""
    # The owner may have added other addresses. The shared one is that in the check's question.
    found = re.search(r"dfs-address-(\w+).*?/([\d.]+)/serves.*?\s\2/32 dev ([\w.-]+)", text, re.DOTALL | re.ASCII)
    if not found:
        return None
    try:
        IPv4Address(found[2])
    except ValueError:
        return None
    return AddressPlan(*found.groups())


def _fingerprint(text: str, plan: AddressPlan) -> str:
    """Return a hash of a configuration that is the same for all plans and machines."""
    group, router_id = _group_and_router_id(plan.address)
    own_parts = [
        check_socket(plan.cluster),
        f"vrrp_mcast_group4 {group}",
        f"virtual_router_id {router_id}",
        f"{plan.address}/32 dev {plan.interface}",
        f"/{plan.address}/",
        f"    interface {plan.interface}",
        INTERFACE_HEADER + plan.interface,
        *(f'script "{directory}/' for directory in _PROGRAM_DIRECTORIES.split(":")),
    ]
    for part in own_parts:
        text = text.replace(part, "*")
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _is_edited(text: str) -> bool:
    """Return whether no release writes the configuration `text`."""
    plan = _plan_in(text)
    return plan is None or (text != config_text(plan) and _fingerprint(text, plan) not in _RELEASED_CONFIGS)


def _keep_as_old(path: Path) -> Path:
    """Give a file the second name NAME.old, or the first free one of NAME.old.1, NAME.old.2 and so on."""
    kept, numbers = Path(f"{path}.old"), count(1)
    while os.path.lexists(kept):
        kept = Path(f"{path}.old.{next(numbers)}")
    kept.hardlink_to(path)  # unlike a copy, this keeps the owner and cannot be left half written
    return kept


def _write_files(plan: AddressPlan, report: Callable[[str], None]) -> None:
    """Write the files. If they change, the service is stopped."""
    unit = address_unit_text(_program("keepalived"), config_path(), plan.address, plan.interface)
    files = {config_path(): config_text(plan), unit_path(): f"# {MADE_BY}\n{unit}"}
    has_changed = any(_our_text(path) != text for path, text in files.items())
    if (former := _our_text(config_path())) and _is_edited(former):
        report(f"replacing {config_path()}; your edited version is kept as {_keep_as_old(config_path())}")
    if has_changed and is_installed():
        _control("stop", SERVICE)  # with the old files, so that it gives up the old address
    for path, text in files.items():
        _write(path, text)
    _control("daemon-reload")


def is_running() -> bool:
    done = run_program(["systemctl", "is-active", SERVICE])
    return done is not None and not done.returncode


def uninstall() -> bool:
    """Stop the service, which gives up the address, and delete its files. Returns False if there were none."""
    paths = [path for path in (unit_path(), config_path()) if _our_text(path)]
    if unit_path() in paths:
        _control("disable", "--now", SERVICE)
        run_program(["systemctl", "reset-failed", SERVICE])
    for path in paths:
        path.unlink()
    if paths:
        _control("daemon-reload")
        with suppress(OSError):  # it has other files
            config_path().parent.rmdir()
    return bool(paths)


def _program(*names: str) -> str:
    """Return the path of the first of these programs that is installed. Raises ConfigError if none is."""
    # The caller's PATH may lead to a program that the user nobody cannot run, or that another user can replace.
    for name in names:
        if found := shutil.which(name, path=_PROGRAM_DIRECTORIES):
            return found
    raise ConfigError(f"{names[0]} is not installed; on Debian and Ubuntu, run 'sudo apt install {names[0]}'")


def _our_text(path: Path) -> str:
    """Return the content of a file, or "" if it is missing. Raises InvalidInput if dfs has not written it."""
    if not os.path.lexists(path):
        return ""
    if path.is_symlink() or MADE_BY not in (text := read_whole_text(path)):
        raise InvalidInput(f"{path} was not written by dfs: move it away first")
    return text


def _write(path: Path, text: str) -> None:
    if not path.parent.exists():
        path.parent.mkdir(parents=True)
        path.parent.chmod(0o755)  # whatever root's umask is
    draft = path.with_name(f".{path.name}.new")  # half a file would no longer count as ours
    with replacing(path, draft, Flush.CONTENT_AND_NAME):
        draft.write_text(text)
        draft.chmod(0o644)


def _control(*words: str) -> None:
    done = run_program(["systemctl", *words])
    if done is None or done.returncode:
        reason = done.stderr.strip().rpartition("\n")[2] if done else "a shared address needs systemd"
        raise NodeFailed(f"{SERVICE}.service", f"'systemctl {' '.join(words)}' failed: {reason}")
