"""Run the S3 gateway as a child process of the node, if the setting `s3` is set.

The gateway is a separate process because its work would stall the node. It exits whenever the node does, even after a
crash: its standard input is a pipe from the node, and the operating system closes that pipe. On its standard
output, the gateway reports that it is ready or why it has failed, so that the node can raise an alarm while it is down.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
from collections.abc import AsyncIterator, Callable
from subprocess import PIPE

from dfs_core.server.config import NodeConfig
from dfs_core.util.child_python import python_command, python_environment

_log = logging.getLogger(__name__)
_RESTART_DELAYS_S = (1.0, 5.0, 30.0)
_STOP_TIMEOUT_S = 10.0


@contextlib.asynccontextmanager
async def s3_gateway(config: NodeConfig, set_alarm: Callable[[str], None]) -> AsyncIterator[None]:
    """Run the S3 gateway, if one is configured, for the duration of the block. It is restarted whenever it exits.

    `set_alarm` is called with the reason when the gateway exits, and with "" when it is ready.
    """
    if not config.s3:
        yield
        return
    supervisor = asyncio.create_task(_supervise(config, set_alarm), name="s3-endpoint")
    try:
        yield
    finally:
        supervisor.cancel()
        await asyncio.gather(supervisor, return_exceptions=True)


async def _supervise(config: NodeConfig, set_alarm: Callable[[str], None]) -> None:
    command = python_command("dfs_core", "serve", "s3", "--data-dir", str(config.data_dir))
    command += ["--listen", config.s3, "--until-input-ends"]
    if config.s3_domain:
        command += ["--domain", config.s3_domain]
    if config.s3_certificate:
        command += ["--certificate", config.s3_certificate]
    if config.s3_stale_reads == "on":
        command += ["--allow-stale-reads"]
    # A webhook's URL is often a secret, and every user of the machine can read a process's command line.
    environment = {**python_environment(), "DFS_S3_EVENTS": config.s3_events}
    failures = 0
    while True:
        started = asyncio.get_running_loop().time()
        # The gateway gets its own session, so Ctrl-C reaches only the node, which then stops the gateway.
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, start_new_session=True, env=environment
        )
        try:
            assert process.stdout is not None
            reason = await _read_reports(process.stdout, lambda: set_alarm(""))
            code = await process.wait()
        finally:
            if process.returncode is None:
                process.terminate()
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(process.wait(), _STOP_TIMEOUT_S)
        reason = reason or f"it exited with code {code}; see the node's log"
        set_alarm(f"the S3 gateway is not running: {reason}")
        lasted = asyncio.get_running_loop().time() - started
        failures = 0 if lasted > _RESTART_DELAYS_S[-1] else failures + 1
        pause_s = _RESTART_DELAYS_S[min(failures, len(_RESTART_DELAYS_S)) - 1] if failures else 0.0
        _log.error("the S3 gateway exited with code %d; restarting it in %g s", code, pause_s)
        await asyncio.sleep(pause_s)


async def _read_reports(output: asyncio.StreamReader, on_ready: Callable[[], None]) -> str:
    """Read the gateway's standard output to its end. Return the error that the gateway has reported, or ""."""
    reason = ""
    while not output.at_eof():
        with contextlib.suppress(ValueError):  # a line that is not a report must not end the supervision
            match json.loads(await output.readline()):
                case {"event": "ready"}:
                    on_ready()
                case {"event": "failed", "error": str(error)}:
                    reason = error
    return reason
