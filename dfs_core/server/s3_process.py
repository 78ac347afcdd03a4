"""The S3 endpoint that a node starts along with itself (setting `s3`).

It is a process of its own, because its work would hold up the node. It ends with the node, however that ends: its
standard input is a pipe from the node, which the system closes.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import sys
from collections.abc import AsyncIterator
from subprocess import DEVNULL, PIPE

from dfs_core.server.config import NodeConfig

_log = logging.getLogger(__name__)
_AGAIN_AFTER_S = (1.0, 5.0, 30.0)
_STOP_S = 10.0


@contextlib.asynccontextmanager
async def s3_endpoint(config: NodeConfig) -> AsyncIterator[None]:
    """Within, the endpoint runs, if the node has one. It is started again when it ends by itself."""
    if not config.s3:
        yield
        return
    keeping = asyncio.create_task(_keep_running(config), name="s3-endpoint")
    try:
        yield
    finally:
        keeping.cancel()
        await asyncio.gather(keeping, return_exceptions=True)


async def _keep_running(config: NodeConfig) -> None:
    command = [sys.executable, "-m", "dfs_core", "serve", "s3", "--data-dir", str(config.data_dir)]
    command += ["--listen", config.s3, "--until-input-ends"]
    if config.s3_domain:
        command += ["--domain", config.s3_domain]
    if config.s3_certificate:
        command += ["--certificate", config.s3_certificate]
    # The address of a webhook is often a secret, and everybody on the machine can read the options of a process.
    environment = {**os.environ, "DFS_S3_EVENTS": config.s3_events}
    failures = 0
    while True:
        started = asyncio.get_running_loop().time()
        # In a session of its own, Ctrl-C reaches only the node, which then stops the endpoint.
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=DEVNULL, start_new_session=True, env=environment
        )
        try:
            code = await process.wait()
        finally:
            if process.returncode is None:
                process.terminate()
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(process.wait(), _STOP_S)
        lasted = asyncio.get_running_loop().time() - started
        failures = 0 if lasted > _AGAIN_AFTER_S[-1] else failures + 1
        pause_s = _AGAIN_AFTER_S[min(failures, len(_AGAIN_AFTER_S)) - 1] if failures else 0.0
        _log.error("the S3 endpoint ended with code %d and is started again in %g s", code, pause_s)
        await asyncio.sleep(pause_s)
