"""`dfs-core autolock status`: show which machines would give away the files, and what a power cut requires."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from dfs_core.cli.options import json_option, label_of, with_node
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.terminal import line_width, out, printable
from dfs_core.client.texts.theft_exposure import what_a_thief_gets
from dfs_core.errors import InvalidInput
from dfs_core.model import autolock_assessment as assessment
from dfs_core.model.autolock_assessment import AssessedNode, Exposure, PowerCut
from dfs_core.model.autolock_report import AutolockSetup, UnlockRefusal
from dfs_core.model.cluster_lock_offer import LockObstacle, is_undecided
from dfs_core.natural_order import natural_key, sorted_naturally
from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.client import Client, NodeStatus


class AutolockNode(msgspec.Struct, frozen=True):
    """A full node. Its keepers are given by name."""

    node: str
    name: str
    state: str  # on | off | locked | unknown
    autolock: AutolockSetup | None
    locked: UnlockRefusal | None


class AutolockStatus(msgspec.Struct, frozen=True):
    """The full nodes, and the answers to both questions, which give nodes by name."""

    nodes: list[AutolockNode]
    exposure: Exposure
    power_cut: PowerCut
    thief_gets: dict[str, str]
    cluster_lock: str
    lock_obstacles: list[LockObstacle]


@click.command("status")
@json_option
@with_node
async def autolock_status(client: Client, as_json: bool) -> None:
    """Show which machines would give away the files, and whether the cluster returns from a power cut.

    Each full node is listed with its ways to unlock besides the recovery sheet. Its keepers are the nodes that have
    handed out its key in a rehearsal. Nothing is assumed about a node that is offline.
    """
    from dfs_core.cli.autolock_scope import sheet_beside

    status = await client.status()
    if status.role != "full":
        raise InvalidInput(f"{status.name} is a vault, and does not know how nodes are protected: use a full node")
    found = _assess(status, sheet_beside(Path(status.data_dir)))
    if as_json:
        out_json(found)
        return
    out_table(
        ("NODE", "AUTOLOCK", "OPENED BY", "KEEPERS"),
        [_row(node) for node in found.nodes],
        width=line_width(),
        notes=[[node.locked.text] if node.locked else [] for node in found.nodes],
    )
    _answer("What would a thief of one machine get?", (f"{name}: {gets}" for name, gets in found.thief_gets.items()))
    _answer("Which machines would give away the files if they were taken away?", _exposure_lines(found))
    _answer("Does the cluster return from a power cut?", _power_cut_lines(found))
    _answer("Is the cluster locked?", _cluster_lock_lines(found))


def _assess(status: NodeStatus, sheet_file: Path | None) -> AutolockStatus:
    members = [peer for peer in status.peers if peer.member_state != "removed"]
    members.sort(key=lambda peer: natural_key(label_of(peer)))
    names = {short_id(peer.node): label_of(peer) for peer in members}

    def named(nodes: list[str]) -> list[str]:
        return sorted_naturally(names[node] for node in nodes if node in names)

    nodes, assessed = [], []
    for peer in members:
        setup, state = peer.autolock, "locked" if peer.locked else "unknown"
        if setup is not None:
            setup = msgspec.structs.replace(setup, keepers=named(setup.keepers), unrehearsed=named(setup.unrehearsed))
            state = "on" if setup.on else "off"
        assessed.append(AssessedNode(label_of(peer), peer.role == "full", setup))
        if peer.role == "full":
            nodes.append(AutolockNode(peer.node, label_of(peer), state, setup, peer.locked))
    exposure = assessment.exposure(assessed, status.secret_epoch)
    exposure = msgspec.structs.replace(exposure, sheet_file=str(sheet_file or ""))
    thief_gets = {label_of(peer): what_a_thief_gets(peer, members) for peer in members}
    return AutolockStatus(
        nodes,
        exposure,
        assessment.power_cut(assessed),
        thief_gets,
        status.cluster_lock.state,
        status.lock_obstacles or [],
    )


def _row(node: AutolockNode) -> tuple[str, ...]:
    setup = node.autolock
    if setup is None or not setup.on:
        return node.name, node.state, "", ""
    ways = ["sheet", *["passphrase"] * setup.passphrase, *["key file"] * setup.key_file]
    state = "cluster lock" if setup.is_cluster_lock else node.state
    return node.name, state, ", ".join(ways), some_names(setup.keepers) or "none"


def _answer(question: str, lines: Iterator[str]) -> None:
    wrapper = textwrap.TextWrapper(line_width(), "  ", "    ", break_on_hyphens=False, break_long_words=False)
    out(f"\n{question}")
    for line in lines:
        text = printable(f"A{line[1:]}" if line.startswith("any ") else line)  # a name keeps its case
        out(wrapper.fill(text))


def _exposure_lines(status: AutolockStatus) -> Iterator[str]:
    found = status.exposure
    if found.sheet_file:
        yield f"This machine, until you move the recovery sheet off it: {found.sheet_file}"
    if found.without_autolock:
        yield f"{_any_of(found.without_autolock, status)} alone: it has no autolock."
    if found.with_key_file:
        yield f"{_any_of(found.with_key_file, status)} alone, if its key file is on the same machine."
    keepers_of: dict[tuple[str, ...], list[str]] = {}
    for keeper, opened in found.with_keeper.items():
        keepers_of.setdefault(tuple(opened), []).append(keeper)
    for nodes, keepers in keepers_of.items():
        yield f"{_any_of(nodes, status)} together with {_any_of(keepers, status)}, which keeps its key."
    if found.with_any_keeper:
        yield f"{_any_of(found.with_any_keeper, status)} together with one of its keepers."
    elif not (found.sheet_file or found.without_autolock or found.with_key_file or found.with_keeper):
        condition = " without a recovery sheet" if found.replaced_sheets else ", alone or together"
        yield f"None{' of the running nodes' * bool(found.unknown)}{condition}."
    if found.with_replaced_sheet:
        yield (
            f"{_any_of(found.with_replaced_sheet, status)} together with a replaced sheet, which unlocks it until the"
            " new one is confirmed."
        )
    if found.replaced_sheets:
        yield (
            "With a replaced sheet or a remnant of its secret, the disk of any full node or vault may give away the"
            " files from before 'rotate'. Destroy such sheets once the new one is confirmed."
        )
    if found.unknown:
        yield f"Unknown for {_absent(found.unknown)}."


def _power_cut_lines(status: AutolockStatus) -> Iterator[str]:
    found = status.power_cut
    if found.unknown:
        yield f"Unknown: that depends on {_absent(found.unknown)}."
    subject = "The other nodes return" if found.unknown else "It returns"
    match found.running_nodes_need:
        case assessment.ITSELF:
            condition = ", if the key files can be read and are unchanged" if status.exposure.with_key_file else ""
            yield f"{subject} without a person{condition}."
        case assessment.PASSPHRASE:
            yield f"{subject} after one passphrase: run 'dfs-core unlock' on {_any_of(found.passphrase_on, status)}."
        case assessment.PASSPHRASES:
            yield f"{subject} after a passphrase on {_each_of(found.passphrase_on)}."
        case assessment.SHEET:
            also = f", and a passphrase on {_each_of(found.passphrase_on)}" if found.passphrase_on else ""
            yield f"{subject} only with the recovery sheet: run 'dfs-core unlock' on {_each_of(found.sheet_on)}{also}."
    if any(node.autolock and node.autolock.keepers and not node.autolock.is_cluster_lock for node in status.nodes):
        yield (
            "Keepers refuse a node that was off for more than a day while they ran, or that asks from another network,"
            " unless the settings unlock_within and unlock_from say otherwise. Run 'dfs-core unlock NODE' on a keeper"
            " for each such node."
        )


def _cluster_lock_lines(status: AutolockStatus) -> Iterator[str]:
    obstacles = status.lock_obstacles
    if status.cluster_lock == "locked" and not status.exposure.without_autolock:
        if status.power_cut.sheet_on:
            yield f"Yes, but only the recovery sheet opens {some_names(status.power_cut.sheet_on)}."
        else:
            yield "Yes: any two machines open it, and one alone opens nothing."
        return
    answer = {"locked": "Only in part", "locking": "Its locking is not finished"}.get(status.cluster_lock, "No")
    if not obstacles:
        yield f"{answer}: run 'dfs-core lock'."
        return
    yield f"{answer}, and the cluster lock is not offered, because:"
    yield from (f"- {each.text}" for each in obstacles)
    if status.exposure.without_autolock and answer == "No" and not is_undecided(obstacles):
        yield "'dfs-core autolock on' protects each full node by itself."


def _any_of(names: Sequence[str], status: AutolockStatus) -> str:
    if len(names) == 1:
        return names[0]
    if list(names) == [node.name for node in status.nodes]:
        return "any full node"
    return f"any of {', '.join(names)}"


def _each_of(names: Sequence[str]) -> str:
    return names[0] if len(names) == 1 else f"each of {', '.join(names)}"


def _absent(names: Sequence[str]) -> str:
    return f"{some_names(names)}, which {'is' if len(names) == 1 else 'are'} offline or locked"
