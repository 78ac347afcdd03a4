"""Compare dfs with other storage systems, and print the main tables of docs/performance.md.

`network` puts each server and the client behind a shaped port. `native` compares each system's own client on the
loopback interface, and `s3` uses rclone for all, and then restic for a backup. `tree` stores a real directory tree, and
`idle` measures nodes that have nothing to do. The default is all five. The data is kept in TMPDIR.

The benchmark moves itself into a network namespace that reaches only its own servers. Linux only.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import psutil

from bench.endpoint import PROGRAM
from bench.peers import idle, interpreter, loopback, network, real_tree, restic_backup, systems
from bench.peers.systems import MINIO_HOST, run, version
from tests.released.program import LAST_RELEASE

IN_NAMESPACE = "--in-namespace"
TABLES = ("network", *loopback.COMPARISONS, "tree", "idle")
PEERS = ("minio", "garage", "weed", "restic")
SIZES = (*loopback.WORKLOADS, restic_backup.NAME)
S3_SIZES = ("four", restic_backup.NAME)  # only S3 clients can do these


def setting(programs: Sequence[str]) -> str:
    """Describe the hardware, and the software that the tables' headers do not name."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    file_system = run("findmnt", "--noheadings", "--output", "FSTYPE", "--target", tempfile.gettempdir()).split()[-1]
    clients = [f"{name} {version(name, '--version')}" for name in ("curl", "rclone") if name in programs]
    software = [f"dfs {version(*PROGRAM, '--version')}", interpreter.description(), *clients]
    return (
        f"- Hardware: {os.cpu_count()} cores ({model[1] if model else platform.machine()}), "
        f"{psutil.virtual_memory().total / 2**30:.0f} GiB of memory, one disk with {file_system}.\n"
        f"- Software: {', '.join(software)}."
    )


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", nargs="?", choices=TABLES)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--peer-rounds", type=int, help="run the other systems only in the first rounds")
    parser.add_argument("--peers", nargs="*", choices=PEERS, default=PEERS, help="compare only with these")
    parser.add_argument("--sizes", nargs="+", choices=SIZES, help="rows of the tables native and s3")
    parser.add_argument("--cases", nargs="+", choices=network.CASES, help="rows of the table network")
    parser.add_argument("--queue", choices=("pfifo_fast", "pfifo"), default="pfifo_fast", help="of each machine's port")
    parser.add_argument("--tls", action="store_true", help="add a client over TLS to the table native")
    parser.add_argument("--autolock", action="store_true", help="add autolock and CPU times to native and s3")
    # Today's code starts and drives the nodes, and cannot connect to those of older releases.
    parser.add_argument("--releases", nargs="+", choices=[LAST_RELEASE], default=[], help="add the last release")
    parser.add_argument("--idle-seconds", type=float, default=60, help="the table idle waits, then measures, this long")
    parser.add_argument(IN_NAMESPACE, action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    for size in S3_SIZES:
        if options.table == "native" and size in (options.sizes or ()):
            parser.error(f"only the table s3 has the rows of {size}")
    return options


def has_backup(name: str, options: argparse.Namespace) -> bool:
    return name == "s3" and restic_backup.NAME in (options.sizes or SIZES)


def programs_for(name: str, options: argparse.Namespace) -> set[str]:
    """Return the programs that the table `name` needs."""
    peers = options.peers
    if name == "network":
        return {"tc", "curl", "rclone", *network.PEERS.keys() & peers}
    if name == "tree":
        return {"curl", *real_tree.PEERS.keys() & peers}
    if name == "idle":
        return {"rclone", *idle.PEERS.keys() & peers}
    comparison = loopback.COMPARISONS[name]
    clients = {comparison.client, "restic"} if has_backup(name, options) else {comparison.client}
    return {*clients, *comparison.peers.keys() & peers}


def measure(name: str, options: argparse.Namespace) -> str:
    """Return the table `name`."""
    rounds = (options.rounds, options.peer_rounds or options.rounds)
    if name == "network":
        return network.compare(
            options.releases, options.peers, options.cases or network.DEFAULT, options.queue, *rounds
        )
    releases = [partial(systems.dfs_release, release) for release in options.releases]
    if name == "tree":
        return real_tree.compare([systems.dfs_local, *releases], options.peers, *rounds)
    if name == "idle":
        return idle.compare([systems.dfs_local, *releases], options.peers, options.idle_seconds, *rounds)
    comparison = loopback.COMPARISONS[name]
    own = [comparison.own, comparison.with_autolock] if options.autolock else [comparison.own]
    if name == "native":
        own += [systems.dfs_remote] if options.tls else []
        own += releases
    else:
        own += [partial(systems.dfs_s3, release=release) for release in options.releases]
    peers = [start for program, start in comparison.peers.items() if program in options.peers]
    tables = []
    sizes = [size for size in options.sizes or comparison.sizes if size in loopback.WORKLOADS]
    if name != "s3":
        sizes = [size for size in sizes if size not in S3_SIZES]
    if sizes:
        tables.append(loopback.compare(own, peers, sizes, *rounds, with_cpu=options.autolock))
    if has_backup(name, options):
        tables.append(restic_backup.compare(own, peers, *rounds))
    return "\n\n".join(tables)


def main() -> None:
    options = parse_options()
    chosen = [options.table] if options.table else TABLES
    programs = sorted({"unshare", "ip"}.union(*(programs_for(name, options) for name in chosen)))
    if missing := [program for program in programs if not shutil.which(program)]:
        raise SystemExit(f"not in PATH: {', '.join(missing)}; bench/README.md explains the installation")
    if not options.in_namespace:
        again = (sys.executable, "-m", "bench.peers", IN_NAMESPACE, *sys.argv[1:])
        os.execvp("unshare", ("unshare", "--map-root-user", "--net", "--mount", *again))
    run("mount", "-t", "tmpfs", "tmpfs", "/run")  # where `ip netns` keeps its names
    run("ip", "link", "set", "lo", "up")
    run("ip", "address", "add", f"{MINIO_HOST}/32", "dev", "lo")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]  # no proxy can be reached from here
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers and delete their data
    print(setting(programs), flush=True)
    if not interpreter.is_optimized():
        print(f"\n{interpreter.WARNING}", flush=True)
    for name in chosen:
        print(f"\n{measure(name, options)}", flush=True)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
