"""A Python child process runs this copy of dfs, and never imports from its working directory."""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from dfs_core.util import child_python

PARENT = """
import subprocess, sys
from dfs_core.util.child_python import python_command, python_environment
subprocess.run(python_command("dfs_core.child"), env=python_environment(), cwd=sys.argv[1], check=True)
"""
CHILD = "import json, queue, sys; print(json.dumps([__file__, sys.flags.ignore_environment]))"


@pytest.mark.parametrize(
    ("is_installed", "options"),
    [(False, []), (False, ["-E"]), (True, []), (True, ["-E"]), (True, ["-I"])],
    ids=["checkout", "checkout -E", "pip", "pipx", "package"],
)
def test_a_child_finds_dfs_and_ignores_modules_in_its_working_directory(tmp_path, is_installed, options):
    """A new virtual environment has a minimal `dfs_core`, so that the installed dfs cannot stand in for it."""
    prefix, checkout, documents = tmp_path / "venv", tmp_path / "checkout", tmp_path / "documents"
    venv.create(prefix, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": prefix}))
    package = (packages if is_installed else checkout) / "dfs_core"
    for directory in (package / "util", checkout, documents):
        directory.mkdir(parents=True, exist_ok=True)
    shutil.copy(child_python.__file__, package / "util")
    (package / "parent.py").write_text(PARENT)
    (package / "child.py").write_text(CHILD)
    (documents / "queue.py").write_text("raise SystemExit('a file of the user was run')")
    done = subprocess.run(
        [prefix / "bin" / Path(sys.executable).name, *options, "-m", "dfs_core.parent", documents],
        cwd=checkout,
        env={**os.environ, "PYTHONPATH": f"{os.pathsep}."},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert json.loads(done.stdout) == [str(package / "child.py"), is_installed and bool(options)]
