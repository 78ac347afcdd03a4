"""`dfs-core doctor`: diagnose a node, its machine and its connections, and suggest a fix for each problem."""

from __future__ import annotations

from pathlib import Path

import click

from dfs_core.cli.options import json_option, node_options
from dfs_core.cli.output import out_json
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.terminal import out, printable
from dfs_core.client import Client
from dfs_core.client.connections.connection import repeated_requests
from dfs_core.doctor.diagnosis import (
    Examination,
    diagnose,
    diagnose_operator,
    diagnose_stopped,
    diagnose_too_old,
    examine,
)
from dfs_core.doctor.finding import Finding
from dfs_core.errors import NoCommonProtocol, NodeNotRunning
from dfs_core.paths import meant_node, operator_dir
from dfs_core.problems.dated_text import dated_text
from dfs_core.problems.problem import earliest_start
from dfs_core.util.sudo import with_sudo


@click.command()
@json_option
@node_options
def doctor(as_json: bool, where: NodeSelector) -> int:
    """List the problems of the cluster and of this machine, and suggest a fix for each.

    Besides what the nodes report, it checks this machine's clock, disk, file system, ports, service, synced folders
    and mounts. If the node is not running, only the machine is checked. On an operator's machine, the certificate and
    the connection are checked. The exit code is 1 if a line says WRONG; warnings and suggestions are notes.
    """
    findings = _findings(where)
    for finding in findings:
        if as_json:
            out_json(finding)
        else:
            _show(finding)
    return PARTIAL if any(finding.state == "wrong" for finding in findings) else OK


def _show(finding: Finding) -> None:
    mark = {"ok": "ok", "note": "note", "wrong": "WRONG"}[finding.state]
    label = "fsync" if finding.check == "syncing" else finding.check  # --json keeps the older name
    text = dated_text(finding.text, earliest_start(finding.problems))
    out(f"{mark:5}  {label:15}  {printable(text)}")
    if finding.advice:
        out(f"{'':24}→ {printable(with_sudo(finding.advice))}")


async def _examine(client: Client) -> Examination:
    with repeated_requests(0):  # a lost connection is a finding
        return await examine(client)


def _findings(where: NodeSelector) -> list[Finding]:
    if where.is_default and where.is_remote:
        return diagnose_operator(operator_dir(), _examine_as_operator)
    try:
        found = with_client(where, _examine)
    except NodeNotRunning as error:
        return diagnose_stopped(error, _data_dir(where))
    except NoCommonProtocol as error:
        return diagnose_too_old(error)
    return diagnose(found, is_remote=where.is_remote)


def _examine_as_operator(addresses: list[str]) -> Examination:
    return with_client(NodeSelector(None, None, ",".join(addresses), operator_dir()), _examine)


def _data_dir(where: NodeSelector) -> Path | None:
    if where.is_remote:
        return None
    return meant_node(where.data_dir).folder if where.control is None else where.control.parent
