"""A cluster of the last release is upgraded one node at a time, while programs of that release keep writing.

Each program uses a node of its own, and is started only once. So each sees its node restart as a newer release.
"""

import asyncio
import json
import operator
import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager, suppress
from itertools import count

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from dfs_core import __version__
from dfs_core.client import SyncClient
from dfs_core.local import LocalCluster
from tests.process.gateway.conftest import Endpoint, create_access, start_endpoint, stop_endpoint
from tests.support.cli import Cli, draw_base_port
from tests.support.waiting import eventually_sync
from tests.unit.reader.stored_cluster import files_in

from .archives import node_running
from .catalogs import common_catalog_state
from .old_programs import cli_of, local_cluster
from .program import LAST_RELEASE, ROOT, environment_of
from .upgrade_workload import PAUSE_S, SIZES, content

# n1 goes back while n3 is still old, because a cluster whose nodes are all upgraded may raise its feature level.
STEPS = (
    ("vault", LAST_RELEASE),  # its first start
    ("n1", __version__),
    ("vault", __version__),
    ("n2", __version__),
    ("n1", LAST_RELEASE),
    ("n3", __version__),
    ("n1", __version__),
)


@contextmanager
def repeating(write):
    """Call `write` with increasing numbers in a thread, for the duration of the block."""
    is_over = threading.Event()

    def repeat():
        for number in count(1):
            write(number)
            if is_over.wait(PAUSE_S):
                return

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


@contextmanager
def python_client(old, data_dir):
    """Run `upgrade_workload.py`, and yield a function that returns the keys that it was told are stored."""
    command = [sys.executable, "-m", "tests.released.upgrade_workload", LAST_RELEASE, data_dir]
    environment = old.environment | {"PYTHONPATH": f"{old.environment['PYTHONPATH']}:{ROOT}"}
    printed = old.home / "acknowledged"
    with (
        printed.open("wb") as stdout,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=stdout, env=environment) as process,
    ):
        yield lambda: printed.read_text().splitlines()
    assert process.returncode == 0


@contextmanager
def s3_client(old, data_dir):
    """Run a gateway and write through it. Yield a function that returns the acknowledged keys."""
    access = create_access(old, "tests", "--all-buckets", "--data-dir", data_dir)
    gateway, url = start_endpoint(old, "--data-dir", data_dir)
    acknowledged = []

    def put(number):
        with suppress(ClientError, BotoCoreError):  # while its node restarts
            s3.put_object(Bucket="bucket", Key=str(number), Body=content(f"bucket/{number}"))
            acknowledged.append(f"bucket/{number}")

    try:
        s3 = Endpoint(url, *access).client()
        s3.create_bucket(Bucket="bucket")
        with repeating(put):
            yield acknowledged.copy
        assert gateway.poll() is None
    finally:
        stderr = stop_endpoint(gateway)
    assert "Traceback" not in stderr, stderr


class SyncedDirectory:
    """A directory that a watching two-way sync keeps equal to the folder `synced`. `files` is what both should have."""

    def __init__(self, path):
        self.path, self.files = path, {}
        (path / "up").mkdir(parents=True)
        self.save(0)

    def save(self, number):
        name, draft = f"up/{number}", self.path.with_name("draft")
        draft.write_bytes(content(name))
        draft.rename(self.path / name)
        self.files[name] = content(name)

    def exchange_with(self, node):
        """Store a file through `node`. Wait until the sync has downloaded it, and uploaded all files saved so far."""
        name = f"down/{len(self.files)}"
        self.files[name] = content(name)
        keys = {f"synced/{each}" for each in self.files.copy()}
        with SyncClient.connect(node.control) as client:
            eventually_sync(lambda: not client.page_keys().stale)
            client.store(f"synced/{name}", content(name))
            eventually_sync(lambda: keys - {entry.key for entry in client.keys("synced/")}, operator.not_)
        eventually_sync((self.path / name).exists)

    @contextmanager
    def watched(self, old, data_dir):
        with old.start(
            "sync", self.path, "synced", "--both", "--delete", "--watch", "-q", "--data-dir", data_dir
        ) as sync:
            try:
                yield
                assert sync.poll() is None
            finally:
                sync.terminate()
                _, stderr = sync.communicate()
                print(stderr.decode())
        assert b"Traceback" not in stderr


class Nodes:
    """Three full nodes and a vault, each of which can be restarted as either release."""

    def __init__(self, old, stack):
        self.cluster = stack.enter_context(local_cluster(old, 3))
        self.releases = dict.fromkeys(("n1", "n2", "n3", "vault"), LAST_RELEASE)
        self._home, self._vault = old.home, stack.enter_context(ExitStack())
        self._vault_address = f"127.0.0.1:{draw_base_port()}"
        line = json.loads(old.ok("invite", "--role", "vault", "--json"))["line"]
        place = ("--data-dir", self._home / "vault", "--listen", self._vault_address, "--capacity", "1G")
        old.ok("join", line, "--name", "vault", *place)

    def restart(self, name, release):
        """Restart a node as `release`, and wait until every full node has a link to all others and knows that."""
        environment = environment_of(release) if release == LAST_RELEASE else {}
        if name == "vault":
            self._vault.close()
            cli = Cli(self._home, environment)
            self._vault.enter_context(node_running(cli, self._home / "vault", listen=self._vault_address))
        else:
            asyncio.run(LocalCluster(self.cluster.root, environment=environment).restart(name))
        self.releases[name] = release
        for node in self.cluster.nodes():
            with SyncClient.connect(node.control) as client:
                eventually_sync(client.peers, self._are_up)

    def _are_up(self, peers):
        return {each.name: each.version for each in peers if each.liveness in ("up", "self")} == self.releases


def wait_for_more(acknowledged):
    before = len(acknowledged())
    eventually_sync(lambda: len(acknowledged()) > before + len(SIZES))


@pytest.mark.needs("history")
@pytest.mark.timeout(900)  # on a busy machine the steps last longer, so there are also more files to read back
def test_a_rolling_upgrade_under_load_loses_nothing(tmp_path):
    old, directory = cli_of(LAST_RELEASE, tmp_path), SyncedDirectory(tmp_path / "synced")
    with ExitStack() as stack:
        nodes = Nodes(old, stack)
        n1, n2, n3 = nodes.cluster.nodes()
        with (
            python_client(old, n1.data_dir) as by_client,
            s3_client(old, n2.data_dir) as by_s3,
            directory.watched(old, n3.data_dir),
        ):
            with repeating(directory.save):
                for name, release in STEPS:
                    nodes.restart(name, release)
                    wait_for_more(by_client)
                    wait_for_more(by_s3)
                    directory.exchange_with(n1)
            directory.exchange_with(n2)

        assert files_in(directory.path) == directory.files
        expected = {key: content(key) for key in (*by_client(), *by_s3())}
        expected |= {f"synced/{name}": each for name, each in directory.files.items()}
        for node in (n1, n2, n3):
            with SyncClient.connect(node.control) as client:
                assert [key for key, each in expected.items() if client.retrieve(key) != each] == []
                eventually_sync(client.health, lambda health: health.state == "HEALTHY")
        common_catalog_state(nodes.cluster)
