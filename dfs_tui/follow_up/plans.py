"""Arrange the problems that follow a theft or a recovery as numbered steps, and join them into one row of "To do".

The cluster lists only the steps that can be taken now. The plans here are fixed, so a step has the same number in
every dashboard, whatever was done before that was opened.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.cluster_kinds import FILES_ABANDONED, FILES_INCOMPLETE, GC_PAUSED, SHEET_UNCONFIRMED
from dfs_core.problems.kind import Kind
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import ERROR, WARNING, Problem, Remedy, earliest_start


class Step(NamedTuple):
    """A step, which is open while the cluster lists a problem of one of its `kinds`."""

    label: str
    kinds: tuple[Kind, ...]
    hides_later: bool = False  # the cluster lists the later steps only after this one


class Plan(NamedTuple):
    """The steps after one kind of emergency."""

    title: str
    matter: str
    steps: tuple[Step, ...]


THEFT = Plan(
    "Theft",
    "Somebody else may have a machine or the secrets of this cluster.",
    (
        Step("Review the cluster", (kinds.THEFT_REVIEW,), hides_later=True),
        Step("Replace the secret", (kinds.THEFT_SECRET,), hides_later=True),
        Step("Keep the new recovery sheet", (SHEET_UNCONFIRMED,)),
        Step("Revoke the older access keys", (kinds.THEFT_ACCESS_KEY,)),
        Step("Secure the shared address", (kinds.THEFT_AUTHORITY,)),
    ),
)
RECOVERY = Plan(
    "Recovery",
    "The cluster runs again. It deletes nothing until the last step.",
    (
        Step("Locate the lost machines", (kinds.LOST_MACHINES,)),
        Step("Review the cluster", (kinds.LOST_CHANGES,)),
        Step("Replace the lost machines", (kinds.NODES_NOT_REPLACED,)),
        Step("Reconnect the operators", (kinds.OPERATORS_UNAWARE,)),
        Step("Upload newer files", (kinds.NEWER_FILES,)),
        Step("Set up alerts again", (kinds.ALERTS_LOST,)),
        Step("Check the files, and finish", (FILES_ABANDONED, FILES_INCOMPLETE, GC_PAUSED)),
    ),
)
_PLANS = {kind.name: plan for plan in (THEFT, RECOVERY) for step in plan.steps for kind in step.kinds}
_BY_HAND = Remedy("'dfs-core status' lists the open steps with their commands")


class Progress(NamedTuple):
    """The state of a step. If it has no `problems` and does not wait, it is done, skipped or not needed."""

    number: int
    label: str
    problems: Sequence[Problem]
    waits_for: int  # the number of an earlier step, or 0


def plan_of(problem: Problem) -> Plan | None:
    """Return the plan of which `problem` is a step, or for which it stands in "To do"."""
    if problem.kind == SHEET_UNCONFIRMED.name and problem.subject != kinds.THEFT:  # a new cluster has it too
        return None
    return _PLANS.get(problem.kind)


def progress_of(plan: Plan, problems: Sequence[Problem]) -> list[Progress]:
    """Return the state of each step of `plan` in a cluster with these `problems`."""
    own = [each for each in problems if plan_of(each) is plan]
    is_only_review = any(each.subject == kinds.NO_SECRETS for each in own)
    found = []
    waits_for = 0
    for number, step in enumerate(plan.steps[:1] if is_only_review else plan.steps, 1):
        listed = [each for kind in step.kinds for each in own if kind_of(each) is kind]
        found.append(Progress(number, step.label, listed, waits_for))
        if listed and step.hides_later:
            waits_for = number
    return found


def next_step(steps: Sequence[Progress]) -> Progress | None:
    return next((step for step in steps if step.problems), None)


def heading(plan: Plan, steps: Sequence[Progress]) -> str:
    """Return a text such as "Recovery, step 2 of 7"."""
    step = next_step(steps)
    return f"{plan.title}, step {step.number} of {len(steps)}" if step else plan.title


def with_steps_joined(problems: Sequence[Problem]) -> list[Problem]:
    """Return `problems` with one for all steps of each plan. It has the kind of the next step."""
    joined = [each for each in problems if plan_of(each) is None]
    if len(joined) == len(problems):
        return joined
    for plan in (THEFT, RECOVERY):
        steps = progress_of(plan, problems)
        if step := next_step(steps):
            joined.append(_row(plan, steps, step))
    return joined


def _row(plan: Plan, steps: Sequence[Progress], step: Progress) -> Problem:
    listed = [problem for each in steps for problem in each.problems]
    missing = [each.summary for each in listed if kind_of(each) in (FILES_ABANDONED, FILES_INCOMPLETE)]
    return replace(
        step.problems[0],
        severity=ERROR if any(each.severity == ERROR for each in listed) else WARNING,
        summary=f"{heading(plan, steps)}: {'files are missing' if missing else step.label.lower()}",
        details="; ".join(missing) or plan.matter,
        remedy=_BY_HAND,
        since_ms=earliest_start(listed),
    )
