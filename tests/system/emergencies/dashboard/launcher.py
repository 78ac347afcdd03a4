"""Run the dashboard, except that it accepts the tmpfs in which the tests keep their nodes."""

from runpy import run_module

from dfs_core.local.disk_checks import UNSUITABLE

if __name__ == "__main__":
    del UNSUITABLE["tmpfs"]
    run_module("dfs_tui", run_name="__main__")
