"""The long run's comparison of files can fail."""

import pytest
from blake3 import blake3

from tests.soak.thrash.long.ledger import REMOVED, Ledger, Record
from tests.world import world, world_of_file  # noqa: F401

_DIGEST = blake3(b"text").hexdigest()


@pytest.mark.parametrize("fault", ["missing", "changed", "not removed", "lost and stored again"])
async def test_a_wrong_file_is_noticed(world, tmp_path, fault):  # noqa: F811
    ledger = Ledger(tmp_path / "ledger")
    key = world.key("a")
    stored = await world.client.store(key, b"text")
    ledger.add(Record(key, _DIGEST, version=stored.version))
    await ledger.verify(world.client)

    match fault:
        case "missing":
            await world.client.remove(key)
        case "changed":
            await world.client.store(key, b"other")
        case "not removed":
            ledger.add(Record(key, REMOVED))
        case "lost and stored again":
            await world.client.remove(key, purge=True)
            await world.client.store(key, b"text")
    with pytest.raises(AssertionError, match="1 of 1 files are wrong"):
        await Ledger(tmp_path / "ledger").verify(world.client)
