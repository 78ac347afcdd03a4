"""The fsspec file system `dfs://` on real nodes: fsspec's own test suite, and cases that it does not cover."""

import gc
import gzip
import io
import pickle
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

import fsspec
import pytest
from fsspec.implementations.local import LocalFileSystem, make_path_posix
from fsspec.implementations.memory import MemoryFileSystem
from fsspec.tests import abstract

from dfs_core.client import NodeNotRunning, SyncClient, VersionChanged
from dfs_core.filesystem import DfsFileSystem
from dfs_core.local import LocalCluster

NODES = 1  # a file system sees no difference


def append(fs: DfsFileSystem, path: str, number: int) -> None:
    with fs.open(path, "ab") as file:
        file.write(b"%d\n" % number)


def open_url(fs: DfsFileSystem, path: str, mode: str = "wb", **options: Any) -> fsspec.core.OpenFile:
    return fsspec.open(f"dfs://{path}", mode, control=fs.storage_options["control"], **options)


WAYS = {  # ways to write a file, with blocks of 4 bytes where possible
    "bytes": lambda fs, path: fs.open(path, "wb", block_size=4),
    "text": lambda fs, path: fs.open(path, "w", block_size=4),
    "appended": lambda fs, path: fs.open(path, "ab", block_size=4),
    "compressed": lambda fs, path: fs.open(path, "wb", compression="gzip", block_size=4),
    "compressed text": lambda fs, path: fs.open(path, "wt", compression="xz"),
    "by address": open_url,
    "compressed text by address": partial(open_url, mode="w", compression="gzip"),
    "closing": lambda fs, path: closing(fs.open(path, "wb", block_size=4)),
}


CALLS: list[Callable[[Any, str], Any]] = [  # calls on a directory with the files a, d/b and d/e/c
    lambda fs, at: fs.cat([f"{at}/a", f"{at}/none"], on_error="omit"),
    lambda fs, at: fs.cat([f"{at}/a", f"{at}/none"]),
    lambda fs, at: [fs.cat_file(f"{at}/a", *span) for span in ((1, 3), (-2,), (0, -2), (3, 100), (100, 200))],
    lambda fs, at: fs.cat_ranges([f"{at}/a", f"{at}/d/b"], 0, 2),
    lambda fs, at: [fs.du(at, total=False, withdirs=True), fs.du(at), fs.du(at, maxdepth=1), fs.du(f"{at}/a")],
    lambda fs, at: fs.expand_path(at, recursive=True),
    lambda fs, at: fs.expand_path(f"{at}/none"),
    lambda fs, at: [fs.find(f"{at}{path}") for path in ("", "/", "/a", "/none")],
    lambda fs, at: [fs.find(at, maxdepth=1, withdirs=True), fs.find(at, withdirs=True)],
    lambda fs, at: fs.find(at, maxdepth=0),
    lambda fs, at: [fs.glob(f"{at}/{name}") for name in ("*", "**", "**/b*", "?", "[ad]", "*/", "z*", "a")],
    lambda fs, at: [fs.head(f"{at}/a", 2), fs.tail(f"{at}/a", 2), fs.read_block(f"{at}/a", 1, 2)],
    lambda fs, at: [sorted(fs.get_mapper(at)), fs.get_mapper(at).getitems(["a", "none"], on_error="omit")],
    lambda fs, at: fs.get_mapper(at)["none"],
    lambda fs, at: fs.get_mapper(at).pop("a") and fs.find(at),
    lambda fs, at: fs.ls(f"{at}/a", detail=False) + fs.ls(f"{at}/", detail=False),
    lambda fs, at: fs.ls(f"{at}/a/x"),
    lambda fs, at: [fs.mv(f"{at}/a", f"{at}/d/"), fs.mv(f"{at}/d", f"{at}/new", recursive=True), fs.find(at)],
    lambda fs, at: fs.mv(f"{at}/none", f"{at}/z"),
    lambda fs, at: [fs.touch(f"{at}/a"), fs.touch(f"{at}/new"), fs.sizes([f"{at}/a", f"{at}/new"])],
    lambda fs, at: fs.touch(f"{at}/a", truncate=False),
    lambda fs, at: [(path, sorted(folders), sorted(files)) for path, folders, files in fs.walk(at, topdown=False)],
    lambda fs, at: list(fs.walk(f"{at}/none", on_error="raise")),
    lambda fs, at: [fs.rm([f"{at}/a", f"{at}/d/b"]), fs.find(at)],
    lambda fs, at: fs.modified(f"{at}/a").tzinfo is not None,
]


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, cluster: LocalCluster) -> DfsFileSystem:
        return fsspec.filesystem("dfs", control=str(cluster.node("n1").control))

    @pytest.fixture
    def fs_path(self) -> str:
        return f"tests/{uuid4().hex}"

    @pytest.fixture
    def fs_join(self):
        return lambda *parts: "/".join(parts)

    @pytest.fixture
    def local_fs(self) -> LocalFileSystem:
        return LocalFileSystem(auto_mkdir=True)

    @pytest.fixture
    def local_path(self, tmp_path: Path) -> Iterator[str]:
        yield make_path_posix(str(tmp_path))


