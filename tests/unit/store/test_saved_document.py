"""A saved document is plain MessagePack in a node's state."""

from contextlib import closing
from unittest.mock import patch

import msgspec
import pytest

from dfs_core.errors import StoreFull
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument


@pytest.fixture
def state(tmp_path):
    with closing(NodeState(tmp_path / "state.sqlite")) as state:
        yield state


def test_a_document_holds_only_the_encoded_value_as_older_releases_expect(state):
    SavedDocument(state, "counts", dict[str, int]).save({"a": 1})
    assert state.get("counts") == b"\x81\xa1a\x01"
    assert SavedDocument(state, "counts", dict[str, int]).load() == {"a": 1}
    with pytest.raises(msgspec.DecodeError):
        SavedDocument(state, "counts", list[str]).load()


def test_an_empty_document_counts_as_missing_unless_it_is_refused(state):
    lenient = SavedDocument(state, "numbers", list[int])
    strict = SavedDocument(state, "numbers", list[int], refuse_empty=True)
    assert lenient.load() is None
    assert strict.load() is None
    lenient.clear()
    assert lenient.load() is None
    with pytest.raises(msgspec.DecodeError):
        strict.load()


async def test_an_unchanged_value_is_not_written_again_unless_its_write_failed(state):
    document = SavedDocument(state, "numbers", list[int])
    document.assume_saved([])
    await document.save_if_changed([])
    assert state.get("numbers") is None
    with patch.object(state, "put", side_effect=StoreFull("no room")), pytest.raises(StoreFull):
        await document.save_if_changed([1])
    with patch.object(state, "put", wraps=state.put) as put:
        await document.save_if_changed([1])
        await document.save_if_changed([1])
    assert put.call_count == 1
    assert document.load() == [1]
