"""Assemble the runtime: Python from conda-forge and the locked wheels of all dependencies, without dfs itself.

No program of the target architecture is run, so one machine can build for all. The runtime takes most of the build
time and is therefore cached, but only for the day, so that a later build has Python's latest security fixes.
"""

from __future__ import annotations

import datetime
import hashlib
import re
import shutil
from collections.abc import Callable
from pathlib import Path

from dfs_core.util.installation import BUNDLED_PYTHON
from tools.packages import licences
from tools.packages.project import (
    DEBIAN_PREFIX,
    GLIBC_MINOR,
    LOCK,
    PYPROJECT,
    PYTHON,
    SITE_PACKAGES,
    STANDARD_LIBRARY,
    Architecture,
    BuildError,
    remove,
    requirements,
    run,
    strip_program,
    write,
)

# Parts of the standard library that dfs does not use. `readline` would also put the packages under the GPL.
_UNUSED = (
    "__phello__ _pyrepl _sysconfigdata_*conda* *.orig config-* curses ensurepip idlelib pydoc_data site-packages test"
    " tkinter turtle.py turtledemo venv lib-dynload/_ctypes_test* lib-dynload/_curses* lib-dynload/_test*"
    " lib-dynload/_tkinter* lib-dynload/_xxtest* lib-dynload/readline* lib-dynload/xx*"
)

# Libraries that the target system provides: glibc and libgcc.
_SYSTEM_LIBRARY = re.compile(r"ld-linux.*|lib(c|m|mvec|dl|rt|util|pthread|resolv|gcc_s)\.so\.\d")


def build_python(cache: Path) -> Path:
    """Return a Python for this machine, in the version of the packages, that can install wheels and build dfs."""
    needs = PYPROJECT["build-system"]["requires"]

    def create(prefix: Path) -> None:
        _create_environment(prefix)
        _pip_install(prefix / "bin/python", *needs)

    return _cached(cache / "python", needs, create) / "bin/python"


def runtime(cache: Path, python: Path, architecture: Architecture, *, heic: bool) -> Path:
    """Return the directory of the runtime for `architecture`. `python` is the result of `build_python`."""
    wheels = requirements(heic=heic)
    for_licences = licences.HEIC_CODECS if heic else ()

    def create(tree: Path) -> None:
        prefix = cache / "environment"
        remove(prefix)
        _create_environment(prefix, "--platform", architecture.conda, "--relocate-prefix", DEBIAN_PREFIX, *for_licences)
        copied = _copy_python(prefix, tree)
        run(strip_program(architecture), "--strip-unneeded", *_binaries(tree))
        _use_system_certificates(tree / "lib/libcrypto.so.3")
        _install_wheels(python, tree, architecture, wheels)
        _check_libraries(tree)
        licences.collect(tree, prefix, copied)
        compile_modules(python, tree, tree / STANDARD_LIBRARY)
        remove(prefix)

    sources = [(Path(__file__).parent / name).read_text() for name in ("runtime.py", "licences.py", "project.py")]
    name = f"runtime-{architecture.debian}{'-heic' if heic else ''}"
    return _cached(cache / name, [*wheels, *sources], create)


def compile_modules(python: Path, tree: Path, *directories: Path) -> None:
    """Write the bytecode of all modules in `directories`, since users cannot write to an installed package."""
    options = ("-q", "-j", "0", "--invalidation-mode", "unchecked-hash", "-s", tree, "-p", DEBIAN_PREFIX)
    run(python, "-I", "-m", "compileall", *options, *directories)


def _cached(directory: Path, inputs: list[str], create: Callable[[Path], None]) -> Path:
    """Return `directory`. It is created again unless it was completed today from the same lock and `inputs`."""
    described = repr((datetime.date.today(), PYTHON, directory, inputs))
    key = hashlib.sha256(described.encode() + LOCK.read_bytes()).hexdigest()
    stamp = directory.with_suffix(".complete")
    if not (directory.exists() and stamp.exists() and stamp.read_text() == key):
        remove(stamp)
        remove(directory)
        create(directory)
        write(stamp, key)
    return directory


def _create_environment(prefix: Path, *options: str) -> None:
    channel = ("--override-channels", "--channel", "conda-forge")
    run("micromamba", "create", "--yes", "--no-pyc", "--prefix", prefix, *channel, *options, f"python={PYTHON}", "pip")


