"""`dfs-core invite`, `remove` and `rename`: change who belongs to the cluster, and under which name."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import click

from dfs_core.cli.command_hints import retyped, with_commands
from dfs_core.cli.commands.layout import show_preview
from dfs_core.cli.key_lookup import file_entry, is_folder
from dfs_core.cli.options import (
    DURATION,
    KEY,
    NODE,
    NamedNode,
    WholeNumber,
    json_option,
    label_of,
    node_options,
    nodes_named,
    only_one,
    with_node,
    yes_option,
)
from dfs_core.cli.output import names_of, out_fields, out_json, problem_lines
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.terminal import confirmed, out, say
from dfs_core.client.texts.key_replacement import limits_of
from dfs_core.errors import DfsError, InvalidInput, Refused
from dfs_core.paths import meant_node
from dfs_core.problems.follow_up_kinds import AFTER_THEFT
from dfs_core.problems.kinds import kind_of
from dfs_core.util.format import format_duration, short_id

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        PeerStatus,
    )


START_S = 15.0  # how long `invite` waits for a starting node, as in 'dfs-core node & dfs-core invite'
_REJECTED = "all nodes now reject it"


@click.command()
@click.option(
    "--role",
    type=click.Choice(["full", "vault", "witness", "operator"]),
    default="full",
    show_default=True,
    help=(
        "full: stores and serves files. vault: holds only encrypted chunks, for an untrusted machine. witness: "
        "only votes, for clusters of two nodes. operator: a person who uses the cluster from another machine."
    ),
)
@click.option(
    "--can",
    type=click.Choice(["read", "store", "manage"]),
    help=(
        "Permissions of an operator: read; store (the default: add versions and share links, but delete nothing "
        "permanently); or manage (everything)."
    ),
)
@click.option(
    "--folder",
    "folders",
    type=KEY,
    metavar="FOLDER",
    multiple=True,
    help="Limit an operator with read or store to this folder. Can be repeated. Default: all folders.",
)
@click.option("--expires", type=DURATION, default="1h", show_default=True, help="How long the invitation is valid.")
@click.option(
    "--count",
    type=WholeNumber(1, 100),
    default=1,
    show_default=True,
    help=("Number of invitations, each for one new node."),
)
@click.option("--no-address", is_flag=True, help=("Omit this node's addresses; the new node finds it by mDNS."))
@json_option
@node_options
def invite(
    role: str,
    can: str | None,
    folders: tuple[str, ...],
    expires: float,
    count: int,
    no_address: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Print a single-use invitation that lets a new node join the cluster (--count prints several).

    Keep the invitation secret until it is used. On the new machine, run 'dfs-core join INVITATION'. To hide it from
    other users of that machine, run 'dfs-core join -' and pass it on standard input. If the inviting node is still
    starting, this command waits for it.
    """
    from dfs_core.client.texts.invitation_text import join_command, who_can_join  # only this command needs it
    from dfs_core.model.members.folder_limit import checked_folders
    from dfs_core.model.members.member import invited_permission
    from dfs_core.util.format import folder_list

    if (can or folders) and role != "operator":
        raise click.UsageError(f"{'--can' if can else '--folder'} only applies to operators: add --role operator")

    async def run(client: Client) -> int:
        for number in range(count):
            invited = await client.invite(role, expires, not no_address, can or "", folders=folders)
            if number == 0:  # not before the first invitation, because the node may refuse to invite
                if not no_address:
                    say(who_can_join(await client.status()))
                for warning in invited.warnings:
                    say(f"warning: {warning}")
            if as_json:
                out_json(invited)
            else:
                out(invited.line)
        if not as_json:
            valid = "valid" if count == 1 else "each valid"
            permission = invited_permission(role, can or "")
            who = f"operator with the permission '{permission}'" if role == "operator" else f"{role} node"
            if folders:
                who += f" in {folder_list(checked_folders(folders))}"
            data_dir = None
            if role != "operator" and not where.is_remote and not where.control:
                data_dir = meant_node(where.data_dir).folder
            join = join_command(role, data_dir, "INVITATION")
            say(f"{valid} for one {who}, for {format_duration(expires)}: on the new machine, run '{join}'")
        return 0

    return with_client(where, run, wait_s=START_S)


@click.command()
@click.argument("node", type=NODE)
@click.option("--force", is_flag=True, help="Remove the node even if files are then left with one copy or none.")
@click.option("--stolen", is_flag=True, help="Somebody else may have the machine: show the next steps as problems.")
@yes_option
@node_options
def remove(node: str, force: bool, stolen: bool, yes: bool, where: NodeSelector) -> int:
    """Remove NODE (a name or an id prefix) from the cluster permanently.

    Shows which data will move and which files would lose their last reachable copy, and then asks for confirmation.
    NODE may also be an operator. If the name is unknown, the error lists the operators.

    With --stolen, all earlier invitations end, and 'dfs-core health' leads through the steps that must follow, until
    they are done or you run 'dfs-core dismiss theft'. NODE may then also be a machine that is already removed.
    """
    from dfs_core.model.members.member import require_permission
    from dfs_core.model.members.node_names import clean_name, sharing_name

    as_key = {"remove a key": retyped(node, command="rm", drop=["--force", "--stolen", "--yes"])}
    can_be_name = clean_name(node) == node
    can_be_id = set(node.lower()) <= set("0123456789abcdef")
    if not can_be_name and not can_be_id:
        raise with_commands(InvalidInput(f"{node!r} is not a node ('dfs-core peers' lists them)"), as_key)

    async def run(client: Client) -> int:
        require_permission(client.permission, "manage")
        peers = await client.peers()
        operators = await client.operators()
        everyone: list[NamedNode] = [*peers, *operators]
        matching = nodes_named(everyone, node)
        if not matching:
            labels = [(member.node, label_of(member)) for member in everyone]
            # A name that several members share matches none, because their labels have suffixes.
            is_shared_name = bool(sharing_name(node, labels))
            # It may be a removed member, which only the node knows. An empty name would report another kind of theft.
            if stolen and node and not is_shared_name:
                await with_wait_notice(client, client.report_theft(node))
                out(f"{node} was already removed")
                await _show_theft_steps(client)
                return 0
            _require_full_id(node, labels, operators, as_key)  # report this before asking for a confirmation
        peer = next((candidate for candidate in peers if candidate in matching), None)
        if peer is not None:
            only_one(matching, node)  # raises if the name is ambiguous
            removal = await _preview_node_removal(client, peer, force=force, stolen=stolen)
        else:  # an operator, or a full id that is not listed
            await _report_revocations(client, node)
            removal = _Removal(member=node, label=node, aftermath=_REJECTED, warning="")
        if not yes and not confirmed(f"Remove {removal.label} from the cluster permanently?"):
            out("not confirmed: nothing was changed")
        elif stolen:
            await _remove_stolen(client, removal, force=force)
        else:
            await with_wait_notice(client, client.remove_member(removal.member, force, on_progress=say))
            out(f"removed {removal.label}; {removal.aftermath}")
            if removal.warning:
                say(removal.warning)
        return 0

    return with_client(where, run)


