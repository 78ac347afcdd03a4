"""`SyncClient`: every call of `Client`, without `async`."""

import asyncio
import gc
import inspect
import io
import multiprocessing
import pickle
from array import array
from pathlib import Path

import pytest

from dfs_core.client import Client, KeyNotFound, SyncClient
from dfs_core.client.api.blocking_client import run
from tests.world import World
from tools.manual import blocking_client_stub


@pytest.fixture(scope="module")
def control(tmp_path_factory):
    """The control socket of a node that runs in another thread, for tests without an event loop."""
    running = World.running(tmp_path_factory.mktemp("world"))
    world = run(running.__aenter__())
    run(world.client.store("photos/1", b"one"))
    run(world.client.store("photos/2", b"two" * 500_000))
    yield world.control
    run(running.__aexit__(None, None, None))


def test_files_are_stored_listed_and_retrieved(control, tmp_path):
    with SyncClient.connect(control) as client:
        assert client.store("drinks/a", b"tea").size == 3
        assert client.store_stream(iter([b"cof", b"fee"]), "drinks/b").size == 6
        assert [entry.key for entry in client.keys("drinks/")] == ["drinks/a", "drinks/b"]
        assert client.retrieve("drinks/b") == b"coffee"
        with client.retrieve_stream("photos/2") as file:
            assert file.entry.size == 1_500_000
            assert b"".join(file) == b"two" * 500_000
        client.retrieve_path("drinks/a", tmp_path / "a")
        assert (tmp_path / "a").read_bytes() == b"tea"
        with pytest.raises(KeyNotFound):
            client.retrieve("none")


def test_a_closed_client_and_a_wrong_key_raise_clear_errors(control):
    with SyncClient.connect(control) as client:
        for call in (client.retrieve, client.stat, client.remove, lambda key: client.store(key, b""), client.page_keys):
            with pytest.raises(TypeError, match=r"str\b.*, not .*photos"):
                call(Path("photos/1"))
        with pytest.raises(TypeError, match=r"'target' is a str|a key must be a str"):
            client.copy("photos/1", 5)
        assert client.retrieve("photos/1") == b"one"
    client.close()
    with pytest.raises(RuntimeError, match="closed"):
        client.retrieve("photos/1")


def test_store_takes_any_buffer_and_says_what_to_do_with_a_text_or_a_file(control):
    advice = r"\.encode\(\).*store_path"
    large = b"x" * 100_000  # does not fit into the request
    with SyncClient.connect(control) as client, Path(__file__).open("rb") as file:
        for data in (bytearray(b"tea"), memoryview(b"tea"), array("B", large)):
            assert client.store(
                "buffer",
                data,
            ).size == len(data)
        for data in ("text", large.decode(), file):
            with pytest.raises(TypeError, match=advice):
                client.store("refused", data)


def test_a_stream_that_ends_the_program_ends_no_other_call(control):
    def blocks():
        yield b"some"
        raise SystemExit(3)

    with SyncClient.connect(control) as client:
        with pytest.raises(SystemExit):
            client.store_stream(blocks(), "a")
        assert client.retrieve("photos/1") == b"one"


def test_an_open_file_is_read_in_blocks_and_not_in_lines(control):
    class File(io.BytesIO):
        def __next__(self) -> bytes:
            raise AssertionError("a line")

    with SyncClient.connect(control) as client:
        client.store_stream(File(b"1\n" * 5), "a")
        assert client.retrieve("a") == b"1\n" * 5


@pytest.mark.real_time
async def test_the_blocking_client_works_inside_a_running_loop(control):
    with SyncClient.connect(control) as client:
        assert client.retrieve("photos/1") == b"one"


def test_a_call_from_a_callback_is_refused(control, tmp_path):
    with SyncClient.connect(control) as client, pytest.raises(RuntimeError, match="callback"):
        client.retrieve_path("photos/2", tmp_path / "2", progress=lambda done: client.status())


def test_an_unfinished_listing_may_be_dropped_by_the_thread_of_the_loop(control):
    async def collect() -> None:
        gc.collect()

    with SyncClient.connect(control) as client:
        listing = [client.keys("")]
        next(listing[0])
        listing.append(listing)  # only the garbage collector finds such a circle
        del listing
        run(collect())


def _size(client: SyncClient) -> int:
    return len(client.retrieve("photos/1"))


def test_a_client_passed_to_another_process_gets_its_own_link(control):
    with SyncClient.connect(control) as client:
        assert _size(pickle.loads(pickle.dumps(client))) == 3
        with multiprocessing.get_context("fork").Pool(1) as pool:
            assert pool.apply(_size, (client,)) == 3
        assert _size(client) == 3


def test_every_method_of_the_client_exists_with_current_types():
    for name, method in inspect.getmembers(Client, inspect.isfunction):
        if not name.startswith("_"):
            made = getattr(SyncClient, name)
            assert inspect.signature(made) == inspect.signature(method)
            assert not asyncio.iscoroutinefunction(made)
    assert blocking_client_stub.PLACE.read_text(encoding="utf-8") == blocking_client_stub.stub(), "run `make refresh`"
