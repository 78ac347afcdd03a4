"""`dfs-core status`, `peers`, `invite`, `remove`, `layout`, `drain` and `rename`: the cluster and its members."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import filterfalse
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from dfs_core.advice import ADD, ARROW, KEEP_SHEET, advised
from dfs_core.cli.commands.maintenance import repair_in_words
from dfs_core.cli.options import (
    ABSENCE,
    CAPACITY,
    DURATION,
    NODE,
    Named,
    WholeNumber,
    find_node,
    json_option,
    label_of,
    node_options,
    nodes_named,
    only_one,
    with_node,
    yes_option,
)
from dfs_core.cli.output import STALE, names_of, out_facts, out_json, out_table
from dfs_core.cli.progress import decision_of
from dfs_core.cli.run import Where, with_client
from dfs_core.cli.terminal import StatusLine, confirmed, line_width, out, say
from dfs_core.client.summary_text import changed_shares, effects_of
from dfs_core.errors import InvalidInput
from dfs_core.limits import BAN_S_DEFAULT
from dfs_core.paths import local_cluster_of
from dfs_core.util.format import counted, format_duration, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        LayoutFound,
        LayoutNode,
        LayoutPreviewed,
        MemberChange,
        NodeStatus,
        PeerStatus,
    )


_TITLES = ("NODE", "ID", "ROLE", "STATE", "SEEN", "ADDRESS", "CHUNKS", "BYTES", "FREE", "RTT")  # of peers

_SPARE = (1, 9, 6, 7, 8, 4)  # columns that are left out first on a narrow terminal


@click.command()
@json_option
@with_node
async def status(client: Client, as_json: bool) -> None:
    """Show the state of a node, and of the cluster as this node sees it."""
    found = await client.status()
    if as_json:
        out_json(found)
    else:
        _show_status(found)


def _show_status(found: NodeStatus) -> None:
    nodes, chunks = counted(len(found.peers), "node"), counted(found.chunks, "chunk")
    out_facts(
        [
            ("health", "; ".join((found.health, *found.reasons))),
            *_repairing(found),
            *([("vaults alone", found.vaults.text)] if found.vaults.text else []),
            *(("this node", alarm) for alarm in found.alarms),
            ("node", f"{_named(found)}, {found.role}, {found.state}"),
            ("listening", f"{found.listen}, for {format_duration(found.up_s)}"),
            (
                "cluster",
                (f"{found.cluster}, {nodes}, {counted(found.wanted_copies or found.copies, 'copy')} wanted"),
            ),
            *_log_facts(found),
            ("here", f"{chunks}, {format_size(found.bytes)} of {format_size(found.capacity)} offered"),
            *([("held", _held(found))] if found.held.chunks else []),
            ("room", _room(found)),
            ("data folder", found.data_dir),
        ]
    )
    for gap in found.gaps:
        out(f"! {gap}")
    if found.durability != "durable":
        out("! durability is relaxed: a power cut may lose files that were just stored")
    if found.damaged:
        out(f"! {counted(found.damaged, 'damaged copy')} found on this node since its start, and set aside")
    if not found.recovery_confirmed and found.role == "full":
        out(f"! the recovery sheet is in no safe place yet{ARROW}{KEEP_SHEET()}")


def _room(found: NodeStatus) -> str:
    here = f"{format_size(found.free)} left"
    if found.room.free_bytes < 0:  # an older node
        return here
    taking = sum(peer.member_state == "joined" and peer.capacity > 0 and peer.free >= 0 for peer in found.peers)
    copies = "all copies" if taking >= found.copies else f"{taking} of {counted(found.copies, 'copy')}"
    return f"{here} here; {format_size(found.room.free_bytes)} of files fit in the cluster, with {copies}"


def _held(found: NodeStatus) -> str:
    hold = format_duration(found.held.hold_s)
    return f"{format_size(found.held.bytes)} that the cluster ordered away; each chunk is freed after {hold}"


def _named(found: NodeStatus) -> str:
    short = short_id(found.node)
    return short if found.name in ("", short) else f"{found.name} ({short})"


def _log_facts(found: NodeStatus) -> list[tuple[str, str]]:
    if found.role != "full":  # a vault would show zeros, as if there were no leader and no files
        return [("log", "known to full nodes only: ask one of them for files and the leader")]
    voters = sum(peer.voter and peer.liveness in ("self", "up") for peer in found.peers)
    names = {peer.node: peer.name for peer in found.peers}
    leader = f"{names.get(found.leader) or short_id(found.leader)}, term {found.term}" if found.leader else "none known"
    up = f"{voters} of {counted(len(found.voters), 'voter')} up"
    return [
        ("log", f"leader {leader}; {up}; applied {found.applied_index:,}"),
        ("stored", f"{counted(found.keys, 'key')}, {format_size(found.logical_bytes)}"),
    ]


def _repairing(found: NodeStatus) -> list[tuple[str, str]]:
    few = f"{counted(found.under_chunks, 'chunk')}, {format_size(found.under_bytes)}" if found.under_chunks else ""
    facts = [("too few copies", few), ("repair", repair_in_words(found.repair))]
    return [fact for fact in facts if fact[1]]


@click.command()
@click.argument("action", type=click.Choice(["disconnect", "ban", "allow"]), required=False)
@click.argument("node", type=NODE, required=False)
@click.option("--for", "for_s", type=DURATION, help="Duration of a ban. Default: 10m; at most 24h.")
@click.option("--operators", "only_operators", is_flag=True, help="List the operators only.")
@json_option
@node_options
def peers(
    action: str | None, node: str | None, for_s: float | None, only_operators: bool, as_json: bool, where: Where
) -> int:
    """List the nodes of the cluster as one node sees them, or change its link to NODE (a name, or the beginning of an
    id). The operators follow: their rights, who invited them, and when they were last seen (with --json only if
    --operators is given).

    'disconnect NODE' closes the link; both nodes dial again at once. 'ban NODE' makes the answering node refuse
    NODE for a while and not dial it. 'allow NODE' or a restart of the answering node ends the ban. Meanwhile the
    two nodes see each other as down. If most nodes do not hear a node for long, its copies are made elsewhere. A
    ban is refused if the answering node could then not reach a majority of the voters.

    Columns that do not fit the terminal (in a pipe: 80 columns) are left out; --json shows everything.
    """
    if action is not None and node is None:
        raise click.UsageError(f"'peers {action}' needs a node; 'dfs-core peers' lists them")
    if for_s is not None and action != "ban":
        raise click.UsageError("--for can only be used with 'peers ban NODE'")

    async def show(client: Client) -> int:
        if only_operators:
            await _show_operators(client, as_json=as_json)
            return 0
        found = await client.peers()
        if action is not None and node is not None:
            chosen = find_node(found, node, "dfs-core peers", await client.operators()).node
            await _steer(client, action, chosen, BAN_S_DEFAULT if for_s is None else for_s)
            found = [peer for peer in await client.peers() if peer.node == chosen]
        if as_json:
            out_json(*found)
        else:
            names = {peer.node: label_of(peer) for peer in found}
            out_table(
                _TITLES,
                [_row(peer) for peer in found],
                right=frozenset((6, 7, 8, 9)),
                width=line_width(),
                spare=_SPARE,
                notes=[_notes(peer, names) for peer in found],
            )
            if action is None:
                await _show_operators(client, as_json=False)
        return 0

    return with_client(where, show)


async def _show_operators(client: Client, *, as_json: bool) -> None:
    found = await client.operators()
    if as_json:
        out_json(*found)
        return
    if not found:
        return
    named = await names_of(client)
    names = {one.node: one.name for one in found}
    rows = [
        (
            one.name,
            short_id(one.node),
            one.can,
            (names.get(one.invited_by) or named(one.invited_by)) if one.invited_by else "?",
            "never" if one.seen_s < 0 else f"{format_duration(one.seen_s)} ago",
        )
        for one in found
    ]
    out_table(("OPERATOR", "ID", "CAN", "INVITED BY", "SEEN"), rows)


async def _steer(client: Client, action: str, node: str, for_s: float) -> None:
    if action == "disconnect":
        await client.disconnect_peer(node)
    elif action == "ban":
        await client.ban_peer(node, for_s)
    else:
        await client.allow_peer(node)


def _row(peer: PeerStatus) -> tuple[str, ...]:
    state = peer.liveness if peer.member_state == "joined" else f"{peer.liveness}, {peer.member_state}"
    seen = "never" if peer.seen_s < 0 else f"{format_duration(peer.seen_s)} ago"
    role = "witness" if peer.role == "vault" and not peer.capacity else peer.role  # it has no chunks, and only votes
    return (
        label_of(peer),
        short_id(peer.node),
        "leader" if peer.leader else role,
        state,
        "here" if peer.liveness == "self" else seen,
        peer.addresses[0] if peer.addresses else "?",
        f"{peer.chunks:,}" if peer.chunks >= 0 else "?",
        format_size(peer.bytes),
        format_size(peer.free),
        f"{peer.rtt_ms:.1f} ms" if peer.rtt_ms >= 0 else "",
    )


def _notes(peer: PeerStatus, names: Mapping[str, str]) -> list[str]:
    """Problems with the node, one line each, shown below its row."""
    banned = f"banned, ends in {format_duration(peer.banned_s)}" if peer.banned_s else ""
    via = f"reached through {names.get(peer.via, short_id(peer.via))}" if peer.via else ""
    deaf = ", ".join(names.get(node, short_id(node)) for node in peer.unheard_by)
    return list(filter(None, (banned, peer.error, via, f"not heard by {deaf}" if deaf else "")))


LOOK_S = 1.0  # between two lines of progress
STUCK_S = 20.0  # without progress, until a reason is looked for
REPORTED_S = 2.5  # after so long, each node that is up has reported anew what it holds

_LAYOUT_TITLES = ("NODE", "ROLE", "STATE", "ZONE", "CAPACITY", "HOLDS", "SHOULD HOLD", "CHUNKS")

_NUMBERS = frozenset((4, 5, 6, 7))

LITTLE_PART = 0.05  # of all space: what cannot be used because nodes do not fill at the same time


@click.group(invoke_without_command=True)
@json_option
@node_options
@click.pass_context
def layout(ctx: click.Context, as_json: bool, where: Where) -> None:
    """Show how much each node stores, or change a node's zone or capacity."""
    if ctx.invoked_subcommand is None:
        ctx.exit(_show(as_json, where))


