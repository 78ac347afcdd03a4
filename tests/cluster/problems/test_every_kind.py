"""Cause each kind of problem on real nodes, see it from another node, remove the cause, and see it go.

If the problem alerts, and its remedy names a command, a row must also run that command and see the alert end.
"""

import asyncio
import json
import pkgutil
from importlib import import_module
from pathlib import Path

import msgspec
import pytest

from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import DASHBOARD_KINDS, HEALTH_KINDS, KINDS, MACHINE_KINDS, NODE_KINDS
from dfs_core.problems.problem import ERROR, REMARK, Problem
from dfs_core.server.status.metrics import Scrape, render_metrics
from dfs_tui.home.remedies import STEPS
from tests.cluster.problems.followed_alert import FollowedAlert, commands_in
from tests.cluster.problems.table import ROWS, listed_on, until_listed
from tests.support.advice_patterns import pattern_of

for module in pkgutil.iter_modules([str(Path(__file__).parent)]):
    if module.name.endswith("rows"):
        import_module(f"tests.cluster.problems.{module.name}")

SEEN_ON_ITS_NODE = {
    "vault_isolated": "it reaches no full node; they show `unreachable`",
    "refused": "the others take no report from it; they show `rejected`",
    "log_split": "full nodes stop with this error, so only a vault is left to show it",
    "no_leader": "each node says whether it can follow a leader; the others show `lagging`",
}
# The dashboard has a remedy for every other kind whose advice names a command.
WITHOUT_STEPS = {
    "disk_size_misread": "its command belongs to another installation",
    "lagging": "its command shows what `doctor` does, to which every problem leads",
    "node_stopped": "the page of a machine without a running node has the steps",
    "operator_invalid": "the dashboard cannot open without a certificate",
}
# For every other alerting kind whose advice names a command, a row follows that command until the alert ends.
NOT_FOLLOWED = {
    "address_unheld": "its command needs root and keepalived; `tests/system/systemd/test_failover.py` runs it",
    "address_unusable": "its command needs root and keepalived",
    "log_full": "its commands free real space, which the row only imitates; `tests/process/server/space` runs them",
    "alerts_lost": "it exists only while there is no receiver",
    "refused": "the node is cut off from the others, whose alert is `rejected`",
    "vaults_full": "it leaves the health state as it is; `node_full` alerts",
}


def test_every_kind_has_a_row():
    assert {each.kind for each in ROWS.values()} == {name for name, kind in KINDS.items() if kind.severity != REMARK}


def rows(*, real_time):
    """Select the rows for one test function, whose cases all get the same kind of event loop."""
    names = [name for name, each in ROWS.items() if (pytest.mark.real_time in each.marks) == real_time]
    return [pytest.param(name, marks=ROWS[name].marks) for name in names]


@pytest.mark.sampled
@pytest.mark.parametrize("name", rows(real_time=False))
async def test_a_problem_is_shown_until_its_cause_is_gone(own_world, monkeypatch, name):
    await check_row(own_world, monkeypatch, name)


@pytest.mark.real_time
@pytest.mark.parametrize("name", rows(real_time=True))
async def test_the_problem_of_a_child_process_is_shown_until_its_cause_is_gone(own_world, monkeypatch, name):
    await check_row(own_world, monkeypatch, name)


async def check_row(world, monkeypatch, name):
    kind, alert = ROWS[name].kind, None
    is_local = kind in MACHINE_KINDS | DASHBOARD_KINDS or KINDS[kind].help.startswith("Only in `doctor`")

    def observer():
        node = caused.seen_on or world.node
        running = (each for each in world.nodes.values() if each.data_dir == node.data_dir)
        return next(running, node)  # it may have restarted or rejoined

    async def in_doctor():
        _, output = await world.run("doctor", "--json", node=observer())
        lines = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
        found = [(line, each) for line in lines for each in line["problems"] if each["kind"] == kind]
        assert all(
            kind in HEALTH_KINDS or (line["state"] == "wrong") == (each["severity"] == ERROR) for line, each in found
        )
        return [msgspec.convert(each, Problem) for _, each in found]

    async def shown():
        if caused.in_dashboard:
            return [each for each in await caused.in_dashboard() if each.kind == kind]
        if is_local:
            return await in_doctor()
        return await listed_on(observer(), kind)

    async def shown_about_the_node():
        return [each for each in await shown() if caused.about is None or caused.about.node_id.short in each.nodes]

    async def stays_gone():
        await until_listed(shown, lambda found: not found)
        if not is_local:
            await asyncio.sleep(2)  # a node that has just restarted has not checked or reported yet
            assert not await shown()
        if alert:
            assert alert.has_run_a_named_command(), (
                f"the alert of {kind} names a command, so a row must run that: add one to remedy_rows.py, or the kind"
                " with a reason to NOT_FOLLOWED in this file"
            )
            await alert.until_ended()

    async with ROWS[name].cause(world, monkeypatch) as caused:
        problem, *_ = await until_listed(shown_about_the_node)
        assert all(pattern_of(step).search(problem.remedy.text) for step in ROWS[name].advice), problem
        if (kind in NODE_KINDS or caused.about) and not is_local and kind not in SEEN_ON_ITS_NODE:
            assert observer().node_id.short not in problem.nodes, "the row must look from another node"
        if not is_local:
            assert f'kind="{kind}"' in render_metrics(Scrape(await observer().status(), [])).decode()
            assert await in_doctor()
        assert "dfs-core " not in problem.remedy.text or KINDS[kind] in STEPS or kind in WITHOUT_STEPS, (
            f"the advice for {kind} names a command, so the dashboard must offer it too: add the kind to STEPS in"
            " dfs_tui/home/remedies.py, or with a reason to WITHOUT_STEPS in this file"
        )
        assert bool(problem.remedy.command) == bool(KINDS[kind].command)
        if not is_local and must_follow_alert(name, problem):
            alert = FollowedAlert(world, monkeypatch, observer)
            await alert.until_sent(problem)
        if problem.remedy.command:
            await follow(world, problem, caused, observer())
            await stays_gone()
            return
    await stays_gone()


def must_follow_alert(name, problem):
    """Return whether the row `name` must end an alert by a command. Later rows relieve the first one of a kind."""
    kind = KINDS[problem.kind]
    is_relieved = name == kind.name and sum(each.kind == name for each in ROWS.values()) > 1
    alerts = kind.alert_delay(problem.severity) is not Delay.NEVER
    return alerts and bool(commands_in(problem)) and not is_relieved and kind.name not in NOT_FOLLOWED


async def follow(world, problem, caused, observer):
    if caused.before_remedy:
        await caused.before_remedy()
    there = [node for node in world.nodes.values() if node.node_id.short == problem.remedy.node]
    node = there[0] if there else observer
    code, output = await world.run(*problem.remedy.command, node=node, given=caused.given, answers=caused.answers)
    assert code == 0, output
    if caused.after_remedy:
        await caused.after_remedy(output)
