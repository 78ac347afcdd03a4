"""Measure the traffic of an idle cluster: messages and bytes per second and node, for several cluster sizes.

    python -m bench.idle_traffic [NODES ...]     defaults: 3 10 30 100

Complete nodes run in virtual time (`tests.soak.simulation.cluster`) with their default timeouts. All messages, pings,
pongs and bytes sent are counted for one virtual minute, after the last node has joined and the cluster has settled. On
a real network, TLS adds about 22 bytes per record, and TCP/IP adds its headers.
"""

from __future__ import annotations

import logging
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

import msgspec

from dfs_core.encoding.frame import Kind
from dfs_core.transport import link_state_machine
from dfs_core.transport.link_state_machine import LinkStateMachine
from tests.soak.simulation.cluster import SimCluster, run_simulated
from tests.support.memory_network import Pipe

COUNTED_S = 60.0
SETTLING_S = 20.0

sent: Counter[str] = Counter()
pings: Counter[str] = Counter()
bytes_out = 0


def count() -> None:
    """Patch the transport so that every message, ping, pong and byte sent is counted from now on."""
    encode, write, encode_frame = LinkStateMachine._encode, Pipe.write, link_state_machine.encode_frame

    def counting_encode(self: LinkStateMachine, message: msgspec.Struct) -> bytes:
        sent[type(message).__name__] += 1
        return encode(self, message)

    def counting_write(self: Pipe, data: bytes) -> None:
        global bytes_out
        bytes_out += len(data)
        write(self, data)

    def counting_frame(kind: Kind, *parts: Any, **named: Any) -> Any:
        if kind in (Kind.PING, Kind.PONG):
            pings[kind.name] += 1
        return encode_frame(kind, *parts, **named)

    link_state_machine.encode_frame = counting_frame
    LinkStateMachine._encode, Pipe.write = counting_encode, counting_write  # type: ignore[method-assign, assignment]


def measure(nodes: int) -> str:
    """Simulate an idle cluster of `nodes` nodes, and return its row of the report."""
    with tempfile.TemporaryDirectory(prefix="dfs-idle-") as folder:

        async def work() -> None:
            global bytes_out
            cluster = SimCluster(1, Path(folder), nodes=nodes)
            await cluster.found()
            end = cluster.loop.time() + SETTLING_S
            await cluster.until(lambda: cluster.loop.time() >= end, "time passes", 2 * SETTLING_S)
            sent.clear()
            pings.clear()
            bytes_out = 0
            end = cluster.loop.time() + COUNTED_S
            await cluster.until(lambda: cluster.loop.time() >= end, "time passes", 2 * COUNTED_S)
            await cluster.close()

        began = time.perf_counter()
        run_simulated(1, work)
        took = time.perf_counter() - began
    per_node, pings_each = (sum(counted.values()) / COUNTED_S / nodes for counted in (sent, pings))
    most = ", ".join(f"{name} {number / COUNTED_S / nodes:.1f}" for name, number in sent.most_common(4))
    kib_each = bytes_out / COUNTED_S / nodes / 1024
    return f"{nodes:>5} {per_node:>18.1f} {pings_each:>14.1f} {kib_each:>16.2f}   {most}   ({took:.0f} s)"


def main() -> None:
    logging.disable()
    count()
    print(f"{'nodes':>5} {'messages/s/node':>18} {'pings, pongs/s':>14} {'KiB/s/node':>16}   most frequent")
    for nodes in [int(text) for text in sys.argv[1:]] or [3, 10, 30, 100]:
        print(measure(nodes), flush=True)


if __name__ == "__main__":
    main()
