"""The systems that are compared: how each one is started, and how its users upload and download a directory."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import psutil

from bench.endpoint import PROGRAM, gateway_of, rclone_environment
from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from dfs_core.local import LocalCluster, LocalNode
from dfs_core.local.cluster import SHEET_NAME
from tests.released.program import program
from tests.support import other_stores
from tests.support.cli import draw_base_port
from tests.support.other_stores import Store
from tests.support.seaweed import KEY, SECRET, Machine, Seaweed

COPIES, TRANSFERS = 3, "16"
MINIO_HOST = "10.99.0.1"  # exists only in the benchmark's network namespace


@dataclass(frozen=True)
class System:
    """A running system. Each function starts a new client process.

    `upload(source)` stores a directory under its name. `download(source, target)` fetches it again into `target`.
    `names(source)` lists its files. `store` is the S3 endpoint, for other clients. `with_transfers(count)` returns the
    system with a client that transfers so many files at a time.
    """

    name: str
    servers: Sequence[int]
    upload: Callable[[Path], object]
    download: Callable[[Path, Path], object]
    names: Callable[[Path], list[str]] | None = None
    store: Store | None = None
    with_transfers: Callable[[int], System] | None = None


Start = Callable[[Path], AbstractContextManager[System]]


def run(*command: str | Path, environment: Mapping[str, str] | None = None, given: str = "") -> str:
    """Run a client and return its output. End the benchmark if it fails."""
    done = subprocess.run(command, env=environment, input=given, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(map(str, command))} has failed:\n{done.stderr[-2000:]}")
    return done.stdout


def version(*command: str) -> str:
    """Return the version in the first line that `command` prints: a date, a number, or else a git commit."""
    line = run(*command).splitlines()[0]
    found = re.search(r"\d{4}-\d\d-\d\d|\d+\.\d+(\.\d+)?|(?<=git:)\w+", line)
    return found[0] if found else line


def path_of(program: str) -> str:
    return shutil.which(program) or program


def servers_in(folder: Path) -> list[int]:
    """Return the ids of the child processes that run in `folder`."""
    return [child.pid for child in psutil.Process().children() if Path(child.cwd()) == folder]


def files_below(top: Path) -> list[str]:
    return sorted(str(Path(place, name).relative_to(top)) for place, _, names in os.walk(top) for name in names)


@contextmanager
def dfs_nodes(folder: Path, environment: Mapping[str, str] | None = None) -> Iterator[Sequence[LocalNode]]:
    cluster = LocalCluster(folder, environment=environment)
    try:
        yield asyncio.run(cluster.up(COPIES, base_port=draw_base_port()))
    finally:
        asyncio.run(cluster.down())


def pids_of(nodes: Sequence[LocalNode]) -> list[int]:
    return [node.pid for node in nodes if node.pid]


def with_dfs_core(
    name: str,
    servers: Sequence[int],
    ways: Sequence[Sequence[str | Path]],
    environment: Mapping[str, str] | None = None,
) -> System:
    """`ways` has the options that reach each node. Downloads use another node than uploads."""
    dfs_core = partial(run, *PROGRAM, environment={**os.environ, **(environment or {})})
    return System(
        name,
        servers,
        lambda source: dfs_core("store", "-r", "--links", "keep", source, *ways[0]),
        lambda source, target: dfs_core("retrieve", "-r", source.name, "-o", target, *ways[1]),
    )


@contextmanager
def dfs_local(folder: Path) -> Iterator[System]:
    with dfs_nodes(folder) as nodes:
        yield with_dfs_core("dfs, local client", pids_of(nodes), [("--control", node.control) for node in nodes])


@contextmanager
def nodes_with_autolock(folder: Path) -> Iterator[Sequence[LocalNode]]:
    with dfs_nodes(folder) as nodes:
        data_dirs = [node.data_dir for node in nodes]
        for data_dir in data_dirs:
            run(*PROGRAM, "autolock", "on", "--yes", "--sheet", folder / SHEET_NAME, "--data-dir", data_dir)
        try:
            yield nodes
        finally:
            for path in map(Path, data_dirs):
                if slots := read_slots(path):
                    forget(path, slots.key_id)


@contextmanager
def dfs_autolock(folder: Path) -> Iterator[System]:
    """Run dfs with autolock on every node, and a local client."""
    with nodes_with_autolock(folder) as nodes:
        yield with_dfs_core("dfs with autolock", pids_of(nodes), [("--control", node.control) for node in nodes])


def environment_of(release: str) -> dict[str, str]:
    """Return the variables with which PROGRAM is an earlier release from the git history."""
    source = program(release)
    run(sys.executable, "-m", "compileall", "-q", source / "dfs_core")
    return {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"}  # `python -m` would import this checkout


@contextmanager
def dfs_release(release: str, folder: Path) -> Iterator[System]:
    """Run an earlier release with a local client."""
    environment = environment_of(release)
    with dfs_nodes(folder, environment) as nodes:
        yield with_dfs_core(
            f"dfs {release}", pids_of(nodes), [("--control", node.control) for node in nodes], environment
        )


@contextmanager
def dfs_remote(folder: Path) -> Iterator[System]:
    with dfs_nodes(folder) as nodes:
        invitation = json.loads(run(*PROGRAM, "invite", "--role", "operator", "--json", "--control", nodes[0].control))
        run(*PROGRAM, "join", invitation["line"], "--data-dir", folder / "operator")
        ways = [("--connect", node.listen, "--operator-dir", folder / "operator") for node in nodes]
        yield with_dfs_core("dfs, client over TLS", pids_of(nodes), ways)


@contextmanager
def seaweed_servers(folder: Path, machines: Sequence[Machine] = ()) -> Iterator[tuple[str, Seaweed]]:
    server = Seaweed(path_of("weed"), folder, copies=COPIES, volume_mib=1024, machines=machines)
    try:
        server.start()
        yield f"SeaweedFS {version('weed', 'version')}", server
    finally:
        server.stop()


def with_weed(name: str, server: Seaweed, prefix: Sequence[str] = ()) -> System:
    """SeaweedFS has no command that downloads a directory, so curl is given the names and need not list them."""

    def upload(source: Path) -> None:
        filer = f"{server.filer_url}.{server.filer_grpc_port}"
        run(*prefix, "weed", "filer.copy", "-c", TRANSFERS, source, f"{filer}/bench/")

    def download(source: Path, target: Path) -> None:
        url = f"{server.filer_url}/bench/{source.name}"
        wanted = "".join(f'url = "{url}/{file}"\noutput = "{target}/{file}"\n' for file in files_below(source))
        options = ("-sSf", "--create-dirs", "--parallel", "--parallel-max", TRANSFERS)
        run(*prefix, "curl", *options, "-K", "-", given=wanted)

    return System(name, server.pids, upload, download)


@contextmanager
def seaweed(folder: Path) -> Iterator[System]:
    with seaweed_servers(folder) as (name, server):
        yield with_weed(name, server)


def with_rclone(
    name: str, servers: Sequence[int], store: Store, provider: str = "Other", prefix: Sequence[str] = ()
) -> System:
    environment = rclone_environment(store.url, {"access_key_id": store.key, "secret_access_key": store.secret})
    environment |= {"RCLONE_CONFIG_S3_PROVIDER": provider, "RCLONE_CONFIG_S3_REGION": store.region}

    def with_transfers(count: int) -> System:
        options = ("--transfers", str(count), "--checkers", TRANSFERS, "--fast-list", "--s3-no-check-bucket")
        rclone = partial(run, *prefix, "rclone", *options, environment=environment)
        return System(
            name,
            servers,
            lambda source: rclone("copy", "--no-check-dest", "--s3-no-head", source, f"s3:bench/{source.name}"),
            lambda source, target: rclone("copy", "--no-check-dest", f"s3:bench/{source.name}", target),
            lambda source: rclone("lsf", "-R", "--files-only", f"s3:bench/{source.name}").splitlines(),
            store,
            with_transfers,
        )

    run("rclone", "mkdir", "--retries", "10", "s3:bench", environment=environment)
    return with_transfers(int(TRANSFERS))


def with_restic(folder: Path, repository: Mapping[str, str]) -> System:
    """Create the repository that the variables in `repository` describe. restic keeps its cache in `folder`."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "RESTIC_"))}
    environment = {**kept, **repository, "RESTIC_PASSWORD": "bench", "RESTIC_CACHE_DIR": str(folder / "cache")}
    restic = partial(run, "restic", environment=environment)

    def download(source: Path, target: Path) -> None:
        restic("restore", "latest", "--path", source, "--target", folder / "restored")
        (folder / "restored" / source.relative_to("/")).rename(target)

    restic("init")
    return System(f"restic {version('restic', 'version')}", [], partial(restic, "backup"), download)


