"""The built archive works outside the checkout, on its own (`make suite WHAT=packages` builds it first).

Each test starts real nodes from the archive and takes a few seconds.
"""

import gzip
import http.server
import json
import os
import re
import signal
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import distributions
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from dfs_core import __version__
from dfs_core.cli.main import COMMANDS
from tests.support.cli import draw_base_port
from tools.packages.project import LOCK, ROOT, SITE_PACKAGES, native_architecture, requirements

ARCHIVE = ROOT / f"dist/dfs-{__version__}-linux-{native_architecture().debian}.tar.gz"
INSTALLING = (ROOT / "docs/other-installations.md").read_text(encoding="utf-8")


@pytest.fixture(scope="module")
def tree(tmp_path_factory) -> Path:
    """The archive, installed as the manual says and then moved to a path with spaces."""
    home = tmp_path_factory.mktemp("home")
    (home / ARCHIVE.name).symlink_to(ARCHIVE)
    (block,) = re.findall(r"<!-- run with the archive -->\n```console\n(.*?)```", INSTALLING, re.DOTALL)
    script = "\n".join(line.removeprefix("$ ") for line in block.splitlines())
    assert run({"HOME": str(home), "PATH": os.defpath}, "sh", "-ec", script) == f"dfs-core {__version__}\n"
    return (home / ".local/lib/dfs").rename(home / "moved to here")


