"""The object storage backend satisfies the chunk store contract on a real SeaweedFS."""

import os
from collections.abc import Iterator
from uuid import uuid4

import pytest

from dfs_core.testing.store_contract import ChunkStoreContract
from tests.support.objects import opened
from tests.support.programs import found, place_of
from tests.support.seaweed import KEY, SECRET, Seaweed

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
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
        made = await opened(f"s3://vaults/{uuid4().hex}?endpoint={seaweed.url}", tmp_path)
        yield made
        await made.close()
