"""Run the chunk store contract on a file:// location. `tests/process/store/test_object_storage.py` runs it on S3."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from dfs_core.store.base import ChunkStore
from dfs_core.testing.store_contract import ChunkStoreContract
from tests.support.objects import opened


class TestMountedFolder(ChunkStoreContract):
    @pytest.fixture
    async def store(self, tmp_path: Path) -> AsyncIterator[ChunkStore]:
        (tmp_path / "mounted").mkdir()
        made = await opened(f"file://{tmp_path}/mounted", tmp_path)
        yield made
        await made.close()
