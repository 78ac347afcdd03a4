"""Run `dfs-core` with a skewed clock and delayed commits: `python -m tests.soak.thrash.skewed SECONDS SLEEP_S node …`.

The wall clock is off by SECONDS. Occasionally an upload sleeps for up to SLEEP_S between its last chunk and its commit.
"""

import asyncio
import logging
import runpy
import sys
import time
from random import Random

from dfs_core.clock import SystemClock
from dfs_core.encoding.commands import AnyCommand, Commit, Outcome
from dfs_core.errors import ChunksCondemned
from dfs_core.replication.files.writer import FileWriter

DELAYING = "delaying an upload between its last chunk and its commit"
CONDEMNED = "a commit was refused because its chunks had been condemned"
_DELAY_PROBABILITY = 0.05
_log = logging.getLogger("dfs_core.thrash")
_real = time.time


def skew(by_s: float) -> None:
    """Shift the wall clock of this process by `by_s` seconds."""
    time.time = lambda: _real() + by_s
    SystemClock.wall = lambda self: _real() + by_s


def delay_commits(longest_s: float, rng: Random) -> None:
    """Delay the commit of this process's first upload with chunks, and of some later ones, by up to `longest_s`."""
    decide, slept = FileWriter.propose, False

    async def delayed(self: FileWriter, command: AnyCommand) -> Outcome:
        nonlocal slept
        chunks = isinstance(command, Commit) and bool(command.pages)
        if chunks and (not slept or rng.random() < _DELAY_PROBABILITY):
            slept = True
            _log.info(DELAYING)
            await asyncio.sleep(rng.uniform(0.0, longest_s))
        try:
            return await decide(self, command)
        except ChunksCondemned:
            _log.info(CONDEMNED)
            raise

    FileWriter.propose = delayed


if __name__ == "__main__":
    skew(float(sys.argv.pop(1)))
    delay_commits(float(sys.argv.pop(1)), Random())
    runpy.run_module("dfs_core", run_name="__main__")