@layout.command()
@json_option
@node_options
def show(as_json: bool, where: Where) -> int:
    """Show the nodes with zone, capacity and state, and how much fits."""
    return _show(as_json, where)


def _show(as_json: bool, where: Where) -> int:
    async def look(client: Client) -> int:
        found = await client.layout()
        if found.stale:
            say(STALE)
        if as_json:
            out_json(found)
            return 0
        out_table(_LAYOUT_TITLES, [_node_row(node) for node in found.nodes], right=_NUMBERS)
        out("")
        out_facts(
            [
                ("copies", f"{found.copies} wanted, unless 'dfs-core copies' lists another number"),
                ("stored", f"{format_size(found.stored_bytes)} of {format_size(found.usable_bytes)} that fit"),
                *_free(found),
                ("revision", f"{found.revision:,}"),
            ]
        )
        return 0

    return with_client(where, look)


def _free(found: LayoutFound) -> list[tuple[str, str]]:
    """What still fits, and which nodes limit it if others have room that cannot be used."""
    room = found.room
    if room.free_bytes < 0:  # an older node
        return []
    facts = [("free", f"{format_size(room.free_bytes)} of files")]
    if room.full and room.left_bytes > LITTLE_PART * room.offered_bytes:
        names = ", ".join(label_of(node) for node in found.nodes if node.node in room.full)
        facts.append(
            ("limit", f"{names}: full then, while others have {format_size(room.left_bytes)} that cannot be used")
        )
    return facts