class _Removal(NamedTuple):
    """A node or operator that is about to be removed, and what to print afterwards."""

    member: str  # as the request names it
    label: str  # as the user sees it
    aftermath: str
    warning: str


def _require_full_id(
    name: str, labels: list[tuple[str, str]], operators: Sequence[NamedNode], as_key: Mapping[str, str]
) -> None:
    """Raise InvalidInput for a `name` that matches no member, unless it is as long as a full id.

    `labels` has the id and the label of each member, and `as_key` the command for a user who meant a key.
    """
    from dfs_core.model.ids import NodeId
    from dfs_core.model.members.node_names import no_match_error, sharing_name

    hex_digits = 2 * NodeId.size
    if len(name) == hex_digits:
        return
    problem = no_match_error(name, labels)
    if sharing_name(name, labels):
        raise InvalidInput(problem)
    if operators:
        problem += f"; the operators are {', '.join(map(label_of, operators))}"
    raise with_commands(InvalidInput(problem), as_key)


async def _preview_node_removal(client: Client, peer: PeerStatus, *, force: bool, stolen: bool) -> _Removal:
    """Print what the removal of a node would do. Raises Refused if the node must not be removed."""
    from dfs_core.client.texts.removal_preview import preview_removal

    preview = await with_wait_notice(client, preview_removal(client, peer, say, force=force))
    if stolen:
        preview = preview.for_theft()
    show_preview(preview.layout, await names_of(client))
    if preview.refusal and not (force and preview.can_force):
        raise Refused("preview", preview.refusal)
    label = label_of(peer)
    if label != short_id(peer.node):
        label += f" ({short_id(peer.node)})"
    return _Removal(peer.node, label, preview.aftermath, preview.old_disk_warning)


async def _remove_stolen(client: Client, removal: _Removal, *, force: bool) -> None:
    await with_wait_notice(client, client.report_theft(removal.member, force, on_progress=say))
    out(f"removed {removal.label}; {_REJECTED}")
    await _show_theft_steps(client)


async def _show_theft_steps(client: Client) -> None:
    with suppress(DfsError):  # an operator may have removed itself
        steps = [problem for problem in (await client.status()).problems if kind_of(problem) in AFTER_THEFT]
        out_fields(problem_lines(steps))
    say("'dfs-core health' shows each further step")


async def _report_revocations(client: Client, node: str) -> None:
    """Print what else is revoked when the operator named `node` is removed.

    Its invitations are revoked, the operators that it invited are removed, and the access keys that any of them created
    are revoked. Nodes that any of them invited remain members, so a warning is printed for each.
    """
    operators = await client.operators()
    removed_ids = [operator.node for operator in nodes_named(operators, node)]
    if len(removed_ids) != 1:  # unknown or ambiguous: the removal request will report the error
        return
    for inviter in removed_ids:  # the list grows during the loop, which makes the search transitive
        removed_ids += [operator.node for operator in operators if operator.invited_by == inviter]
    say("removing this operator also revokes all unused invitations that it created")
    for operator in operators:
        if operator.node in removed_ids[1:]:  # the first one is `node` itself
            say(f"this also removes the operator {operator.name}, whom the removed operator invited")
    for key in await client.list_access():
        if key.made_by in removed_ids:
            say(f"this also revokes the access key {key.access_key_id} ({key.name}); {limits_of(key)}")
    for peer in await client.peers():
        if peer.invited_by in removed_ids:
            say(
                f"this operator invited the {peer.role} node {label_of(peer)}, which remains: if you do not recognise"
                f" it, run 'dfs-core drain {short_id(peer.node)}', then remove it, too"
            )


@click.command()
@click.argument("node", type=NODE)
@click.argument("name")
@with_node
async def rename(client: Client, node: str, name: str) -> None:
    """Rename NODE (a name or an id prefix) to NAME.

    Commands accept a node's name wherever they accept its id. The node must be running. To rename a key, use 'dfs-core
    mv'.
    """
    if not nodes_named(await client.peers(), node):
        key = node.rstrip("/")
        is_stored_folder = bool(key) and await is_folder(client, key)
        if is_stored_folder or await file_entry(client, key):
            options = ["-r"] if is_stored_folder else []
            command = retyped(key, name.rstrip("/"), command="mv", add=options)
            raise with_commands(InvalidInput(f"{node!r} is not a node"), {"rename a key or a folder": command})
    await client.rename_node(node, name)
