"""`dfs-core layout`: show what each node stores, and change the layout after a preview."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import click

from dfs_core.cli.commands.status import beyond_vaults_text
from dfs_core.cli.options import (
    ABSENCE,
    CAPACITY,
    NODE,
    find_node,
    json_option,
    label_of,
    node_options,
    with_node,
    yes_option,
)
from dfs_core.cli.output import names_of, out_fields, out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import confirmed, out
from dfs_core.client.texts.change_preview_text import (
    changed_shares,
    effects_of,
    effects_of_groups,
)
from dfs_core.errors import InvalidInput
from dfs_core.problems.name_lists import some_names
from dfs_core.util.format import counted, format_duration, format_size
from dfs_core.util.sudo import with_sudo

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        LayoutFound,
        LayoutNode,
        LayoutPreviewed,
        MemberChange,
    )


_LAYOUT_TITLES = ("NODE", "ROLE", "STATE", "ZONE", "CAPACITY", "HOLDS", "SHOULD HOLD", "CHUNKS")

_NUMERIC_COLUMNS = frozenset((4, 5, 6, 7))

# Nodes do not all fill up at the same time, which leaves some space unusable. `layout` mentions that space only if it
# exceeds this fraction of the total.
UNUSABLE_FRACTION_MIN = 0.05


@click.group(invoke_without_command=True)
@json_option
@node_options
@click.pass_context
def layout(ctx: click.Context, as_json: bool, where: NodeSelector) -> None:
    """Show how much each node stores, or change a node's zone or capacity."""
    if ctx.invoked_subcommand is None:
        ctx.exit(_show(as_json, where))
    # Options before the subcommand apply to it: it must not act on another node than the one that was named.
    given = {name: value for name, value in {**vars(where), "as_json": as_json}.items() if value}
    ctx.default_map = {ctx.invoked_subcommand: given}


@layout.command()
@json_option
@node_options
def show(as_json: bool, where: NodeSelector) -> int:
    """Show the zone, capacity and state of each node, and the usable capacity of the cluster."""
    return _show(as_json, where)


def _show(as_json: bool, where: NodeSelector) -> int:
    async def run(client: Client) -> int:
        cluster_layout = await client.layout()
        if as_json:
            out_json(cluster_layout)
            return 0
        out_table(_LAYOUT_TITLES, [_node_row(node) for node in cluster_layout.nodes], right=_NUMERIC_COLUMNS)
        out("")
        out_fields(
            [
                ("copies", with_sudo(f"{cluster_layout.copies} by default; 'dfs-core copies' lists the exceptions")),
                ("stored", _stored_text(cluster_layout)),
                *_free_space_fields(cluster_layout),
                ("revision", f"{cluster_layout.revision:,}"),
            ]
        )
        return 0

    return with_client(where, run)


def _stored_text(cluster_layout: LayoutFound) -> str:
    stored = format_size(cluster_layout.stored_bytes)
    usable = format_size(cluster_layout.usable_bytes)
    if cluster_layout.stored_bytes > cluster_layout.usable_bytes:
        return f"{stored}, but only about {usable} fit with {counted(cluster_layout.copies, 'copy')} of everything"
    return f"{stored} of {usable} usable"


def _free_space_fields(cluster_layout: LayoutFound) -> list[tuple[str, str]]:
    """Return the output rows that show the cluster's free space.

    If some nodes will fill up early and leave much space unusable on the others, a second row names them.
    """
    space = cluster_layout.room
    if space.free_bytes < 0:  # no node that stores chunks has reported
        return []
    fields = [("free", f"{format_size(space.free_bytes)} of files{beyond_vaults_text(space)}")]
    first_to_fill = space.full
    if first_to_fill and space.left_bytes > UNUSABLE_FRACTION_MIN * space.offered_bytes:
        names = some_names(label_of(node) for node in cluster_layout.nodes if node.node in first_to_fill)
        fields.append(
            ("limit", f"{names} will fill up first, leaving {format_size(space.left_bytes)} unusable on other nodes")
        )
    return fields


