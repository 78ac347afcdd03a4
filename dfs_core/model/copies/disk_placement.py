"""Decide which of a node's disks a partition belongs on, by weighted rendezvous hashing.

Each disk gets a part of the partitions in proportion to its weight. When a disk is added or lost, only the partitions
that belong on that disk change their place.
"""

from __future__ import annotations

import math

from blake3 import blake3


def disk_rank(partition: int, disk_id: str, weight: int) -> float:
    """Return a number by which disks are sorted for `partition`. It belongs on the first one that has room."""
    draw = int.from_bytes(blake3(f"{disk_id} {partition}".encode()).digest(6), "big")
    return -math.log((draw + 0.5) / (1 << 48)) / weight if weight > 0 else math.inf
