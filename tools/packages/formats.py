"""Wrap the assembled tree as a relocatable archive or as a Debian package."""

from __future__ import annotations

import hashlib
import os
import shutil
from pathlib import Path

from dfs_core import __version__
from dfs_core.local.unit_file import package_unit_text
from tools.packages.project import DEBIAN_PREFIX, GLIBC_MINOR, Architecture, native_architecture, remove, run, write
from tools.packages.tree import PROGRAMS

_DEBIAN = Path(__file__).with_name("debian")
_SCRIPTS = ("preinst", "postinst", "prerm", "postrm")


def archive(tree: Path, architecture: Architecture, output: Path, *, fast: bool) -> Path:
    """Write the archive to the directory `output`, and return its path."""
    path = output / f"dfs-{__version__}-linux-{architecture.debian}.tar.gz"
    remove(path)
    options = ("--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-I", f"gzip -n -{1 if fast else 6}")
    run("tar", *options, "-cf", path, "-C", tree.parent, tree.name)
    # The Containerfile does not know the version. Without BuildKit, it does not know the architecture either.
    for suffix in (f"-{architecture.debian}", *([""] if architecture == native_architecture() else [])):
        latest = output / f"dfs-linux{suffix}.tar.gz"
        remove(latest)
        latest.hardlink_to(path)
    return path


def deb(tree: Path, architecture: Architecture, output: Path, *, fast: bool) -> Path:
    """Write the Debian package to the directory `output`, and return its path."""
    root = tree.with_name("debian")
    remove(root)
    _lay_out(tree, root)
    _add_control_files(root, architecture)
    path = output / f"dfs_{__version__}_{architecture.debian}.deb"
    run("dpkg-deb", "--root-owner-group", "-Zzstd", f"-z{1 if fast else 9}", "--build", root, path)
    return path


def _lay_out(tree: Path, root: Path) -> None:
    """Put the files of `tree` in the places below `root` where Debian expects them."""
    prefix = root / DEBIAN_PREFIX.lstrip("/")
    shutil.copytree(tree, prefix, copy_function=os.link)
    share = (prefix / "share").rename(root / "usr/share")
    (share / "zsh/site-functions").rename(share / "zsh/vendor-completions")
    (root / "usr/bin").mkdir()
    for name in PROGRAMS:
        (root / "usr/bin" / name).symlink_to(os.path.relpath(prefix / "bin" / name, root / "usr/bin"))
    write(root / "usr/lib/systemd/system/dfs.service", package_unit_text())
    write(prefix / "lib/services.py", (_DEBIAN / "services.py").read_text())


def _add_control_files(root: Path, architecture: Architecture) -> None:
    files = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
    sums = (f"{hashlib.md5(path.read_bytes()).hexdigest()}  {path.relative_to(root)}\n" for path in files)
    write(root / "DEBIAN/md5sums", "".join(sums))
    size = sum(path.stat().st_size // 1024 + 1 for path in files)
    fields = {"version": __version__, "architecture": architecture.debian, "size": size, "glibc": f"2.{GLIBC_MINOR}"}
    write(root / "DEBIAN/control", (_DEBIAN / "control").read_text().format(**fields))
    for name in _SCRIPTS:
        write(root / "DEBIAN" / name, (_DEBIAN / name).read_text(), 0o755)
