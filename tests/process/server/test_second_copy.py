"""A second storing node that is too small for the second copy is refused, and leaves nothing on its machine."""

import json
import os

from tests.released.old_programs import local_cluster
from tests.support.cli import Cli


def test_join_and_local_add_are_refused_without_a_trace_and_a_larger_node_gets_the_second_copy(tmp_path):
    nas, vault = Cli(tmp_path), tmp_path / "vault"
    with local_cluster(nas, 1) as cluster:
        nas.ok("settings", "copies", "1", "--yes")
        invitation = json.loads(nas.ok("invite", "--role", "vault", "--json"))["line"]
        joining = ("join", invitation, "--data-dir", vault, "--listen", "127.0.0.1:0")
        nas.ok("put", "-", "--key", "film", given=os.urandom(2 << 20))
        for refused in (nas.run(*joining, "--capacity", "9M"), nas.run("local", "add", "--capacity", "9M")):
            assert refused.returncode and b"must hold a second copy" in refused.stderr, refused.stderr
        assert not vault.exists() and not (cluster.root / "n2").exists()
        nas.ok(*joining)
        assert json.loads(nas.ok("layout", "--json"))["copies"] == 2