def _state_of(node: LayoutNode) -> str:
    state = node.state if node.up else f"{node.state}, not connected"
    return f"{state}, may be offline for {format_duration(node.away_s)}" if node.away_s else state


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
@click.option("--zone", help="The node's zone, a group of nodes that can fail together; '' for its machine.")
@click.option("--capacity", type=CAPACITY, help="Disk space that the node offers, like 500G.")
@click.option(
    "--away",
    metavar="DURATION",
    type=ABSENCE,
    help="Mark the node as intermittent: it may be offline for this long, like 3d. 'no' undoes this.",
)
@click.option(
    "--witness/--no-witness",
    default=None,
    help="Let this vault vote in leader elections if there are only two full nodes.",
)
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
    where: NodeSelector,
) -> int:
    """Change the layout settings of NODE (a name or an id prefix), after a preview of the data that will move.

    A node with --away is intermittent, like a laptop. It does not vote. The other nodes hold the target number of
    copies without it, and it holds its share of the chunks as extra copies.

    With --json, the preview is printed and nothing is changed unless --yes is given.
    """
    if zone is None and capacity is None and away is None and witness is None:
        raise click.UsageError("nothing to change: give --zone, --capacity, --away or --witness")

    async def change(client: Client) -> int:
        cluster_layout = await with_wait_notice(client, client.layout())
        chosen = find_node(cluster_layout.nodes, node, "dfs-core layout", await client.operators())
        edit = member_change(chosen.node, zone, capacity, away_s=away, witness=witness)
        is_applied = await confirm_change(client, [edit], yes=yes, as_json=as_json)
        if is_applied and not as_json:
            out(f"updated {label_of(chosen)}; the cluster moves chunks in the background")
        return 0

    return with_client(where, change)


@layout.command()
@yes_option
@json_option
@with_node
async def groups(client: Client, yes: bool, as_json: bool) -> None:
    """Switch to placement groups, after a preview of the data that will move.

    With placement groups, the leader checks and repairs a large cluster much faster. Clusters that were created with
    0.13.0 or later turn them on by themselves. Older ones should switch when they have twelve nodes.

    The switch cannot be undone. Chunks move in the background, and a copy is deleted only after its replacement has
    been made.

    With --json, the preview is printed and nothing is changed unless --yes is given.
    """
    if not as_json:
        cluster_layout = await with_wait_notice(client, client.layout())
        if cluster_layout.placement_groups:
            out("this cluster uses placement groups already")
            return
    is_applied = await confirm_change(client, [], yes=yes, as_json=as_json, placement_groups=True)
    if is_applied and not as_json:
        out(with_sudo("switched to placement groups; 'dfs-core health' shows the progress of the move"))


def member_change(
    node: str,
    zone: str | None = None,
    capacity: int | None = None,
    state: str | None = None,
    away_s: float | None = None,
    witness: bool | None = None,
) -> MemberChange:
    from dfs_core.client import MemberChange  # `layout` starts faster without it

    return MemberChange(node, zone, capacity, state, away_s, witness)


async def confirm_change(
    client: Client, changes: Sequence[MemberChange], *, yes: bool, as_json: bool, placement_groups: bool = False
) -> bool:
    """Preview a layout change, ask the user to confirm it, and apply it. Return whether it was applied.

    Raises InvalidInput if the cluster refuses the change.
    """
    preview = await with_wait_notice(client, client.preview_layout(changes, placement_groups=placement_groups))
    if as_json:
        out_json(preview)
    elif placement_groups:
        out_fields([(name, with_sudo(text)) for name, text, _ in effects_of_groups(preview, await names_of(client))])
    else:
        show_preview(preview, await names_of(client), is_drain=any(change.state == "draining" for change in changes))
    if preview.refused:
        raise InvalidInput(preview.refused)
    if as_json and not yes:
        return False
    if not yes:
        await with_wait_notice(client, client.check_layout(changes))
        if not confirmed("Change the layout?"):
            out("not confirmed: nothing was changed")
            return False
    await with_wait_notice(client, client.change_layout(changes, preview.revision, placement_groups=placement_groups))
    return True


def show_preview(preview: LayoutPreviewed, named: Callable[[str], str], *, is_drain: bool = False) -> None:
    """Print the effects of a layout change. `named` maps a node id to the node's name."""
    effects = effects_of(preview, len(preview.lost_files), is_drain=is_drain)
    out_fields((name, text) for name, text, _ in (*effects, *changed_shares(preview, named)))
