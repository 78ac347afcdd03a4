"""Access keys, operators and shared URLs while the last release's programs still run, and after their upgrade."""

import json
import urllib.request
from functools import partial
from urllib.error import HTTPError

import pytest

from tests.process.gateway.conftest import start_endpoint, stop_endpoint
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .old_programs import cli_of, local_cluster, upgrade_at_once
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
        new.ok("access", "list", "--links", *as_laptop)

        new.ok("put", "-", "--key", "scans/a", given=b"shared")
        gateway, address = start_endpoint(old)
        try:
            sharing = [partial(cli.run, "share", "scans/a", "--s3") for cli in (old, new)]
            urls = [
                eventually_sync(each, lambda ended: not ended.returncode).stdout.decode().strip() for each in sharing
            ]
            assert [*map(download, urls)] == [b"shared"] * 2
        finally:
            stop_endpoint(gateway)

        upgrade_at_once(cluster)
        assert created(old, "of-old", "--bucket", "home/one") == ("objects", "home", "one/")
        new.ok("join", open_invitation, "--data-dir", tmp_path / "desk", "--name", "desk")
        assert new.ok("cat", "scans/a", "--operator-dir", tmp_path / "desk") == b"shared"
        gateway, _ = start_endpoint(new, "--listen", address.removeprefix("http://"))
        try:
            assert [*map(download, urls)] == [b"shared"] * 2
            new.ok("put", "-", "--key", "scans/a", given=b"private")
            for url in urls:
                with pytest.raises(HTTPError, match="404") as refused:
                    download(url)
                refused.value.close()
        finally:
            stop_endpoint(gateway)
