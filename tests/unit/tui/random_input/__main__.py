"""Send random keys, words, pastes, clicks and resizes to the dashboard, and list the distinct failures.

Each seed is one dashboard on one kind of cluster. The exit code is 1 after a failure, or if a place got no input.

The seeds take turns on a filled, a failing and an empty generated cluster, and on a real node. The process cannot
change files outside its temporary directory, start programs or open network connections (`confinement.py`).
"""

import argparse
import asyncio
import gc
import logging
import math
import mimetypes
import os
import sys
import tempfile
import time
from contextlib import nullcontext
from pathlib import Path
from random import Random
from unittest import mock

from dfs_core.sync.service import state as sync_state
from dfs_tui.app import dashboard
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.source import SystemClock
from dfs_tui.keymap import BASE_VIEW, CLUSTERS, MACHINE, VIEW_NAMES
from dfs_tui.startup.run import import_deferred
from dfs_tui.widgets.cells import ASCII, UNICODE
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.lent_terminal import LentTerminal
from tests.support.virtual_time import VirtualTimeLoop, advance, settle, virtual_time
from tests.unit.tui import quick_textual
from tests.unit.tui.app_driver import NEVER_S
from tests.unit.tui.random_input.clusters import KINDS, move_into, source_of
from tests.unit.tui.random_input.confinement import confine
from tests.unit.tui.random_input.inputs import ROUTES
from tests.unit.tui.random_input.user import Findings, RandomUser
from tests.unit.tui.virtual_pilot import virtual_pilot

# None of these clusters is locked; tests/unit/tui/test_locked_nodes.py types into the dialog for that.
NEVER_SHOWN = {"Dialog", "FetchedListDialog", "FormDialog", "ListDialog", "Question", "SecretDialog", CLUSTERS}
NEVER_SHOWN |= {"LockProgressDialog", "NewSheetDialog", "PathValueDialog"}  # see tests/unit/tui/test_cluster_lock.py
NEVER_SHOWN |= {"RejoinDialog", "StepsPage"}  # nor was any node removed or lost; see tests/system/emergencies/dashboard


def all_places():
    """Return the names of all views, modes and dialogs."""
    dialogs = [Dialog]
    for dialog in dialogs:
        dialogs += dialog.__subclasses__()
    return {*VIEW_NAMES, *BASE_VIEW, MACHINE, *(dialog.__name__ for dialog in dialogs)} - NEVER_SHOWN


async def run_seed(seed, folder, stay, findings):
    """Run one dashboard, and add what happens to `findings`."""
    random = Random(seed)
    kind = KINDS[seed % len(KINDS)]
    clock = SystemClock()
    move_into(folder / "home")
    async with source_of(kind, folder, clock, Random(seed)) as source:
        app = dashboard.DfsApp(Bridge(source, clock), random.choice([UNICODE, UNICODE, ASCII]))
        user = RandomUser(app, random, findings, f"seed {seed} ({kind})")
        app._handle_exception = user.note_failure
        app.clusters._leave = lambda *_: None  # so that every end is a failure
        app.exit = lambda **_: None  # a second request to quit calls it directly
        app.get_line_filters = tuple  # converting colours only takes time
        if random.random() < 0.3:
            app.preferences.load()  # as at the first start, with the guide
        try:
            async with app.run_test(size=(80, 24)):
                await advance(0.5)
                await user.visit(random.sample(list(ROUTES), len(ROUTES)), stay)
                await app.clusters.close_after_exit(seen=True)
        except Exception as error:  # noqa: BLE001 - the run goes on
            user.note_failure(error)


def main():
    """Run seeds until enough inputs were sent, print the findings, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("inputs", type=int, help="the number of random inputs")
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--stay", type=int, default=60, help="the inputs after which the next place is visited")
    options = parser.parse_args()
    quick_textual.install()
    import_deferred()
    mimetypes.init()  # it reads files that the confinement hides
    logging.disable()
    gc.freeze()
    gc.set_threshold(100_000)
    findings = Findings()
    seeds = math.ceil(options.inputs / (len(ROUTES) * options.stay))
    with (
        tempfile.TemporaryDirectory() as root,
        virtual_time(),
        virtual_pilot(),
        mock.patch("textual._time.get_time", time.monotonic),  # Textual was imported before the virtual clock
        mock.patch.object(VirtualTimeLoop, "subprocess_exec", side_effect=PermissionError(13, "Permission denied")),
        mock.patch("dfs_tui.widgets.dialog.painted_lines", lambda *_: []),  # the backdrop only takes time
        mock.patch.object(dashboard, "PUMP_S", NEVER_S),  # the timer skips frames by CPU time, which varies
        mock.patch.object(dashboard.DfsApp, "suspend", nullcontext),  # there is no terminal to lend
        mock.patch.object(LentTerminal, "wait_for_enter", mock.AsyncMock()),
        mock.patch.object(sync_state, "daemon_pid", lambda _: 1),
    ):
        asyncio.run(settle())  # virtual time opens its own connection
        confine(root)
        for seed in range(options.seed, options.seed + seeds):
            known = len(findings.failures)
            asyncio.run(run_seed(seed, Path(root, str(seed)), options.stay, findings))
            print(*list(findings.failures.values())[known:], sep="\n", end="")
            counts = f"{findings.reached.total()} inputs, {len(findings.failures)} failures"
            print(f"seed {seed}: {counts}, {time.process_time():.0f} s of CPU time", flush=True)
        os.chdir(root)  # the confinement resolves relative paths while the homes are deleted
    missed = sorted(all_places() - set(findings.reached))
    print("reached:", ", ".join(f"{place} {count}" for place, count in sorted(findings.reached.items())))
    print("not reached:", ", ".join(missed) or "nothing")
    return 1 if findings.failures or missed else 0


if __name__ == "__main__":
    sys.exit(main())
