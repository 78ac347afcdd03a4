"""Assemble the tree that both packages contain: the runtime, dfs, its launchers, completion and documentation."""

from __future__ import annotations

import gzip
import os
import shutil
import tempfile
import time
import zipfile
from pathlib import Path

from dfs_core.cli.completion import SCRIPTS
from dfs_core.util.installation import BUNDLED_PYTHON
from tools.packages import licences, manual
from tools.packages.project import PYPROJECT, ROOT, SITE_PACKAGES, remove, run, write
from tools.packages.runtime import compile_modules

PROGRAMS = {name: target.partition(".")[0] for name, target in PYPROJECT["project"]["scripts"].items()}

_COMPLETIONS = {
    "bash": "share/bash-completion/completions/dfs-core",
    "zsh": "share/zsh/site-functions/_dfs-core",
    "fish": "share/fish/vendor_completions.d/dfs-core.fish",
}

_LAUNCHER = """#!/bin/sh
dfs_launcher=$(command -p readlink -f -- "$0") || exit
exec "${{dfs_launcher%/*}}/{python}" -I -m {module} "$@"
"""

_COPYRIGHT = """dfs
Copyright the authors of dfs

dfs is licensed under the Apache License, Version 2.0. Its text is in licenses/dfs, and on Debian also in
/usr/share/common-licenses/Apache-2.0.

This package also contains the following software. The directory licenses has the licence texts and copyright notices.

"""


def assemble(tree: Path, runtime: Path, python: Path) -> None:
    """Create `tree` from the cached `runtime` and the source in this checkout."""
    remove(tree)
    shutil.copytree(runtime, tree, copy_function=os.link)
    _install_dfs(tree, python)
    for name, module in PROGRAMS.items():
        write(tree / "bin" / name, _LAUNCHER.format(python=BUNDLED_PYTHON, module=module), 0o755)
    for shell, path in _COMPLETIONS.items():
        write(tree / path, SCRIPTS[shell])
    for name, page in manual.pages(time.strftime("%Y-%m-%d")).items():
        write(tree / f"share/man/man1/{name}.1.gz", gzip.compress(page.encode(), mtime=0))
    _add_documents(tree)


def _install_dfs(tree: Path, python: Path) -> None:
    with tempfile.TemporaryDirectory() as directory:
        run(python, "-I", "-m", "hatchling", "build", "--target", "wheel", "--directory", directory)
        with zipfile.ZipFile(next(Path(directory).glob("*.whl"))) as wheel:
            wheel.extractall(tree / SITE_PACKAGES)  # pip would record the path of the wheel
    compile_modules(python, tree, *(tree / SITE_PACKAGES / module for module in PROGRAMS.values()))


def _add_documents(tree: Path) -> None:
    documents = tree / "share/doc/dfs"
    for path in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        write(documents / path.relative_to(ROOT), path.read_bytes())
    write(documents / "changelog.gz", gzip.compress((ROOT / "CHANGELOG.md").read_bytes(), mtime=0))
    write(tree / licences.DIRECTORY / "dfs/LICENSE", (ROOT / "LICENSE").read_bytes())
    write(documents / "copyright", _COPYRIGHT + (tree / licences.DIRECTORY / "INDEX").read_text(encoding="utf-8"))