def _pip_install(python: Path, *arguments: str | Path) -> None:
    run(python, "-I", "-m", "pip", "install", "--no-compile", "--constraint", LOCK, *arguments)


def _copy_python(prefix: Path, tree: Path) -> set[str]:
    """Copy the interpreter, its standard library and the libraries that they load from the conda environment.

    Returns a path of each conda package that was used, relative to `prefix`.
    """
    shutil.copytree(prefix / STANDARD_LIBRARY, tree / STANDARD_LIBRARY, ignore=shutil.ignore_patterns("__pycache__"))
    for pattern in _UNUSED.split():
        for path in list((tree / STANDARD_LIBRARY).glob(pattern)):
            remove(path)
    # With its own name, the interpreter never replaces the user's `python` when bin/ is in PATH.
    write(tree / "bin" / BUNDLED_PYTHON, (prefix / f"bin/python{PYTHON}").read_bytes(), 0o755)
    # This file fixes the module path. The interpreter then ignores PYTHONPATH, PYTHONHOME, the working directory and
    # the user's site-packages, also in child processes, and no environment variable has to be changed for that.
    module_path = (STANDARD_LIBRARY, f"{STANDARD_LIBRARY}/lib-dynload", SITE_PACKAGES)
    write(tree / f"bin/{BUNDLED_PYTHON}._pth", "".join(f"../{directory}\n" for directory in module_path))
    write(tree / "lib/cacert.pem", (prefix / "ssl/cacert.pem").read_bytes())  # for systems and images without any
    copied = {f"bin/python{PYTHON}", "ssl/cacert.pem"}
    while missing := _missing_libraries(tree):
        for name in missing:
            write(tree / "lib" / name, (prefix / "lib" / name).read_bytes())
            copied.add(f"lib/{name}")
    return copied


def _binaries(tree: Path) -> list[Path]:
    libraries = (path for path in tree.rglob("*.so*") if re.search(r"\.so(\.\d+)*$", path.name))
    return [tree / "bin" / BUNDLED_PYTHON, *libraries]


def _missing_libraries(tree: Path) -> set[str]:
    """Return the shared libraries that binaries in `tree` load, and that neither `tree` nor every system has."""
    binaries = _binaries(tree)
    needed = re.findall(r"\(NEEDED\).*\[(.*)\]", run("readelf", "--dynamic", *binaries))
    return {name for name in needed if not _SYSTEM_LIBRARY.fullmatch(name)} - {path.name for path in binaries}


def _check_libraries(tree: Path) -> None:
    # Wheels work with the system's libstdc++. The libraries of conda-forge may need a newer one, so they bring theirs.
    if missing := _missing_libraries(tree) - {"libstdc++.so.6"}:
        raise BuildError(f"a wheel needs libraries that the packages do not contain: {', '.join(sorted(missing))}")


def _use_system_certificates(libcrypto: Path) -> None:
    """Make OpenSSL look for root certificates in /etc/ssl instead of below the prefix for which it was installed.

    The paths are C strings, which are replaced in the same way as conda sets the prefix. The archive then trusts the
    system's certificates wherever it is unpacked, and SSL_CERT_FILE and SSL_CERT_DIR remain the user's to set.
    """
    code = libcrypto.read_bytes()
    for name in ("certs", "cert.pem"):
        old = f"{DEBIAN_PREFIX}/ssl/{name}\0".encode()
        if old not in code:
            raise BuildError(f"{libcrypto.name} does not contain the default path of '{name}'")
        code = code.replace(old, f"/etc/ssl/{name}".encode().ljust(len(old), b"\0"))
    write(libcrypto, code)


def _install_wheels(python: Path, tree: Path, architecture: Architecture, wheels: list[str]) -> None:
    tags = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, GLIBC_MINOR + 1))]
    platforms = [f"--platform={tag}_{architecture.machine}" for tag in tags]
    site = tree / SITE_PACKAGES
    options = ("--only-binary=:all:", "--ignore-installed", "--target", site)
    _pip_install(python, *options, *platforms, *wheels)
    remove(site / "bin")  # scripts whose first line names the Python of the build
    for path in tree.rglob("*"):
        path.chmod(0o755 if path.is_dir() or path.name == BUNDLED_PYTHON else 0o644)
