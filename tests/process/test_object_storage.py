"""The object storage backend satisfies the chunk store contract on a real SeaweedFS, and serves a vault."""

import subprocess
from collections.abc import Iterator
from urllib.request import urlopen
from uuid import uuid4

import pytest

from dfs_core.testing.store_contract import ChunkStoreContract
from tests.support.emergencies import invitation_in
from tests.support.manual import blocks_under
from tests.support.objects import opened
from tests.support.programs import found, place_of
from tests.support.seaweed import KEY, SECRET, Seaweed
from tests.support.waiting import eventually_sync

pytestmark = pytest.mark.xdist_group("object storage")

weed = place_of("weed")


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Seaweed]:
    service = Seaweed(found("weed"), tmp_path_factory.mktemp("seaweed") / "service")
    try:
        service.start()
        yield service
    finally:
        service.stop()


class TestSeaweed(ChunkStoreContract):
    @pytest.fixture
    async def store(self, weed, seaweed, monkeypatch, tmp_path):
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
        made = await opened(f"s3://vaults/{uuid4().hex}?endpoint={seaweed.url}", tmp_path)
        yield made
        await made.close()


def test_the_commands_for_a_vault_in_a_bucket_work(weed, seaweed, site):
    ((export, join, node),) = blocks_under("vaults.md", "A vault in a bucket")
    export = export.replace("…", KEY, 1).replace("…", SECRET, 1)
    desk, vault = site.machine("desk"), site.machine("vault")
    desk.run("dfs-core init > /dev/null")
    desk.start()
    join = join.replace("dfs1-…", invitation_in(desk.run("dfs-core invite --role vault")))
    vault.run(f"{export}; " + join.replace("BUCKET", "vaults").replace("https://s3.example.com", seaweed.url))
    with subprocess.Popen(["sh", "-c", f"{export}; exec {node}"], env=vault.environment) as running:
        try:
            desk.store("photo.jpg")
            eventually_sync(lambda: vault.status().get("chunks"))
        finally:
            running.terminate()
    with urlopen(f"{seaweed.filer_url}/buckets/vaults/vault1/") as listing:
        assert listing.status == 200
