"""Access keys, operators and shared URLs while the last release's programs still run, and after their upgrade."""

import json
import urllib.request
from urllib.error import HTTPError

import pytest

from dfs_core.model.members.member import encode_permission
from tests.process.gateway.conftest import start_endpoint, stop_endpoint
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .old_programs import cli_of, local_cluster, run_script, upgrade_at_once
from .program import LAST_RELEASE

pytestmark = pytest.mark.needs("history")


def download(url):
    with urllib.request.urlopen(url) as response:
        return response.read()


def test_rights_beside_the_last_release_and_after_its_upgrade(tmp_path):
    old, new = cli_of(LAST_RELEASE, tmp_path), Cli(tmp_path)
    as_laptop = ("--operator-dir", tmp_path / "laptop")

    def invite(cli):
        return json.loads(cli.ok("invite", "--role", "operator", "--json"))["line"]

    def created(cli, *words):
        key = json.loads(cli.ok("access", "create", *words, "--json"))
        return key["can"], key["bucket"], key["prefix"]

    with local_cluster(old, 1) as cluster:
        open_invitation = invite(old)
        new.ok("join", invite(new), "--data-dir", tmp_path / "laptop", "--name", "laptop")
        assert created(new, "of-new", "--bucket", "home/one") == ("objects", "home", "one/")
        assert f"older dfs ({LAST_RELEASE})".encode() in new.run("access", "list", "--links", *as_laptop).stderr

        new.ok("put", "-", "--key", "scans/a", given=b"shared")
        assert b" n1" in new.ok("history", "scans/a") and b" by n1" in new.ok("stat", "scans/a")
        gateway, address = start_endpoint(old)
        try:
            shared = eventually_sync(lambda: new.run("share", "scans/a", "--s3"), lambda ended: not ended.returncode)
            url = shared.stdout.decode().strip()
            assert download(url) == b"shared" and b"upgrade dfs on n1" in shared.stderr
            old_url = old.ok("share", "scans/a").decode().strip()
        finally:
            stop_endpoint(gateway)

        upgrade_at_once(cluster)
        assert created(old, "of-old", "--bucket", "home/one") == ("", "home", "one")
        new.ok("join", open_invitation, "--data-dir", tmp_path / "desk", "--name", "desk")
        new.ok("rm", "--purge", "--yes", "scans/a", "--operator-dir", tmp_path / "desk")
        new.ok("access", "list", "--links", *as_laptop)
        new.ok("put", "-", "--key", "scans/a", given=b"private")
        gateway, _ = start_endpoint(new, "--listen", address.removeprefix("http://"))
        try:
            assert download(old_url) == b"private"
            with pytest.raises(HTTPError, match="404") as refused:
                download(url)
            refused.value.close()
        finally:
            stop_endpoint(gateway)


def test_the_last_release_rejects_a_member_list_with_a_limited_operator():
    """A vault has no catalog that would keep it from starting after a downgrade, and would serve that operator."""
    script = (
        "import sys; from dfs_core.encoding.peer_messages import MemberRecord\n"
        "from dfs_core.errors import InvalidInput; from dfs_core.replication.log.member_list import member_of\n"
        "try: print(member_of(MemberRecord(bytes(32), b'', 'operator', '', 0, 'joined', [], can=sys.argv[1])).can)\n"
        "except InvalidInput: print('rejected')"
    )
    records = [encode_permission("store", is_limited=is_limited) for is_limited in (False, True)]
    assert [run_script(LAST_RELEASE, script, can).strip() for can in records] == ["store", "rejected"]