def _state_of(node: LayoutNode) -> str:
    state = node.state if node.up else f"{node.state}, not running"
    return f"{state}, away up to {format_duration(node.away_s)}" if node.away_s else state


def _node_row(node: LayoutNode) -> tuple[str, ...]:
    return (
        label_of(node),
        f"{node.role}, witness" if node.witness else node.role,
        _state_of(node),
        node.zone,
        format_size(node.capacity),
        format_size(node.bytes) if node.bytes >= 0 else "?",
        format_size(node.placed_bytes),
        f"{node.chunks:,}" if node.chunks >= 0 else "?",
    )


@layout.command("set")
@click.argument("node", type=NODE)
@click.option("--zone", help="Failure zone of the node; '' for none.")
@click.option("--capacity", type=CAPACITY, help="Space that the node offers, like 500G.")
@click.option(
    "--away",
    metavar="DURATION",
    type=ABSENCE,
    help="The node comes and goes: it is not missed while it is away for less than this, like 3d. 'no' ends this.",
)
@click.option("--witness/--no-witness", default=None, help="Whether a vault votes if there are only two full nodes.")
@yes_option
@json_option
@node_options
def set_node(
    node: str,
    zone: str | None,
    capacity: int | None,
    away: float | None,
    witness: bool | None,
    yes: bool,
    as_json: bool,
    where: Where,
) -> int:
    """Change NODE (its name or the beginning of its id), after showing what will move.

    A node with --away does not vote. The others hold all wanted copies without it, and it has its share in addition.

    With --json, the preview is printed and nothing is changed unless --yes is given.
    """
    if zone is None and capacity is None and away is None and witness is None:
        raise click.UsageError("nothing to change: give --zone, --capacity, --away or --witness")

    async def change(client: Client) -> int:
        found = await decision_of(client, client.layout())
        chosen = find_node(found.nodes, node, "dfs-core layout", await client.operators())
        edit = _member_change(chosen.node, zone, capacity, away_s=away, witness=witness)
        if await confirm_change(client, [edit], yes=yes, as_json=as_json) and not as_json:
            out(f"{label_of(chosen)} is changed; the cluster moves chunks in the background")
        return 0

    return with_client(where, change)


