"""Benchmark everyday events of three nodes that each hold millions of files, on slow chunk disks.

    python -m bench.scale [FILES] [--folder DIR] [--only STEP ...]

FILES is 300,000 by default; three files have five chunks. With --folder, the cluster is kept there for further runs.
Needs Linux and a C compiler.
"""

from __future__ import annotations

import argparse
import asyncio
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from bench.scale.lab import Lab
from dfs_core.client import Client
from dfs_core.encoding.admin_messages import MemberChange

AWAY_S, WAITING_S, IDLE_S = 30, 60, 120
REMOTE_FILES, DELETED_FILES = 1000, 3000
DAY_MS = 86_400_000

Rows = AsyncIterator[tuple[str, str]]


async def idle(lab: Lab) -> Rows:
    async with lab.meter() as used:
        await asyncio.sleep(IDLE_S)
    yield f"idle for {IDLE_S} s: accesses to chunk disks", f"{used['accesses']:.0f}"


async def commands(lab: Lab) -> Rows:
    for name, *options in (("du",), ("free", "--json")):
        async with lab.meter() as used:
            await lab.command(name, *options)
        yield f"`{name}`", f"{used['seconds']:.1f} s"


async def crash(lab: Lab) -> Rows:
    name = await lab.follower()
    await lab.command("store", "-r", lab.files(100))
    await lab.cluster.kill(name)
    async with lab.meter():
        began = time.monotonic()
        await lab.cluster.start(name)
        yield "start after `kill -9`: until the node serves", f"{time.monotonic() - began:.1f} s"
        await lab.healthy(name)
        yield "until it reports HEALTHY", f"{time.monotonic() - began:.1f} s"


async def away(lab: Lab) -> Rows:
    name = await lab.follower()
    await lab.cluster.freeze(name, AWAY_S)
    async with lab.meter() as used:
        await asyncio.sleep(3)
        await lab.healthy()
        await lab.quiet()
    busiest = max(used[other] for other in lab.running() if other != name)
    yield f"a node returns after {AWAY_S} s: the leader's CPU time", f"{busiest:.1f} s"


async def remove(lab: Lab) -> Rows:
    name = await lab.follower()
    node = (await lab.ask(Client.status, name)).node
    await lab.cluster.kill(name)
    await asyncio.sleep(AWAY_S)
    async with lab.meter() as used:
        await lab.ask(lambda client: client.preview_layout(MemberChange(node, state="removed")))
    await lab.cluster.start(name)
    yield "preview of `remove` for a dead node", f"{used['seconds']:.1f} s"


async def remote(lab: Lab) -> Rows:
    where = f"--operator-dir={lab.folder / 'operator'}"
    if not (lab.folder / "operator").exists():
        invitation = await lab.ask(lambda client: client.invite("operator"))
        await lab.command("join", invitation.line, where=f"--data-dir={lab.folder / 'operator'}")
    folder = lab.files(REMOTE_FILES)
    async with lab.meter() as used:
        await lab.command("store", "-r", folder, where=where)
    busiest = max(used[name] for name in lab.running())
    yield "a new file from another machine: the node's CPU time", f"{busiest / REMOTE_FILES * 1000:.1f} ms"


async def delete(lab: Lab) -> Rows:
    async def is_collected(client: Client) -> bool:
        return not (await client.collect(dry_run=True)).pending.chunks

    folder = lab.files(DELETED_FILES)
    await lab.command("store", "-r", folder)
    await lab.command("rm", "-r", "--purge", "--yes", folder.name)
    await lab.quiet()
    async with lab.meter() as used:
        await lab.ask(lambda client: client.change_setting("grace_ms", 1000))
        await lab.until(is_collected)
    await lab.ask(lambda client: client.change_setting("grace_ms", DAY_MS))
    fsyncs = used["fsyncs"] / len(lab.running()) / DELETED_FILES * 1000
    yield "deleting 1,000 packed chunks: fsyncs of a node", f"{fsyncs:.0f}"


async def waiting(lab: Lab) -> Rows:
    async def has_work(client: Client) -> bool:
        return (await client.status()).resync_length > 0

    folder = lab.folder / f"vault-{time.time_ns()}"
    await lab.ask(lambda client: client.change_setting("repair_bytes_s", 16_384))
    invitation = await lab.ask(lambda client: client.invite("vault"))
    await lab.command("join", invitation.line, "--listen=127.0.0.1:21069", where=f"--data-dir={folder}")
    command = [sys.executable, "-m", "dfs_core", "node", f"--data-dir={folder}"]
    vault = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    try:
        assert vault.stdout is not None
        await vault.stdout.readline()
        async with await Client.connect(data_dir=folder) as client:
            node = (await client.status()).node
            for worker in ("resync", "rebalance"):
                await client.set_worker(worker, "pause")
            while not await has_work(client):  # noqa: ASYNC110 - the state is in another process
                await asyncio.sleep(1)
        await lab.quiet()
        lab.others["vault"] = vault.pid
        async with lab.meter() as used:
            await asyncio.sleep(WAITING_S)
    finally:
        lab.others.clear()
        vault.kill()
        await vault.wait()
    yield f"a new vault waits for {WAITING_S} s: written by all nodes", f"{used['written'] / 1e6:.1f} MB"
    await lab.command("remove", node, "--yes", "--force")
    await lab.ask(lambda client: client.change_setting("repair_bytes_s", 0))


STEPS: dict[str, Callable[[Lab], Rows]] = {
    step.__name__: step for step in (idle, commands, crash, away, remove, remote, delete, waiting)
}


async def run(folder: Path, files: int, steps: list[str]) -> None:
    lab = Lab(folder)
    try:
        await lab.start(files)
        print(f"| | {files:,} files |\n|---|---|")
        lab.memory_mib = 0.0
        for name in steps:
            lab.disk.delay(on=True)
            async for title, figure in STEPS[name](lab):
                print(f"| {title} | {figure} |", flush=True)
            await lab.healthy()
            await lab.quiet()
        print(f"| peak memory of a node | {lab.memory_mib:.0f} MiB |")
    finally:
        lab.disk.delay(on=False)
        await lab.cluster.down()
        for made in (*folder.glob("files-*"), *folder.glob("vault-*")):  # noqa: ASYNC240 - nothing else runs
            shutil.rmtree(made)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.scale")
    parser.add_argument("files", type=int, nargs="?", default=300_000)
    parser.add_argument("--folder", type=Path)
    parser.add_argument("--only", nargs="*", choices=STEPS, default=list(STEPS))
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as temporary:
        folder = (given.folder or Path(temporary)).absolute()
        folder.mkdir(exist_ok=True)
        asyncio.run(run(folder, given.files, given.only))


if __name__ == "__main__":
    main()
