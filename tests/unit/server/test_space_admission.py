"""A node whose log has only the space for deletions left refuses additions, and still deletes."""

import os
import re

import pytest

from dfs_core.errors import NotEnoughCopies
from dfs_core.server.log_space import LogSpace
from tests.support.virtual_time import advance_until
from tests.unit.gateway.conftest import answer
from tests.world import CHUNK

__all__ = ("answer",)


@pytest.fixture
def store(own_world):
    """The client of the gateway behind `answer`."""
    return own_world.client


async def use_up_the_log_room(client, monkeypatch):
    monkeypatch.setattr(LogSpace, "adjust", lambda *_: 0)
    await advance_until(client.status, lambda status: "no files can be added" in str(status.alarms))


async def test_a_restore_is_refused(client, monkeypatch):
    for key in ("letter", "other"):
        await client.store(key, b"x")
    await client.remove("letter")
    await use_up_the_log_room(client, monkeypatch)
    with pytest.raises(NotEnoughCopies, match="reserved for deleting"):
        await client.restore("letter")
    await client.remove("other")
    assert not (await client.status()).keys


async def test_an_s3_part_is_refused_and_its_upload_can_be_aborted(client, answer, monkeypatch):
    await client.create_access("owner", key_id="owner", secret="secret")
    created = await answer("PUT", "/box")
    assert created.status == 200, created.body
    (upload,) = re.findall("<UploadId>(.*)</UploadId>", (await answer("POST", "/box/k?uploads")).body.decode())
    target = f"/box/k?partNumber=1&uploadId={upload}"
    assert (await answer("PUT", target, b"x")).status == 200
    await use_up_the_log_room(client, monkeypatch)
    for content in (b"inline", os.urandom(CHUNK)):
        refused = await answer("PUT", target, content)
        assert refused.status == 507 and b"reserved for deleting" in refused.body
    assert (await answer("DELETE", f"/box/k?uploadId={upload}")).status == 204