@click.command()
@click.argument("node", type=NODE)
@click.option("--undo", is_flag=True, help="End draining; the node stores chunks again.")
@click.option("--no-wait", is_flag=True, help="Do not wait until all chunks are moved.")
@yes_option
@with_node
async def drain(client: Client, node: str, undo: bool, no_wait: bool, yes: bool) -> None:
    """Move all chunks off NODE (its name or the beginning of its id), and report when it can be removed.

    The node keeps its copies until other nodes have them, so nothing is lost if it stops earlier. Interrupting this
    command does not end draining: run it again to continue watching, or with --undo to end it.
    """
    found = await decision_of(client, client.layout())
    chosen = find_node(found.nodes, node, "dfs-core layout", await client.operators())
    wanted = "joined" if undo else "draining"
    if chosen.state != wanted and not await confirm_change(
        client, [_member_change(chosen.node, state=wanted)], yes=yes, as_json=False
    ):
        return
    if undo:
        out(f"{label_of(chosen)} stores chunks again")
    elif no_wait:
        out(f"{label_of(chosen)} is draining; 'dfs-core layout' shows the progress")
    else:
        await _watch(client, chosen.node)
        out(f"{label_of(chosen)} is empty and can be removed: 'dfs-core remove {label_of(chosen)}'")


async def _watch(client: Client, node: str) -> None:
    """Report the progress until the node has no referenced chunks."""
    progress, status = DrainRate(), StatusLine()
    empty_since = math.inf
    while True:
        layout = await client.layout()
        found = next((each for each in layout.nodes if each.node == node), None)
        if found is None or found.state != "draining":
            raise InvalidInput("draining was ended by another command")
        left = found.held_chunks if found.held_chunks >= 0 else found.chunks
        now = time.monotonic()
        empty_since = min(empty_since, now) if left == 0 else math.inf
        if now - empty_since >= REPORTED_S:
            return
        if left:
            status.show(progress.line(left, now) + (_why_not_removable(layout) or progress.stuck))
        await asyncio.sleep(LOOK_S)
        status.remove()


def _why_not_removable(found: LayoutFound) -> str:
    """Why a draining node must keep its copies; empty if it need not. Too few other nodes may be left for all
    copies.
    """
    others = sum(
        each.state == "joined" and each.capacity > 0 and (each.up or not each.away_s)  # a laptop may be away for long
        for each in found.nodes
    )
    if others >= found.copies:
        return ""
    left = counted(others, "other node")
    fact = f"; the rest must stay: {found.copies} copies are wanted, but only {left} can store chunks"
    return advised(fact, ADD())


class _Sample(NamedTuple):
    at: float
    left: int


