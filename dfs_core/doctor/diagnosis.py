"""Choose the checks that apply to this machine: that of a running node, of a stopped one, or of an operator.

Only `examine` talks to a node. The other functions do blocking I/O on this machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.texts.practice_cluster import is_practice_cluster
from dfs_core.client.texts.problem_list import dismissal_hint
from dfs_core.doctor.cluster_report import report_cluster
from dfs_core.doctor.connections import check_connections
from dfs_core.doctor.finding import Finding, Result, as_finding, noted, passed
from dfs_core.doctor.node_machine import check_locked_node, check_running_node, check_stopped_node
from dfs_core.doctor.user_services import check_user_services
from dfs_core.errors import ConfigError, DfsError, NoCommonProtocol, NodeLocked, NodeNotRunning, NotAdmitted, PeerError
from dfs_core.paths import is_practice
from dfs_core.problems import machine_kinds as kinds
from dfs_core.problems.advice import JOIN_AS_OPERATOR_AGAIN, START
from dfs_core.problems.cluster_kinds import FOLDER_FAILING, TOO_OLD
from dfs_core.problems.problem import SUGGESTION, Problem
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.client import Client, MemberExamined, NodeStatus


class Examination(NamedTuple):
    """The answers of a running node."""

    status: NodeStatus
    members: list[MemberExamined] | None
    settings: dict[str, int]
    dismissed: list[str]


async def examine(client: Client) -> Examination:
    status = await client.status()
    members = None
    settings = {}
    dismissed: list[str] = []
    with suppress(DfsError):  # the other checks still help
        members = await client.examine()
    with suppress(DfsError):  # a vault does not know the settings
        settings = {setting.name: setting.value for setting in (await client.settings()).settings}
    with suppress(DfsError):  # a vault has none
        dismissed = await client.dismissed_suggestions()
    return Examination(status, members, settings, dismissed)


def diagnose(found: Examination, *, is_remote: bool) -> list[Finding]:
    """Return the findings about a running node, its cluster and this machine."""
    status = found.status
    results = list(report_cluster(status, found.settings))
    if not status.limited_to:
        results += check_connections(status, found.members)
    if is_remote:
        results = [_about_remote_node(each, status.name) for each in results]
    else:
        results += check_running_node(status)
    results += check_user_services(node_is_stopped=False)
    own_folders = {
        each.subject for each in results if isinstance(each, Problem) and each.kind == kinds.FOLDER_NOT_SYNCED.name
    }

    def is_shown(problem: Problem) -> bool:
        if problem.severity == SUGGESTION:
            return problem.kind not in found.dismissed and not is_practice_cluster(status)
        may_be_own = is_remote or problem.nodes == [short_id(status.node)]
        return not (problem.kind == FOLDER_FAILING.name and may_be_own and problem.subject in own_folders)

    findings = [as_finding(each) for each in results if isinstance(each, Finding) or is_shown(each)]
    if hint := dismissal_hint(status, (problem for each in findings for problem in each.problems)):
        findings.append(noted("suggestions", hint))
    return findings


def _about_remote_node(result: Result, name: str) -> Result:
    """Replace "this node" by the examined node's name. A problem that a node has reported names that node already."""
    node = f"node {name}" if name else "the remote node"

    def named(text: str) -> str:
        return text.replace("this node", node)

    if isinstance(result, Problem):
        return result if result.remedy.node else result.map(named)
    return Finding(result.check, result.state, named(result.text), named(result.advice), result.problems)


def diagnose_stopped(error: NodeNotRunning, data_dir: Path | None) -> list[Finding]:
    """Return the findings about a machine whose node is stopped or locked."""
    if isinstance(error, NodeLocked):
        results = list(check_locked_node(error))
    else:
        results = [kinds.NODE_STOPPED("the node is not running", str(error))]
        results += check_stopped_node(data_dir) if data_dir else []
    results += check_user_services(node_is_stopped=True)
    if data_dir and is_practice(str(data_dir.absolute()), roles=(), addresses=()):  # the members are unknown
        results = [each for each in results if isinstance(each, Finding) or each.severity != SUGGESTION]
    return [as_finding(each) for each in results]


def diagnose_too_old(error: NoCommonProtocol) -> list[Finding]:
    """Return the findings about a machine whose node cannot be examined, because one of the two is too old."""
    return _with_user_services([TOO_OLD(error.problem, error.advice)])


def diagnose_operator(directory: Path, examine_any: Callable[[list[str]], Examination]) -> list[Finding]:
    """Check the certificate, and the first node that responds at an address that a synced folder would try."""
    from dfs_core.client.connections.operator_connection import Operator
    from dfs_core.sync.service.config import load_folders

    try:
        addresses = Operator.load(directory).addresses()
    except ConfigError as error:
        return _with_user_services([kinds.OPERATOR_INVALID(str(error), JOIN_AS_OPERATOR_AGAIN(folder=directory))])
    with suppress(ConfigError):
        addresses[:0] = (one.reach.connect for one in load_folders() if Path(one.reach.operator_dir) == directory)
    role = passed("operator", f"this machine is an operator, and needs no node; its certificate is in {directory}")
    try:
        found = examine_any(addresses)
    except NoCommonProtocol as error:
        return [role, *diagnose_too_old(error)]
    except NotAdmitted as error:
        return _with_user_services([role, kinds.NO_CONNECTION(str(error))])
    except (PeerError, NodeNotRunning) as error:
        return _with_user_services(
            [role, kinds.NO_CONNECTION(f"no known node responds: {error}", START(it="the nodes"))]
        )
    connection = passed("connection", "the following node of the cluster accepts the certificate")
    return [role, connection, *diagnose(found, is_remote=True)]


def _with_user_services(results: Iterable[Result]) -> list[Finding]:
    return [as_finding(each) for each in (*results, *check_user_services(node_is_stopped=False))]
