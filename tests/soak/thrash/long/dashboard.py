"""A dashboard that stays open in a terminal, and shows one view after the other."""

import asyncio
import itertools
import re
import time

from tests.soak.thrash.long.machine import Machine
from tests.support.terminal import Terminal


class Dashboard:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._views = itertools.cycle("1234567")
        self._environment: dict[str, str] = {}
        self.terminal: Terminal | None = None

    async def round(self, seconds: float) -> None:
        """Watch the next view. The dashboard is restarted only after an upgrade of its machine."""
        await asyncio.to_thread(self._watch, seconds)

    def _watch(self, seconds: float) -> None:
        if self._environment != self._machine.environment and self._machine.is_up:
            self._open()
        terminal = self.terminal
        terminal.raw.clear()
        view = next(self._views)
        terminal.press(view)
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            assert terminal.read(1.0), f"the dashboard has exited:\n{terminal.text}"
        terminal.until(lambda: terminal.raw and self._shows_health(), "the cluster's health")
        (self._machine.directory / f"view-{view}.txt").write_text(terminal.text)

    def _open(self) -> None:
        self.close()
        self._environment = dict(self._machine.environment)
        arguments = ["--data-dir", str(self._machine.data_dir)]
        self.terminal = Terminal(arguments, self._environment, program=str(self._machine.programs / "dfs-tui"))
        self.terminal.until(self._shows_health, "the cluster's health")

    def _shows_health(self) -> bool:
        return bool(re.search("HEALTHY|DEGRADED|AT RISK", self.terminal.text))

    def close(self) -> None:
        if self.terminal:
            self.terminal.child.close(force=True)