class TestCopy(abstract.AbstractCopyTests, Fixtures):
    test_copy_glob_edge_cases = None  # fsspec expands patterns itself; the other tests cover the calls it makes


class TestGet(abstract.AbstractGetTests, Fixtures):
    test_get_glob_edge_cases = None


class TestPut(abstract.AbstractPutTests, Fixtures):
    test_put_glob_edge_cases = None


class TestOpen(abstract.AbstractOpenTests, Fixtures):
    pass


class TestPipe(abstract.AbstractPipeTests, Fixtures):
    pass


class TestMore(Fixtures):
    def test_get_uncovers_no_local_file(self, fs, fs_path, tmp_path):
        (tmp_path / "diary").touch()
        (tmp_path / ".dfsignore").write_text("diary")
        fs.pipe(f"{fs_path}/.dfsignore", b"*.tmp")
        with pytest.warns(UserWarning, match="stay on this machine"):
            fs.get(f"{fs_path}/", str(tmp_path), recursive=True)
        assert sorted(path.read_text().split()[-1] for path in tmp_path.glob(".dfsignore*")) == ["*.tmp", "diary"]

    def test_put_leaves_a_stored_symlink_one(self, fs, fs_path, cluster, tmp_path):
        (tmp_path / "diary").write_text("secret")
        (link := tmp_path / "link").symlink_to("diary")
        with SyncClient.connect(cluster.node("n1").control) as client:
            client.store(f"{fs_path}/link", b"diary", mode=link.lstat().st_mode)
        for name, content in (("link", b"diary"), ("other", b"secret")):
            fs.put(str(link), f"{fs_path}/{name}")
            assert fs.cat(f"{fs_path}/{name}") == content

    def test_it_behaves_like_the_memory_file_system_of_fsspec(self, fs, fs_path):
        def answer(files: Any, at: str, ask: Callable[[Any, str], Any]) -> str:
            files.pipe({f"{at}/a": b"12345", f"{at}/d/b": b"678", f"{at}/d/e/c": b""})
            try:
                return repr(ask(files, at)).replace(at, "")
            except (OSError, LookupError, ValueError, NotImplementedError) as error:
                return type(error).__name__

        memory = MemoryFileSystem()
        for number, ask in enumerate(CALLS):
            assert answer(fs, f"{fs_path}/{number}", ask) == answer(memory, f"/{fs_path}/{number}", ask)
        with pytest.raises(FileNotFoundError):  # the memory file system of older releases ignores this
            fs.rm(f"{fs_path}/none")
        memory.rm(f"/{fs_path}", recursive=True)

    def test_a_large_file_is_written_and_read_in_blocks(self, fs, fs_path):
        data = bytes(range(256)) * 50_000
        with fs.open(f"{fs_path}/a", "wb", block_size=2**20) as file:
            for start in range(0, len(data), 700_001):
                file.write(data[start : start + 700_001])
        with fs.open(f"{fs_path}/a", "ab") as file:
            file.write(b"end")
        with fs.open(f"{fs_path}/a") as file:
            file.seek(-10, 2)
            assert file.read() == data[-7:] + b"end"
            file.seek(1_000_000)
            assert file.read(5) == data[1_000_000:1_000_005]
        assert fs.size(f"{fs_path}/a") == len(data) + 3

    def test_concurrent_appends_lose_nothing(self, fs, fs_path):
        with fs.open(f"{fs_path}/log", "ab") as first, fs.open(f"{fs_path}/log", "ab", block_size=10) as second:
            second.write(b"a long second line\n")  # sent immediately, so it cannot be retried
            first.write(b"first line\n")
            first.close()
            with pytest.raises(VersionChanged):
                second.close()
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(partial(append, fs, f"{fs_path}/log"), range(12)))
        assert sorted(fs.cat(f"{fs_path}/log").split()) == sorted([b"first", b"line", *(b"%d" % n for n in range(12))])

    def test_exclusive_creation_does_not_replace_a_file(self, fs, fs_path):
        fs.pipe_file(f"{fs_path}/a", b"1", mode="create")
        with pytest.raises(FileExistsError):
            fs.pipe_file(f"{fs_path}/a", b"2", mode="create")
        with pytest.raises(FileExistsError), fs.open(f"{fs_path}/a", "xb") as file:
            file.write(b"2")
        assert fs.cat(f"{fs_path}/a") == b"1"

    def test_an_exception_leaves_the_old_version(self, fs, fs_path):
        paths = {f"{fs_path}/{way}/{written}": (way, written) for way in WAYS for written in (0, 4, 9)}
        fs.pipe(dict.fromkeys(paths, b"old"))
        for path, (way, written) in paths.items():
            with pytest.raises(ZeroDivisionError), WAYS[way](fs, path) as file:
                text = "x" * written
                file.write(text if isinstance(file, io.TextIOBase) else text.encode())
                raise ZeroDivisionError
            del file
        gc.collect()  # fsspec closes a forgotten file
        assert fs.cat([*paths]) == dict.fromkeys(paths, b"old")
        assert {path for path in paths if len([*fs.client.history(path)]) != 1} == set()

    def test_a_file_that_is_closed_after_an_exception_is_kept(self, fs, fs_path):
        file = fs.open(f"{fs_path}/a", "w")
        try:
            file.write("all that came")
            raise EOFError
        except EOFError:
            file.close()
            with fs.open(f"{fs_path}/report", "w", compression="gzip") as report:
                report.write("it ended")
        assert fs.cat(f"{fs_path}/a") == b"all that came"
        assert gzip.decompress(fs.cat(f"{fs_path}/report")) == b"it ended"

    def test_a_transaction_stores_all_of_a_file_or_nothing(self, fs, fs_path):
        old = {f"{fs_path}/{name}": b"old" for name in ("empty", "blocks", "open", "piped", "failed")}
        fs.pipe(old)

        def write() -> None:
            fs.open(f"{fs_path}/empty", "wb").close()
            with fs.open(f"{fs_path}/blocks", "wb", block_size=4) as file:
                file.write(b"12345678")  # nothing is left for the last block
            fs.open(f"{fs_path}/open", "wb").write(b"never closed")
            fs.pipe(f"{fs_path}/piped", b"new")
            with suppress(EOFError), fs.open(f"{fs_path}/failed", "wb") as file:
                file.write(b"half")
                raise EOFError

        with pytest.raises(ZeroDivisionError), fs.transaction:
            write()
            raise ZeroDivisionError
        assert fs.cat([*old]) == old
        with fs.transaction:
            write()
            assert fs.cat([*old]) == old
        assert fs.cat([*old]) == dict(zip(old, (b"", b"12345678", b"never closed", b"new", b"old"), strict=True))

    def test_an_unknown_storage_option_is_rejected(self):
        with pytest.raises(TypeError, match=r"'datadir'.*data_dir"):
            fsspec.open("dfs://a", datadir="/srv/node")

    def test_folders_are_made_listed_and_removed(self, fs, fs_path):
        fs.makedirs(f"{fs_path}/empty")
        fs.pipe(f"{fs_path}/full/a", b"1")
        assert fs.ls(fs_path, detail=False) == [f"{fs_path}/empty", f"{fs_path}/full"]
        assert fs.ls(f"{fs_path}/empty") == []
        with pytest.raises(FileExistsError):
            fs.mkdir(f"{fs_path}/empty")
        with pytest.raises(OSError, match="not empty"):
            fs.rmdir(f"{fs_path}/full")
        with pytest.raises(IsADirectoryError):
            fs.open(f"{fs_path}/full")
        fs.rmdir(f"{fs_path}/empty")
        fs.rm(f"{fs_path}/full", recursive=True)
        assert not fs.exists(fs_path)
        for missing in (fs.ls, fs.info, fs.cat, fs.rm_file):
            with pytest.raises(FileNotFoundError):
                missing(f"{fs_path}/none")

    def test_a_slash_at_the_beginning_changes_nothing(self, fs, fs_path):
        fs.pipe(f"/{fs_path}/a", b"1")
        assert fs.exists(f"/{fs_path}/a")
        assert fs.cat(f"dfs:///{fs_path}/a") == b"1"
        assert fs.find(f"/{fs_path}") == [f"{fs_path}/a"]

    def test_existence_checks_raise_if_no_node_is_running(self, tmp_path):
        fs = fsspec.filesystem("dfs", control=str(tmp_path / "control.sock"))
        for question in (fs.exists, fs.isfile, fs.isdir):
            with pytest.raises(NodeNotRunning):
                question("a")

    def test_it_can_be_opened_by_url_and_pickled(self, fs, fs_path):
        fs.pipe(f"{fs_path}/a", b"1")
        assert pickle.loads(pickle.dumps(fs)).cat(f"{fs_path}/a") == b"1"
        with fsspec.open(f"dfs://{fs_path}/a", control=fs.storage_options["control"]) as file:
            assert file.read() == b"1"