@pytest.fixture
def user(tree, tmp_path) -> dict[str, str]:
    """The environment of a user with links to the programs, whose own Python files and settings would break dfs."""
    (tmp_path / "bin").mkdir()
    for name in ("dfs-core", "dfs-tui", "dfs-python"):
        (tmp_path / "bin" / name).symlink_to(tree / "bin" / name)
    for name in ("random", "click", "sitecustomize", "dfs_core"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a file of the user was imported')")
    return {
        "HOME": str(tmp_path),
        "PATH": f"{tmp_path / 'bin'}:{os.defpath}",
        "LANG": "C.UTF-8",
        "PYTHONPATH": str(tmp_path),
        "PYTHONHOME": str(tmp_path),
        "DFS_HOME": str(tmp_path / "dfs"),
        "DFS_MDNS": "off",
        "TMPDIR": str(tmp_path),
    }


def attempt(user: dict[str, str], *command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, env=user, cwd=user["HOME"], capture_output=True, text=True, check=False)


def run(user: dict[str, str], *command: str | Path) -> str:
    done = attempt(user, *command)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_every_library_has_a_locked_version(tree):
    locked = {line.partition(";")[0] for line in LOCK.read_text(encoding="utf-8").splitlines()}
    found = distributions(path=[str(tree / SITE_PACKAGES)])
    assert {f"{canonicalize_name(each.name)}=={each.version}" for each in found} - locked == {f"dfs=={__version__}"}


def test_nodes_that_run_as_child_processes_store_and_return_a_file(user, tmp_path):
    content = os.urandom(3_000_000) + b"compressible " * 100_000
    (tmp_path / "photo é.jpg").write_bytes(content)
    try:
        run(user, "dfs-core", "local", "up", "--base-port", str(draw_base_port()))
        run(user, "dfs-core", "store", "photo é.jpg", "--key", "photo")
        run(user, "dfs-core", "retrieve", "photo", "-o", "back.jpg")
    finally:
        attempt(user, "dfs-core", "local", "down")
    assert (tmp_path / "back.jpg").read_bytes() == content


def test_every_module_of_dfs_can_be_imported_and_every_extra_is_there(user):
    code = """
import importlib, importlib.metadata, pkgutil, sys
for name in ("dfs_core", "dfs_tui"):
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
        if ".testing" not in module.name and not module.name.endswith(".fsevents"):  # for pytest, and for macOS
            importlib.import_module(module.name)
import async_upnp_client.aiohttp, obstore, PIL.Image
for name in sys.argv[1:]:
    importlib.metadata.version(name)
"""
    names = [re.split(r"[^\w.-]", line)[0] for line in requirements() if ";" not in line]
    assert "obstore" in names
    run(user, "dfs-python", "-c", code, *names)
    assert __version__ in run(user, "dfs-tui", "--version")


@contextmanager
def container(user: dict[str, str], *arguments: str) -> Iterator[str]:
    """Run the container's entry point until its node is ready, and yield its output. SIGTERM must then end it well."""
    log = Path(user["HOME"], "log")
    command = [ROOT / "tools/container/entrypoint", *arguments]
    with log.open("w") as errors, subprocess.Popen(command, env=user, stdout=subprocess.PIPE, stderr=errors) as node:
        try:
            output = ""
            while '"ready"' not in output:
                line = node.stdout.readline().decode()
                assert line, log.read_text()
                output += line
            yield output + log.read_text()
        finally:
            node.send_signal(signal.SIGTERM)
    assert node.returncode == 0, log.read_text()


def node_id(output: str) -> str:
    return json.loads(next(line for line in output.splitlines() if '"ready"' in line))["node_id"]


def test_a_container_creates_its_node_once_and_never_by_accident(user, tmp_path):
    entrypoint, init = ROOT / "tools/container/entrypoint", ("init", "--listen", "127.0.0.1:0")
    assert "there is no node" in attempt(user, entrypoint, "node").stderr
    assert "needs --key-file" in attempt(user, entrypoint, *init, "--autolock").stderr, "nobody would see the sheet"
    with container(user, *init) as first:
        sheet = run(user, "dfs-core", "recovery", "show").splitlines()
        assert not any(line in first for line in sheet if len(line) > 20)
        (tmp_path / "second").mkdir()
        second = user | dict.fromkeys(("HOME", "DFS_HOME", "TMPDIR"), str(tmp_path / "second"))
        join = ("join", run(user, "dfs-core", "invite", "--role", "vault").strip(), "--listen", "127.0.0.1:0")
        with container(second, *join) as joined:
            pass
        with container(second, *join) as again:
            assert node_id(again) == node_id(joined)
    with container(user, *init) as again:
        assert node_id(again) == node_id(first)
    (tmp_path / "dfs").rename(tmp_path / "not mounted")
    assert "check that its volume is mounted" in attempt(user, entrypoint, *init).stderr
    assert not (tmp_path / "dfs").exists()


def test_programs_of_the_user_get_the_users_environment(user, tmp_path):
    with container(user, "init", "--listen", "127.0.0.1:0") as output:
        pid = json.loads(output.splitlines()[0])["pid"]
        variables = Path(f"/proc/{pid}/environ").read_text().rstrip("\0").split("\0")
    inherited = dict(variable.split("=", 1) for variable in variables)
    assert {name: value for name, value in inherited.items() if name not in ("PWD", "SHLVL", "_")} == user


@pytest.mark.needs("openssl")
def test_https_trusts_the_certificates_of_the_system_or_those_that_the_user_names(user, tmp_path):
    paths = run(user, "dfs-python", "-c", "import ssl; print(*ssl.get_default_verify_paths()[3::2])")
    assert paths.split() == ["/etc/ssl/cert.pem", "/etc/ssl/certs"]
    subject = ("-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1")
    run(user, "openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", "key", "-out", "cert", *subject)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        code = f"import http.client; http.client.HTTPSConnection('127.0.0.1', {server.server_port}).connect()"
        assert "CERTIFICATE_VERIFY_FAILED" in attempt(user, "dfs-python", "-c", code).stderr
        run(user | {"SSL_CERT_FILE": "cert"}, "dfs-python", "-c", code)
        server.shutdown()


def test_completion_man_pages_and_licences_are_included(user, tree):
    completions = ("bash-completion/completions/dfs-core", "zsh/site-functions/_dfs-core", "fish/*/dfs-core.fish")
    for shell, pattern in zip(("bash", "zsh", "fish"), completions, strict=True):
        assert next((tree / "share").glob(pattern)).read_text() == run(user, "dfs-core", "completion", shell)
    pages = {path.name.removesuffix(".1.gz"): path for path in (tree / "share/man/man1").iterdir()}
    assert set(pages) == {"dfs-core", "dfs-tui", *(f"dfs-core-{name}" for name in COMMANDS)}
    for page, command in (("dfs-tui", ["dfs-tui"]), ("dfs-core-service", ["dfs-core", "service", "install"])):
        text = gzip.decompress(pages[page].read_bytes()).decode().replace("\\-", "-")
        assert all(option in text for option in re.findall(r"--[a-z]+", run(user, *command, "--help")))
    licences = {path.name.lower().replace("_", "-") for path in (tree / "share/doc/dfs/licenses").iterdir()}
    wheels = {path.name.split("-")[0].lower().replace("_", "-") for path in tree.glob("lib/*/*/*.dist-info")}
    assert {name.replace(".", "-") for name in licences} >= {"python", "openssl", "cryptography", *wheels}
    assert "sqlite3-multiple-ciphers" in licences


def test_no_file_names_the_directory_of_the_build(tree):
    build = os.fsencode(ROOT / "build")
    assert [path for path in tree.rglob("*") if path.is_file() and build in path.read_bytes()] == []
