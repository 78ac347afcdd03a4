"""The object storage backend satisfies the chunk store contract on a real SeaweedFS, and serves a vault."""

import subprocess
import time
from collections.abc import Iterator
from urllib.request import urlopen
from uuid import uuid4

import pytest

from dfs_core.testing.store_contract import ChunkStoreContract
from tests.support import other_stores
from tests.support.emergencies import FILM, invitation_in
from tests.support.manual import blocks_under
from tests.support.objects import opened
from tests.support.programs import found, place_of
from tests.support.seaweed import KEY, SECRET, Seaweed
from tests.support.waiting import eventually_sync

pytestmark = pytest.mark.xdist_group("object storage")

weed = place_of("weed")
minio = place_of("minio")
rclone = place_of("rclone")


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


def test_the_files_come_back_from_a_bucket_with_versioning_that_was_emptied(minio, rclone, site, tmp_path):
    (copy,), (files,), (put_back,) = blocks_under("vaults.md", "If the bucket was emptied")
    desk, vault = site.machine("desk"), site.machine("vault")
    desk.run("dfs-core init > /dev/null")
    desk.start()
    site.export_sheet(desk)
    spare = site.machine("spare")
    with other_stores.minio(minio, tmp_path / "minio", MINIO_BROWSER="off") as store:
        keys = {"AWS_ACCESS_KEY_ID": store.key, "AWS_SECRET_ACCESS_KEY": store.secret}
        remote = {"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": store.url}
        remote |= {name.removeprefix("AWS_"): value for name, value in keys.items()}
        spare.environment |= {f"RCLONE_CONFIG_PROVIDER_{name}": value for name, value in remote.items()}
        for machine in (vault, spare):
            machine.environment |= keys | {"AWS_EC2_METADATA_DISABLED": "true"}
        spare.run("rclone mkdir provider:vaults && rclone backend versioning provider:vaults Enabled")
        url = f"'s3://vaults/vault1?endpoint={store.url}'"
        invitation = invitation_in(desk.run("dfs-core invite --role vault"))
        vault.run(f"dfs-core join {invitation} --chunks {url} --capacity 1G")
        vault.start()
        desk.store(FILM)
        desk.run("dfs-core recovery snapshot")
        drill = f"dfs-core recovery drill sheet.txt --from {url}"
        spare.await_output(drill, "OK: 1 vault and this sheet can restore 1 file")
        drill_of_vault = f"dfs-core recovery drill sheet.txt --from {vault.address}"
        spare.await_output(drill_of_vault, "OK: .* restore 1 file")  # a new vault may not know the sheet yet
        vault.crash()
        desk.crash()
        time.sleep(1)  # the times have whole seconds
        before = spare.run("date '+%Y-%m-%d %H:%M:%S'").strip()
        time.sleep(1)
        spare.run("rclone delete provider:vaults")
        assert "If the bucket was emptied" in spare.attempt(drill)[1]

        spare.run(f"{copy} && {files}".replace("BUCKET", "vaults"), BEFORE=before)
        assert spare.has(f"back/{FILM}", FILM)
        spare.run(put_back.replace("BUCKET", "vaults"))
        vault.start()
        spare.await_output(drill_of_vault, "OK: .* restore 1 file")
