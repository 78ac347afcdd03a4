"""Measure the traffic and CPU time of three idle nodes, including the headers of TLS, TCP and IP.

    unshare --map-root-user --net python -m bench.idle_packets [SECONDS]     default: 30

The network namespace ensures that the counters of the loopback interface are those of this cluster. Linux only.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

SETTLING_S = 12.0


def counters(home: Path) -> tuple[int, int, float]:
    """Return the bytes and packets sent on the loopback interface, and the CPU seconds of the nodes in `home`."""
    loopback = next(line.split() for line in Path("/proc/net/dev").read_text().splitlines() if "lo:" in line)
    pids = [lock.read_text().split()[0] for lock in home.rglob("node.lock")]
    ticks = sum(int(each) for pid in pids for each in Path(f"/proc/{pid}/stat").read_text().split()[13:15])
    return int(loopback[9]), int(loopback[10]), ticks / os.sysconf("SC_CLK_TCK")


def main() -> None:
    seconds = float(sys.argv[1]) if sys.argv[1:] else 30.0
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(prefix="dfs-idle-") as home:
        environment = os.environ | {"DFS_HOME": home, "DFS_MDNS": "off"}
        local = [str(Path(sys.executable).with_name("dfs-core")), "local"]
        try:
            subprocess.run([*local, "up", "--nodes", "3"], env=environment, check=True, capture_output=True)
            time.sleep(SETTLING_S)
            before = counters(Path(home))
            time.sleep(seconds)
            size, packets, cpu = ((new - old) / seconds for old, new in zip(before, counters(Path(home)), strict=True))
        finally:
            subprocess.run([*local, "down"], env=environment, check=False, capture_output=True)
    print(
        f"{size:,.0f} bytes/s, {size * 30 * 86_400 / 1e9:.1f} GB a month, {packets:.0f} packets/s, {cpu:.1%} of a core"
    )


if __name__ == "__main__":
    main()
