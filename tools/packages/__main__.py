"""The command line of the package build."""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path

from tools.packages import formats
from tools.packages.project import (
    ARCHITECTURES,
    ROOT,
    Architecture,
    BuildError,
    native_architecture,
    require_program,
    strip_program,
)
from tools.packages.runtime import build_python, runtime
from tools.packages.tree import assemble

_FORMATS = {"deb": formats.deb, "archive": formats.archive}
_CACHE = ROOT / "build/packages"


def main() -> None:
    """Build the packages that the command line names, and print their paths and sizes."""
    known = {each.debian: each for each in ARCHITECTURES}
    parser = argparse.ArgumentParser(prog="python -m tools.packages", description="Build the packages of dfs.")
    parser.add_argument("--arch", nargs="+", choices=known, help="default: that of this machine")
    parser.add_argument("--formats", nargs="+", choices=_FORMATS, default=list(_FORMATS))
    parser.add_argument("--heic", action="store_true", help="add the extra heic, whose licence is the GPL")
    parser.add_argument("--fast", action="store_true", help="compress less, for tests")
    parser.add_argument("--output", type=Path, default=ROOT / "dist", metavar="DIR")
    options = parser.parse_args()
    os.umask(0o022)  # every user must be able to read the installed files
    try:
        native = native_architecture()
        for name in options.arch or [native.debian]:
            _build(known[name], options.formats, options.output.absolute(), fast=options.fast, heic=options.heic)
    except BuildError as error:
        sys.exit(f"The packages were not built: {error}")


def _build(architecture: Architecture, wanted: list[str], output: Path, *, fast: bool, heic: bool) -> None:
    require_program("micromamba", "it as its documentation describes; it downloads Python from conda-forge")
    require_program("readelf", "the package binutils")
    strip_program(architecture)  # fails before the downloads
    if "deb" in wanted:
        require_program("dpkg-deb", "the package dpkg, or build only the archive with FORMATS=archive")
    print(f"Building for {architecture.debian}; the first build of a day takes a few minutes", flush=True)
    python = build_python(_CACHE)
    tree = _CACHE / "stage/dfs"
    assemble(tree, runtime(_CACHE, python, architecture, heic=heic), python)
    output.mkdir(parents=True, exist_ok=True)
    for name in wanted:
        path = _FORMATS[name](tree, architecture, output, fast=fast)
        print(f"{os.path.relpath(path)}  {path.stat().st_size / 1e6:.0f} MB", flush=True)


if __name__ == "__main__":
    main()