class DrainRate:
    """The rate of draining, from the number of chunks left at each look."""

    def __init__(self) -> None:
        self._looks: list[_Sample] = []

    def line(self, left: int, now: float) -> str:
        """What is left, at what rate, and the remaining time."""
        if left >= 0:
            self._looks = [*self._looks[-29:], _Sample(now, left)]
        if left < 0:
            return "still counting the chunks that are left"
        first = self._looks[0]
        rate = (first.left - left) / (now - first.at) if now > first.at else 0.0
        going = f", {rate:.1f} per second, about {format_duration(left / rate)} left" if rate > 0 else ""
        return f"{counted(left, 'chunk')} left{going}"

    @property
    def stuck(self) -> str:
        """What to do if nothing has been moved for a while."""
        looks = self._looks
        if not looks or looks[-1].at - looks[0].at < STUCK_S or looks[-1].left < looks[0].left:
            return ""
        return "; none was moved for a while: 'dfs-core health' says why"


async def confirm_change(client: Client, changes: Sequence[MemberChange], *, yes: bool, as_json: bool) -> bool:
    """Show a preview, ask, and make the change. False: it was not made."""
    found = await decision_of(client, client.preview_layout(changes))
    if as_json:
        out_json(found)
    else:
        show_preview(found, await names_of(client))
    if found.refused:
        raise InvalidInput(found.refused)
    if as_json and not yes:
        return False
    if not yes and not confirmed("Change the layout?"):
        out("not confirmed: nothing was changed")
        return False
    await decision_of(client, client.change_layout(changes, found.revision))
    return True


def show_preview(found: LayoutPreviewed, named: Callable[[str], str]) -> None:
    """Print the effects of a change. `named` returns the name of a node."""
    facts = [(name, text) for name, text, _ in (*effects_of(found), *changed_shares(found, named))]
    out_facts(facts)


START_S = 15.0  # a node that was started just before, as in 'dfs-core node & dfs-core invite'


@click.command()
@click.option(
    "--role",
    type=click.Choice(["full", "vault", "witness", "operator"]),
    default="full",
    show_default=True,
    help=(
        "full: stores and returns files. vault: keeps encrypted chunks, for a place that you do not trust. witness: "
        "only votes, for clusters of two. operator: a person who uses the cluster from elsewhere."
    ),
)
@click.option(
    "--can",
    type=click.Choice(["read", "store", "manage"]),
    help=(
        "What an operator may do: read; store, which adds new versions and deletes none for good; or manage "
        "(everything, the default)."
    ),
)
@click.option("--expires", type=DURATION, default="1h", show_default=True, help="How long the invitation can be used.")
@click.option(
    "--count",
    type=WholeNumber(1, 100),
    default=1,
    show_default=True,
    help=("Number of invitations, each for one new node."),
)
@click.option(
    "--no-address", is_flag=True, help=("Leave out the addresses, for a machine on the same local network (mDNS).")
)
@json_option
@node_options
def invite(
    role: str, can: str | None, expires: float, count: int, no_address: bool, as_json: bool, where: Where
) -> int:
    """Print an invitation: one line that lets one new node join once (--count prints several).

    The line is a secret until it is used. On the new machine, run 'dfs-core join LINE', or 'dfs-core join -' to pass
    the line on standard input, where other users of that machine cannot see it. A node that is just starting is waited
    for.
    """

    if can and role != "operator":
        raise click.UsageError("--can limits operators: add --role operator")

    async def ask(client: Client) -> int:
        if not no_address:
            await _say_who_can_join(client)
        for _ in range(count):
            invited = await client.invite(role, expires, not no_address, can or "")
            if as_json:
                out_json(invited)
            else:
                out(invited.line)
        if not as_json:
            each = "" if count == 1 else "each "
            say(f"{each}for one {role} node, within {format_duration(expires)}: dfs-core join LINE")
        return 0

    return with_client(where, ask, patience_s=START_S)


def _member_change(
    node: str,
    zone: str | None = None,
    capacity: int | None = None,
    state: str | None = None,
    away_s: float | None = None,
    witness: bool | None = None,
) -> MemberChange:
    from dfs_core.client import MemberChange  # `status` starts faster without it

    return MemberChange(node, zone, capacity, state, away_s, witness)


