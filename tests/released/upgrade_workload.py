"""Store files until standard input ends, and print the key of each acknowledged one. This runs under the last release.

python -m tests.released.upgrade_workload RELEASE DATA_DIR
"""

import select
import sys
from contextlib import suppress
from itertools import count
from random import Random

from dfs_core import __version__
from dfs_core.client import DfsError, SyncClient

SIZES = (700, 5_000, 300_000)  # inline in the catalog, in a pack, and in a file of its own
PAUSE_S = 0.1


def content(key: str) -> bytes:
    """Return the content for `key`, which ends in a number."""
    return Random(key).randbytes(SIZES[int(key.rpartition("/")[2]) % len(SIZES)])


def store_files(data_dir: str) -> None:
    with SyncClient.connect(data_dir=data_dir) as client:
        for number in count():
            if select.select([sys.stdin], [], [], PAUSE_S)[0]:
                return
            key = f"client/{number}"
            with suppress(DfsError):  # while its node restarts
                client.store(key, content(key))
                print(key, flush=True)
                assert client.retrieve(key) == content(key)


if __name__ == "__main__":
    assert sys.argv[1] == __version__
    store_files(sys.argv[2])
