"""Create office.tar.xz: a cluster under the cluster lock and its two laptops, as release 0.18.0 leaves them.

    python -m tests.released.make_office

| directory | machine |
|---|---|
| `attic`, `cellar`, `desk` | the full nodes, which keep each other's keys. `sheet.txt` opens each of them |
| `vault` | a vault whose restore point has all files |
| `laptop` | the DFS_HOME of an operator that may use all folders, with a two-way sync of `SYNCED["laptop"]` |
| `intern` | the same for an operator that is limited to `SYNCED["intern"]` |

Both syncs have used only the desk, which therefore has their checkpoints. `AUTHORS` says who has made each change.
`facts.json` has what the release reported.
"""

import json
import os
import shutil
import subprocess
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from random import Random
from typing import Any

from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from dfs_core.client import SyncClient
from tests.process.gateway.conftest import Endpoint, start_endpoint, stop_endpoint
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .make_locked import MTIME_S
from .make_studio import add_restore_point
from .program import run_here_or_there
from .recording import assert_has_no_local_path, copy, pack, write_files

RECORDED_IN = Path("/tmp/dfs-office")  # the sync bases name their directories, so the path is the same on all machines
# Saved in the archive, so they are below the ports that tests and the kernel choose.
PORTS = {"desk": 19_030, "attic": 19_031, "cellar": 19_032, "vault": 19_033}
FULL_NODES = ("desk", "attic", "cellar")
SYNCED = {"laptop": "Documents", "intern": "shared"}
USER_FILES = ("deleted-here", "edited", "kept", "purged")

SALARIES, SCAN, DRAFT, GONE = "private/salaries", "shared/scan", "private/draft", "shared/gone"
FILES = {
    SALARIES: Random("salaries").randbytes(6000),
    SCAN: b"from the scanner",
    **{f"{folder}/{name}": name.encode() for folder in SYNCED.values() for name in USER_FILES},
}
AUTHORS = {  # of the versions and deletions of each key, newest first
    SALARIES: ["desk"],
    SCAN: ["scanner"],
    DRAFT: ["laptop", "desk"],
    GONE: ["intern", "laptop"],
}


def command_line(top: Path, name: str) -> Cli:
    """Return the command line on the machine `name`, whose files are below `top`."""
    variables = {"DFS_MDNS": "off", "DFS_TEST_MACHINE": name}
    return Cli(top, variables | {"DFS_DATA_DIR": str(top / name)}) if name in PORTS else Cli(top / name, variables)


def started(top: Path, name: str) -> AbstractContextManager[dict[str, Any]]:
    return node_running(command_line(top, name), top / name, listen=f"127.0.0.1:{PORTS[name]}")


def sync(top: Path, name: str, node: str = "desk") -> subprocess.CompletedProcess[bytes]:
    """Run the two-way sync of the operator `name` through `node`."""
    folder, address = SYNCED[name], f"127.0.0.1:{PORTS[node]}"
    return command_line(top, name).run("sync", top / name / folder, folder, "--both", "--delete", "--connect", address)


def create_machines(stack: ExitStack) -> SyncClient:
    """Create all machines and start the nodes, and return a client of the desk."""
    desk = command_line(RECORDED_IN, "desk")

    def join(name: str, *rights: str) -> None:
        invitation = json.loads(desk.ok("invite", *rights, "--json"))["line"]
        command_line(RECORDED_IN, name).ok("join", invitation, *options_of(name))

    def options_of(name: str) -> tuple[str, ...]:
        of_node = ("--listen", f"127.0.0.1:{PORTS[name]}", "--zone", name, "--capacity", "1G") if name in PORTS else ()
        return ("--name", name, *of_node)

    desk.ok("init", *options_of("desk"))
    client = stack.enter_context(SyncClient.connect(stack.enter_context(started(RECORDED_IN, "desk"))["control"]))
    for name, role in (("attic", "full"), ("cellar", "full"), ("vault", "vault")):
        join(name, "--role", role)
        stack.enter_context(started(RECORDED_IN, name))
    join("laptop", "--role", "operator")
    join("intern", "--role", "operator", "--folder", SYNCED["intern"])
    return client


def lock(client: SyncClient, sheet: Path) -> None:
    desk = command_line(RECORDED_IN, "desk")
    eventually_sync(lambda: client.status().lock_obstacles == [])
    sheet.write_bytes(desk.ok("lock", "--new-sheet", "-"))
    desk.ok("lock", "--yes", given=sheet.read_bytes())


def use(client: SyncClient) -> None:
    desk, laptop, intern = (command_line(RECORDED_IN, name) for name in ("desk", "laptop", "intern"))
    client.store(SALARIES, FILES[SALARIES])
    client.store(DRAFT, b"deleted later")
    laptop.ok("rm", DRAFT)
    laptop.ok("put", "-", "--key", GONE, given=b"deleted later")
    intern.ok("rm", GONE)

    desk.ok("mkdir", SYNCED["intern"])
    key = client.create_access("scanner", buckets=[SYNCED["intern"]])
    gateway, url = start_endpoint(desk)
    try:
        bucket, name = SCAN.split("/")
        s3 = Endpoint(url, key.access_key_id, key.secret_access_key).client()
        s3.put_object(Bucket=bucket, Key=name, Body=FILES[SCAN])
    finally:
        stop_endpoint(gateway)

    for name, folder in SYNCED.items():
        write_files(directory := RECORDED_IN / name / folder, *USER_FILES)
        for path in directory.iterdir():
            os.utime(path, (MTIME_S, MTIME_S))  # tar keeps only whole seconds exactly
        for _ in range(2):  # the second run finds both sides equal
            sync(RECORDED_IN, name).check_returncode()


def make(kept: Path) -> None:
    with ExitStack() as stack:  # a clean stop empties the write-ahead logs, which do not compress under the lock
        client = create_machines(stack)
        lock(client, kept / "sheet.txt")
        use(client)
        add_restore_point(client, RECORDED_IN / "vault")
        assert {key: [each.author for each in client.history(key)] for key in AUTHORS} == AUTHORS
        facts = {"cluster": client.status().cluster}
    for name in FULL_NODES:
        forget(RECORDED_IN / name, read_slots(RECORDED_IN / name).key_id)
    for name in (*PORTS, *SYNCED):
        copy(RECORDED_IN / name, kept / name)
    (kept / "facts.json").write_text(json.dumps(facts))


def made() -> str:
    RECORDED_IN.mkdir()
    try:
        (kept := RECORDED_IN / "kept" / "office").mkdir(parents=True)
        make(kept)
        assert_has_no_local_path(kept, str(Path.home()))
        pack(kept.parent, Path(__file__).with_name("office.tar.xz"))
    finally:
        shutil.rmtree(RECORDED_IN)
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_office", made, "0.18.0")
