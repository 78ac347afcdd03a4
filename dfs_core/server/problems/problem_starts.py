"""Find the start of each problem: in the incidents that the full nodes share, or else in this node's memory."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from dfs_core.model.incidents import Incident
from dfs_core.problems.kinds import is_lasting, kind_of
from dfs_core.problems.problem import SUGGESTION, Problem
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.problems.alert_names import condition_names


@dataclass(slots=True)
class _Sighting:
    """When this node first saw a problem, by its monotonic clock, and by its wall clock once it has trusted that."""

    at: float
    wall_ms: int = 0
    is_shown: bool = False


class ProblemStarts:
    """The starts of the problems in one list, which must be read regularly."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._sightings: dict[tuple[str, ...], _Sighting] = {}
        self.incidents: Callable[[], Mapping[str, Incident]] = dict

    def dated(self, problems: Iterable[Problem]) -> list[Problem]:
        """Return the whole current list `problems` with `since_ms`."""
        clock = self._context.clock
        before, self._sightings = self._sightings, {}
        dated = []
        for problem in problems:
            key = _key(problem)
            sighting = self._sightings[key] = before.get(key) or _Sighting(clock.now())
            first_seen_ms = self._first_seen_ms(sighting)
            if problem.severity == SUGGESTION:
                dated.append(problem)
            else:
                since_ms = self._shared_start(problem) or problem.since_ms or first_seen_ms
                dated.append(replace(problem, since_ms=since_ms))
        return dated

    def _first_seen_ms(self, sighting: _Sighting) -> int:
        clock = self._context.clock
        if 0 < sighting.wall_ms <= clock.wall() * 1000:
            return sighting.wall_ms
        wall_ms = int((clock.wall() - (clock.now() - sighting.at)) * 1000)
        if self._context.clock_trust.is_trusted():
            sighting.wall_ms = wall_ms
        return wall_ms

    def is_lasting(self, problem: Problem) -> bool:
        """Return whether a problem of the last `dated` list is old enough to be shown."""
        shown_after_s = kind_of(problem).shown_after_s
        sighting = self._sightings.get(_key(problem))
        if not shown_after_s or sighting is None:
            return True
        if wall := self._context.clock_trust.trusted_wall():
            sighting.is_shown = is_lasting(problem, wall)
        return sighting.is_shown or self._context.clock.now() - sighting.at >= shown_after_s

    def is_due(self, name: str) -> bool:
        """Return whether the condition `name` has outlasted its delay."""
        incident = self.incidents().get(name)
        return incident is not None and incident.is_due

    def _shared_start(self, problem: Problem) -> int:
        incidents = self.incidents()
        names = condition_names(self._context, problem) if incidents else {}
        return min((incidents[name].since_ms for name in names if name in incidents), default=0)


def _key(problem: Problem) -> tuple[str, ...]:
    return (problem.kind, problem.subject, *problem.nodes)