async def _say_who_can_join(client: Client) -> None:
    """Say from where the addresses in the invitation can be used, as far as they tell."""
    from dfs_core.model.member import only_here, only_near  # other verbs start faster without it

    status = await client.status()
    addresses = status.advertise or [status.listen]
    if not all(only_here(address) for address in addresses):
        far = [address for address in addresses if not only_near(address)]
        if far:
            say(f"not checked from here: whether routers and firewalls let others in at {', '.join(far)}")
            return
        others = [peer for peer in status.peers if peer.liveness == "up" and peer.role == "full"]
        better = [
            f"{label_of(peer)} ({far[0]})" for peer in others if (far := [*filterfalse(only_near, peer.addresses)])
        ]
        elsewhere = (
            f"invite them on {better[0]}" if better else "see 'Several homes' in setting-up.md of the documentation"
        )
        say(
            f"for machines on the same network or VPN, where {', '.join(addresses)} leads to this node; "
            f"for others, {elsewhere}"
        )
        return
    if local_cluster_of(Path(status.data_dir)) is not None:
        say("only this machine can join the local cluster; 'dfs-core init' creates a cluster for several machines")
    elif not status.advertise and status.listen.startswith(("0.0.0.0:", "[::]:")):
        say(
            "other machines cannot use this invitation, because this machine has no network; connect it, then invite "
            "again"
        )
    else:
        say(
            f"other machines cannot use this invitation, because the node only has the address {', '.join(addresses)}:"
            " start it with --listen 0.0.0.0:PORT, or set the address for others with --advertise HOST:PORT"
        )


@click.command()
@click.argument("node", type=NODE)
@click.option("--force", is_flag=True, help="Remove it even if files lose their last or second to last copy.")
@yes_option
@node_options
def remove(node: str, force: bool, yes: bool, where: Where) -> int:
    """Remove NODE (its name or the beginning of its id) from the cluster permanently.

    First shows what moves and what is at risk, and asks. NODE may also be an operator; an unknown name lists
    the operators.
    """

    from dfs_core.model.node_names import clean_name

    if clean_name(node) != node and not set(node.lower()) <= set("0123456789abcdef"):
        raise InvalidInput(f"{node!r} is not a node ('dfs-core peers' lists them); to remove a key, use 'dfs-core rm'")

    async def take_off(client: Client) -> int:
        peers = await client.peers()
        everyone: list[Named] = [*peers, *await client.operators()]
        matching = nodes_named(everyone, node)
        # The node looks for an operator itself: its error lists them.
        chosen = only_one(matching, node) if any(peer in matching for peer in peers) else None
        member, called = (chosen.node, label_of(chosen)) if chosen else (node, node)
        left = "no node accepts it any more"
        if chosen:
            preview = await decision_of(client, client.preview_layout([_member_change(member, state="removed")]))
            show_preview(preview, await names_of(client))
            left = "its process ends by itself, and its data folder can be deleted"
            if preview.lost_chunks or preview.at_risk_chunks:
                left = (
                    "its process ends by itself. Keep its disk until 'dfs-core health' says HEALTHY: copies of its"
                    " chunks are missing elsewhere"
                )
            called = called if called == short_id(member) else f"{called} ({short_id(member)})"
        else:
            await _say_what_ends(client, node)
        if not yes and not confirmed(f"Remove {called} from the cluster permanently?"):
            out("not confirmed: nothing was changed")
            return 0
        await decision_of(client, client.remove_member(member, force))
        out(f"removed {called}; {left}")
        return 0

    return with_client(where, take_off)


async def _say_what_ends(client: Client, node: str) -> None:
    """Say what an operator has created, since most of it ends with the operator."""
    operators = await client.operators()
    ended = [one.node for one in nodes_named(operators, node)]
    if len(ended) != 1:  # the node says why
        return
    for creator in ended:  # grows meanwhile
        ended += [one.node for one in operators if one.invited_by == creator]
    say("with this operator end all invitations that it has created and nobody has used")
    for one in operators:
        if one.node in ended[1:]:
            say(f"with it ends the operator {one.name}, whom it invited")
    for key in await client.list_access():
        if key.made_by in ended:
            say(f"with it ends the access key {key.access_key_id} of {key.name}")
    for peer in await client.peers():
        if peer.invited_by in ended:
            say(
                f"it also invited the {peer.role} node {label_of(peer)}, which stays: if you do not know it, run"
                f" 'dfs-core drain {label_of(peer)}', then remove it, too"
            )


@click.command()
@click.argument("node", type=NODE)
@click.argument("name")
@with_node
async def rename(client: Client, node: str, name: str) -> None:
    """Give NODE (its name or the beginning of its id) another NAME.

    Names are for people: commands accept them wherever they accept an id. The node must be running. ('dfs-core mv'
    renames a key.)
    """
    await client.rename_node(node, name)
