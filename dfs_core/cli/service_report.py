"""Wait until the node of a restarted service answers."""

from __future__ import annotations

import time

from dfs_core.cli.run import EXIT_CODES
from dfs_core.cli.terminal import say
from dfs_core.local.launchd_permissions import peers_warning, start_advice
from dfs_core.local.service import Service
from dfs_core.local.service_text import state_text
from dfs_core.local.state import is_node_running

NOT_RUNNING = EXIT_CODES["not_running"]
START_S = 30.0
_STOP_S = 70.0  # the service manager kills a node after a minute
_POLL_S = 0.2


def wait_for_node(managed: Service) -> int:
    """Wait until the service's node responds. Returns the exit code: 0, or 13 if it fails or takes too long."""
    plan, began = managed.installed_plan(), time.monotonic()
    data_dir, stopped_at = plan.data_dir if plan else None, began
    while (state := managed.state()).state != "active" or (data_dir and not is_node_running(data_dir)):
        now = time.monotonic()
        if state.state == "deactivating" and now < began + _STOP_S:
            stopped_at = now
        if state.has_failed or now >= stopped_at + START_S:
            text = state_text(state, data_dir, plan.mounts if plan else ())
            say(f"the node has not started: {text}; see {managed.logs()}")
            if advice := start_advice():
                say(advice)
            return NOT_RUNNING
        time.sleep(_POLL_S)
    if data_dir and (warning := peers_warning(data_dir)):
        say(warning)
    return 0
