"""The entry point of the `dfs-core` command and of `python -m dfs_core`."""

from __future__ import annotations

import os
import sys

if sys.platform == "win32":  # before the imports that need POSIX
    from dfs_core.util.windows import refuse

    refuse("dfs-core")

from dfs_core import __version__
from dfs_core.util.process_setup import begin_imports, prepare


def main() -> None:
    """Run the command line, then exit the process with the command's exit code."""
    prepare()
    if sys.argv[1:] == ["--version"]:  # often called by scripts, so it must be fast
        try:
            print(f"dfs-core {__version__}", flush=True)
        except OSError:  # otherwise Python would try to write the buffered line again
            os._exit(1)
        return
    try:
        begin_imports()
        from dfs_core.cli.main import main as run
        from dfs_core.cli.run import end
    except KeyboardInterrupt:  # nothing was started yet
        sys.exit(130)
    end(run())


if __name__ == "__main__":
    main()
