"""`dfs-core autolock`: encrypt a full node's keys and catalog, in case its machine is stolen."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.autolock_input import UnlockOptions, unlock_options, warn_about_key_file, warn_if_key_is_not_kept
from dfs_core.cli.commands.autolock_status import autolock_status
from dfs_core.cli.options import PATH, json_option, local_options
from dfs_core.cli.recovery_sheet_input import read_sheet, read_sheet_file
from dfs_core.cli.run import OK, PARTIAL, NodeSelector
from dfs_core.cli.terminal import confirm_with_yes, out, printable, say, saying_if_slow
from dfs_core.errors import InvalidInput

if TYPE_CHECKING:
    from dfs_core.encoding.autolock_switch_messages import AutolockPreview

_AFTERWARDS = (
    "the old files were overwritten, but the disk may keep remnants of them. A thief who finds the cluster's secret"
    " there could unlock the nodes",
    "once all full nodes have autolock, run 'dfs-core rotate' and 'dfs-core recovery show', and then"
    " 'sudo fstrim --all' on each. Only a new disk gives certainty",
)
_yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


@click.group()
def autolock() -> None:
    """Encrypt this machine's full node, in case the machine is switched off and taken away.

    After a reboot, another node of the cluster unlocks it. The recovery sheet always does. With a local cluster,
    'on', 'off' and 'dfs-core unlock' act on all of its nodes, unless --data-dir or --control names one.
    """


@autolock.command("on")
@click.option(
    "--sheet",
    "sheet_file",
    metavar="FILE",
    type=PATH,
    help="Read the recovery sheet from FILE. Default: standard input.",
)
@unlock_options
@_yes_option
@json_option
@local_options
def turn_on(sheet_file: Path | None, unlocking: UnlockOptions, yes: bool, as_json: bool, where: NodeSelector) -> int:
    """Turn autolock on for this machine's full node, or change its passphrase or key file.

    The command says what a power cut will then require, and asks for the current recovery sheet, which always unlocks
    the node. It needs free space for a copy of the catalog. A running node restarts to convert its files. For
    the system service, use sudo.
    """
    from dfs_core.autolock.passphrases import Passphrases
    from dfs_core.cli.autolock_scope import sheet_beside
    from dfs_core.cli.autolock_target import target_nodes
    from dfs_core.db import page_encryption
    from dfs_core.server.autolock.switch import ONE_KIND_OF_LOCK

    sheet = read_sheet_file(sheet_file) if sheet_file or not sys.stdin.isatty() else None
    passphrase = unlocking.passphrase() if unlocking.passphrase_file else ""
    with target_nodes(where, sheet) as nodes:
        if nodes[0].preview.has_cluster_lock:
            raise InvalidInput(ONE_KIND_OF_LOCK)
        if sheet is not None:
            nodes[0].check_sheet(sheet)
        page_encryption.require_support()
        for node in nodes:  # each checks this again, but only after the user has agreed and typed the sheet
            Passphrases.checked(Path(node.preview.data_dir), key_file=unlocking.key_file)
        new = [node.preview for node in nodes if not node.preview.is_on]
        if new and not confirm_with_yes(_consequences(new[0], unlocking), yes=yes, otherwise="nothing was changed"):
            return PARTIAL
        sheet = sheet or read_sheet(())
        for node in nodes:
            node.check_sheet(sheet)
        passphrase = passphrase or unlocking.passphrase()
        for node in nodes:
            with saying_if_slow(_waiting_text(node.preview)):
                node.turn_on(sheet, passphrase, str(unlocking.key_file or ""))
            is_changed = not node.preview.is_on or unlocking.has_passphrase or unlocking.key_file is not None
            _report(node.preview, True, is_changed, as_json)
    data_dir = Path(nodes[0].preview.data_dir)
    warn_about_key_file(unlocking.key_file, data_dir)
    if new:
        warn_if_key_is_not_kept(Path(new[0].data_dir))
        for line in _AFTERWARDS:
            say(line)
    if exposed := sheet_beside(data_dir):
        say(f"warning: a thief would find a recovery sheet in {exposed}: move that file off this machine")
    return OK


@autolock.command("off")
@_yes_option
@json_option
@local_options
def turn_off(yes: bool, as_json: bool, where: NodeSelector) -> int:
    """Turn autolock off for this machine's full node, which must be unlocked. Its disk then gives away all files.

    This also takes a node out of the cluster lock, which ends once that was done on each full node.
    """
    from dfs_core.cli.autolock_target import RunningNode, target_nodes

    with target_nodes(where, None) as nodes:
        warning = "without autolock, anyone who gets this machine's disk can read all files of the cluster"
        is_on = any(node.preview.is_on for node in nodes)
        if is_on and not confirm_with_yes([warning], yes=yes, otherwise="nothing was changed"):
            return PARTIAL
        for node in nodes:
            with saying_if_slow(_waiting_text(node.preview)):
                node.turn_off()
            _report(node.preview, False, node.preview.is_on, as_json)
            if node.preview.has_cluster_lock and isinstance(node, RunningNode):
                remaining = ", ".join(map(printable, node.end_cluster_lock()))
                say(
                    f"to end the cluster lock, also run this on {remaining}"
                    if remaining
                    else "the cluster lock has ended"
                )
    return OK


def _waiting_text(found: AutolockPreview) -> str:
    return f"waiting for process {found.pid} to convert the files in {found.data_dir}; an interruption loses nothing"


def _consequences(found: AutolockPreview, unlocking: UnlockOptions) -> list[str]:
    """Return what a reboot and a power cut will require."""
    has_passphrase = found.has_passphrase or unlocking.has_passphrase
    by_hand = f"'dfs-core unlock' with {'the passphrase or ' if has_passphrase else ''}the recovery sheet"
    if found.has_key_file or unlocking.key_file:
        first = "after a reboot or a power cut, this node unlocks itself if it can read its key file"
        return [first, f"without that file, it needs another running node, or {by_hand}"]
    if not found.other_full_nodes and not found.vaults:
        return [f"this is the cluster's only node: after each reboot or power cut, it needs {by_hand}"]
    if found.vaults:
        power_cut = f"it returns with a vault or witness on another machine; if none returns, it needs {by_hand}"
    else:
        power_cut = f"no vault or witness can unlock it: once all full nodes have autolock, one needs {by_hand}"
    return ["after a reboot, another running node unlocks this one", f"after a power cut, {power_cut}"]


def _report(found: AutolockPreview, is_on: bool, is_changed: bool, as_json: bool) -> None:
    node = f"the node in {printable(found.data_dir)}"
    if as_json:
        out(json.dumps({"data_dir": found.data_dir, "autolock": is_on, "changed": is_changed}))
    elif found.is_on != is_on:
        out(f"autolock is {'on' if is_on else 'off'} for {node}")
    elif is_changed:
        out(f"the new passphrase or key file is set; a previous one no longer unlocks {node}")
    else:
        out(f"autolock was already {'on' if is_on else 'off'} for {node}")


autolock.add_command(autolock_status)
