"""Run the real dashboard on a generated cluster: `python -m tests.unit.tui.generated [OPTION ...]`."""

import sys

from dfs_tui.__main__ import main
from dfs_tui.cluster import connect

from .cluster import GeneratedCluster
from .source import GeneratedSource


def generated(clock):
    return GeneratedSource(GeneratedCluster(wall_s=clock.wall()), clock)


if __name__ == "__main__":
    connect.demo = generated
    sys.exit(main(["--demo", *sys.argv[1:]]))
