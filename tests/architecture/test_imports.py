"""Check which modules an import loads in a fresh interpreter.

The import contracts cannot check this, because importing any `dfs_core.x` also runs `dfs_core/__init__.py`.
"""

import subprocess
import sys

import pytest

from .source_tree import ROOT, sources

pytestmark = pytest.mark.xdist_group("source tree")

HEAVY = ("asyncio", "ssl", "socket", "sqlite3", "textual", "rich", "click", "uvloop")
NODE_PARTS = ("dfs_core.server", "dfs_core.replication", "dfs_core.store", "dfs_core.catalog", "sqlite3")
LIST_MODULES = """
import importlib, sys
for name in sys.argv[1].split(","):
    importlib.import_module(name)
print("\\n".join(sys.modules))
"""


def loaded_by(*modules: str) -> set[str]:
    """Import `modules` in a fresh interpreter, and return the names in its `sys.modules`."""
    done = subprocess.run(
        [sys.executable, "-c", LIST_MODULES, ",".join(modules)], cwd=ROOT, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split())


def below(package: str) -> list[str]:
    return [source.module for source in sources() if (source.module + ".").startswith(package + ".")]


def within(loaded: set[str], packages: tuple[str, ...]) -> set[str]:
    return {name for name in loaded for package in packages if name == package or name.startswith(package + ".")}


def test_importing_dfs_core_loads_nothing_else():
    loaded = loaded_by("dfs_core")
    assert within(loaded, ("dfs_core",)) == {"dfs_core"}
    assert not within(loaded, HEAVY)


def test_the_pure_core_loads_no_event_loop_sockets_or_ui():
    pure = (*below("dfs_core.model"), *below("dfs_core.encoding"), *below("dfs_core.transport.link_state_machine"))
    assert not within(loaded_by("dfs_core.errors", "dfs_core.limits", *pure), HEAVY)


def test_crypto_loads_no_event_loop_tls_or_ui():
    theirs = {"socket"}  # the cryptography library imports it; the contracts check that dfs does not
    assert not within(loaded_by(*below("dfs_core.crypto")), tuple(set(HEAVY) - theirs))


def test_a_client_loads_no_node():
    assert loaded_by("dfs_core.client") & set(below("dfs_core")) == {"dfs_core", "dfs_core.client"}
    assert not within(loaded_by("dfs_core.sync.store", "dfs_core.sync.retrieve"), NODE_PARTS)


def test_a_local_cluster_loads_no_node():
    folders = {"dfs_core.store"}  # for reading the marker of a data directory
    assert not within(loaded_by("dfs_core.local"), tuple(set(NODE_PARTS) - folders))


def test_the_command_line_loads_node_code_only_on_demand():
    assert not within(loaded_by("dfs_core.__main__", "dfs_core.cli.main"), (*NODE_PARTS, "textual"))


def test_a_node_on_loopback_loads_no_multicast():
    assert not within(loaded_by("dfs_core.server.node", "dfs_core.server.creation.cluster_join"), ("zeroconf",))


def test_asking_for_the_version_loads_no_command_line():
    program = "import sys; sys.argv = ['dfs-core', '--version']\nimport dfs_core.__main__ as m; m.main(); " + (
        "print(*sys.modules, sep='\\n')"
    )
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True)
    first, *loaded = done.stdout.splitlines()
    assert first.startswith("dfs-core ")
    assert not within(set(loaded), (*HEAVY, "msgspec", "blake3", "cryptography", "dfs_core.cli"))


def test_dashboard_state_and_render_modules_do_not_load_textual():
    plain = [module for module in below("dfs_tui") if module.endswith((".state", ".render"))]
    assert len(plain) > 10
    assert not within(loaded_by(*plain), ("asyncio", "ssl", "textual"))