@contextmanager
def with_gateway(
    name: str, nodes: Sequence[LocalNode], environment: Mapping[str, str] | None = None
) -> Iterator[System]:
    with gateway_of(nodes, environment) as (gateway, url, key):
        yield with_rclone(name, [gateway, *pids_of(nodes)], Store(url, key["access_key_id"], key["secret_access_key"]))


@contextmanager
def dfs_s3(folder: Path, release: str = "") -> Iterator[System]:
    """Run this checkout, or the earlier `release`, with an S3 gateway."""
    environment = environment_of(release) if release else None
    with dfs_nodes(folder, environment) as nodes, with_gateway(f"dfs {release}".strip(), nodes, environment) as system:
        yield system


@contextmanager
def dfs_s3_autolock(folder: Path) -> Iterator[System]:
    """Run dfs with autolock on every node, and an S3 gateway."""
    with nodes_with_autolock(folder) as nodes, with_gateway("dfs with autolock", nodes) as system:
        yield system


@contextmanager
def minio(folder: Path) -> Iterator[System]:
    with other_stores.minio_cluster(path_of("minio"), folder, [Machine(MINIO_HOST)] * 4) as store:
        yield with_rclone(f"MinIO {version('minio', '--version')}", servers_in(folder), store, "Minio")


@contextmanager
def garage(folder: Path) -> Iterator[System]:
    with other_stores.garage(path_of("garage"), folder, nodes=COPIES, engine="lmdb") as store:
        yield with_rclone(f"Garage {version('garage', '--version')}", servers_in(folder), store)


@contextmanager
def seaweed_s3(folder: Path) -> Iterator[System]:
    with seaweed_servers(folder) as (name, server):
        yield with_rclone(name, server.pids, Store(server.url, KEY, SECRET))
