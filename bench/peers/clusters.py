"""The compared systems on a switch, with each server on its own machine."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.endpoint import PROGRAM
from bench.peers import systems
from bench.peers.switch import Switch
from bench.peers.systems import COPIES, System, run, with_dfs_core, with_rclone, with_weed
from tests.support import other_stores
from tests.support.other_stores import Store
from tests.support.seaweed import KEY, SECRET

LEARN_LATENCY_S = 4.0  # until a few pings have passed, the nodes may take each other for distant


class Cluster(NamedTuple):
    """A running system. `clients` are "local" (on the first server), "remote" and "distant".

    `logs` are the log files of the nodes of dfs.
    """

    clients: Mapping[str, System]
    logs: Sequence[Path] = ()


StartCluster = Callable[[Switch, Path], AbstractContextManager[Cluster]]


@contextmanager
def dfs(switch: Switch, folder: Path, release: str = "") -> Iterator[Cluster]:
    environment = {**os.environ, "DFS_MDNS": "off", "DFS_HOME": str(folder / "home")}
    if release:
        environment |= systems.environment_of(release)
    command = partial(run, environment=environment)
    machines = switch.machines[:COPIES]
    addresses = [f"{machine.host}:7420" for machine in machines]
    local = [("--data-dir", folder / f"n{number}") for number in range(COPIES)]
    logs = [folder / f"n{number}.log" for number in range(COPIES)]
    folder.mkdir()

    def invitation(*options: str) -> str:
        return str(json.loads(command(*PROGRAM, "invite", "--json", *options, *local[0]))["line"])

    def over_tls(address: str) -> tuple[str | Path, ...]:
        return ("--connect", address, "--operator-dir", folder / "operator")

    with ExitStack() as stack:
        pids: list[int] = []
        for machine, address, way, log in zip(machines, addresses, local, logs, strict=True):
            program = (*machine.prefix, *PROGRAM)
            first = ("join", invitation()) if pids else ("init",)
            command(*program, *first, "--listen", address, "--name", log.stem, *way)
            errors = stack.enter_context(log.open("w"))
            node = subprocess.Popen((*program, "node", *way), stdout=subprocess.PIPE, stderr=errors, env=environment)
            stack.enter_context(node)
            stack.callback(node.kill)
            if not (node.stdout and node.stdout.readline()):
                raise SystemExit(log.read_text())
            pids.append(node.pid)
        command(*PROGRAM, "join", invitation("--role", "operator"), "--data-dir", folder / "operator")
        time.sleep(LEARN_LATENCY_S)
        client = partial(with_dfs_core, f"dfs {release}".strip(), pids, environment=environment)
        clients = {
            "local": client(local),
            "remote": client([over_tls(address) for address in addresses]),
            "distant": client([over_tls(switch.distant(address)) for address in addresses]),
        }
        yield Cluster(clients, logs)


def _distant(switch: Switch, store: Store) -> Store:
    return store._replace(url=f"http://{switch.distant(store.url.removeprefix('http://'))}")


@contextmanager
def seaweed(switch: Switch, folder: Path) -> Iterator[Cluster]:
    """The distant client uses S3, because SeaweedFS's own client would reach the volume servers without the delay."""
    with systems.seaweed_servers(folder, switch.machines) as (name, server):
        clients = {
            "local": with_weed(name, server, switch.machines[0].prefix),
            "remote": with_weed(name, server),
            "distant": with_rclone(name, server.pids, _distant(switch, Store(server.url, KEY, SECRET))),
        }
        yield Cluster(clients)


@contextmanager
def minio(switch: Switch, folder: Path) -> Iterator[Cluster]:
    with other_stores.minio_cluster(systems.path_of("minio"), folder, switch.machines) as store:
        name = f"MinIO {systems.version('minio', '--version')}"
        client = partial(with_rclone, name, systems.servers_in(folder), provider="Minio")
        clients = {
            "local": client(store, prefix=switch.machines[0].prefix),
            "remote": client(store),
            "distant": client(_distant(switch, store)),
        }
        yield Cluster(clients)
