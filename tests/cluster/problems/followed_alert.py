"""Follow the alert of a row's problem: it must arrive, and a command that its remedy names must end it."""

import re
from dataclasses import replace

from dfs_core.model import incidents
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import KINDS
from dfs_core.server.alerts import delivery, service
from tests.cluster.problems.table import until_listed

HOOK = "http://127.0.0.1:9/followed"
ONLY_SHOW = {"status", "health", "doctor", "workers", "held", "lost", "folder list", "autolock status", "peers"}


def commands_in(problem):
    """Return the first words of each command that the remedy names, unless that command changes nothing."""
    named = [each for each in re.findall(r"'(?:sudo )?dfs-core ([^']+)'", problem.remedy.text) if each not in ONLY_SHOW]
    if problem.remedy.command:
        named.append(" ".join(problem.remedy.command))
    return [[word for word in each.split()[:2] if word[0] != "-" and not word.isupper()] for each in named]


class FollowedAlert:
    """A webhook that gets its alerts without delay. `observer()` returns a running full node."""

    def __init__(self, world, monkeypatch, observer):
        self._world, self._observer = world, observer
        self._texts = []
        self._commands = []
        send, run, advance = delivery.send, world.run, incidents.IncidentTimer.advance

        async def receive(kind, address, text, **more):
            if address != HOOK:
                return await send(kind, address, text, **more)
            self._texts.append(text)
            return ""

        async def note(*arguments, **where):
            self._commands.append(list(map(str, arguments)))
            return await run(*arguments, **where)

        def advance_without_delay(timer, known, seen, *more, **named):
            present = {name: replace(each, delay_s=0.0) if each.alerts else each for name, each in seen.present.items()}
            return advance(timer, known, replace(seen, present=present), *more, **named)

        monkeypatch.setattr(delivery, "send", receive)
        monkeypatch.setattr(world, "run", note)
        monkeypatch.setattr(incidents.IncidentTimer, "advance", advance_without_delay)
        monkeypatch.setattr(incidents, "RESOLVE_AFTER_S", 1.0)
        monkeypatch.setattr(service, "SETTLE_S", 1.0)

    async def until_sent(self, problem):
        """Add the webhook, and wait until it knows `problem`."""
        client = await self._world.client_of(self._observer())
        self._receiver = await client.add_alert("webhook", HOOK)
        is_state = KINDS[problem.kind].alert is Delay.WITH_STATE
        kinds = {problem.kind, "health_state"} if is_state else {problem.kind}

        def told():
            return {name for name, each in self._records().incidents.all().items() if each.kind in kinds} & self._told()

        self._problem, self._names = problem, await until_listed(told)

    async def until_ended(self):
        """Wait until the webhook has learned of the end."""
        await until_listed(lambda: (self._names & self._told(), self._texts[-1]), lambda found: not found[0])

    def has_run_a_named_command(self):
        return any(ran[: len(named)] == named for named in commands_in(self._problem) for ran in self._commands)

    def _records(self):
        return self._observer().full.alerts.records

    def _told(self):
        return self._records().notices(self._receiver.id).keys()
