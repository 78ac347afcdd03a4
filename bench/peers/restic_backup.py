"""The second part of the table `s3`: a backup with restic, which signs its requests in chunks of 64 KiB."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from bench.peers.measuring import WARM_UP, check, read_into_cache, table_of_turns, timed, turns
from bench.peers.systems import Start, files_below, with_restic
from bench.transfers import Workload, fill, used_s
from dfs_core.limits import MIB
from tests.support.other_stores import Store

NAME = "backup"  # selects this part in `--sizes`
WORKLOAD = Workload("64 MiB", [16 * MIB] * 4)


def repository_in(store: Store) -> dict[str, str]:
    """Return the variables with which restic keeps its repository in `store`."""
    return {
        "RESTIC_REPOSITORY": f"s3:{store.url}/bench/restic",
        "AWS_ACCESS_KEY_ID": store.key,
        "AWS_SECRET_ACCESS_KEY": store.secret,
        "AWS_DEFAULT_REGION": store.region,
        "AWS_EC2_METADATA_DISABLED": "true",
    }


def one_turn(start: Start, folder: Path) -> Iterator[tuple[str, str, float]]:
    """Start a system without data, and yield the row, the column and the figure of each measurement."""
    source = folder / NAME
    with tempfile.TemporaryDirectory(dir=folder) as data, start(Path(data) / "system") as system:
        assert system.store is not None
        restic = with_restic(Path(data), repository_in(system.store))
        timed(system, partial(restic.upload, folder / "warm-up"))
        read_into_cache(source)
        before_s = used_s(system.servers)
        took_s = timed(system, partial(restic.upload, source))
        cpu_s = used_s(system.servers) - before_s
        target = Path(data) / "downloaded"
        restic.download(source, target)
        check(system, source, files_below(target), target)
        yield f"back up {WORKLOAD.name} with {restic.name}, MiB/s", system.name, WORKLOAD.mib / took_s
        yield "CPU time of the servers, ms per MiB", system.name, 1000 * cpu_s / WORKLOAD.mib


def compare(own: Sequence[Start], peers: Sequence[Start], rounds: int, peer_rounds: int) -> str:
    """Let the systems take turns, and return the table of the medians."""
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as temporary:
        folder = Path(temporary).resolve()
        fill(folder / "warm-up", WARM_UP)
        fill(folder / NAME, WORKLOAD)
        return table_of_turns(turns(own, peers, rounds, peer_rounds), partial(one_turn, folder=folder))
