"""The drive of a real cluster with real WebDAV clients, and with uploads, drives and nodes that end too early."""

import asyncio
import json
import os
import re
import signal
import subprocess
import time
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from unittest.mock import Mock, patch

import aiohttp
import pytest

from dfs_core.client import KeyNotFound, SyncClient
from dfs_core.gateway.drive import locks, unfilled_files
from tests.process.helpers import client_of, content, pid_of
from tests.support.cli import Cli
from tests.support.drive import LOCK, Visitor, new_link, opened, serving
from tests.support.programs import ended_well, found
from tests.support.waiting import eventually

NODES = 1
NAMES = ("a b", "ä€😀", "100% #1 &amp; <b>", "a+b=c;d?", "'x'", "-rf", ".hidden", "Case", "case")


@contextmanager
def started(cli):
    """Run a drive, and yield its process and its URL. It must log no traceback."""
    process = cli.start("serve", "drive", "--listen", "127.0.0.1:0")
    try:
        yield process, json.loads(process.stdout.readline() or pytest.fail(process.stderr.read().decode()))["url"]
    finally:
        process.terminate()
        errors = process.communicate(timeout=30)[1].decode()
    assert "Traceback" not in errors, errors


def access_to_box(cluster):
    with SyncClient.connect(cluster.nodes()[0].control) as client:
        client.store("box/first", b"old")
        return client.create_access("anna", bucket="box")


@pytest.fixture(scope="module")
def drive(cluster, cli):
    """The URL of the folder `box` in a drive, and an access key for it."""
    key = access_to_box(cluster)
    with started(cli) as (_, url):
        yield f"{url.rstrip('/')}/box/", key


@pytest.fixture
def tree(tmp_path):
    top = tmp_path / "tree"
    (top / "empty" / "inside").mkdir(parents=True)
    (top / "földer #2").mkdir()
    for size, name in enumerate(NAMES):
        (top / name).write_bytes(content(name, size * 100))
    (top / "földer #2" / "large").write_bytes(content("large", 3_000_000))
    for path in top.rglob("*"):
        os.utime(path, (1e9, 1e9))
    return top


def contents(top: Path):
    return {path.relative_to(top): path.is_file() and path.read_bytes() for path in top.rglob("*")}


@pytest.mark.needs("litmus")
def test_litmus_passes_every_test(drive, tmp_path):
    url, key = drive
    report = ended_well([found("litmus"), url, key.name, key.secret_access_key], {"PATH": os.defpath}, tmp_path)
    assert sum(map(int, re.findall(r"(\d+) passed, 0 failed", report))) == 104 and "WARNING" not in report, report


def rclone_environment(url, key, home):
    environment = {"HOME": str(home), "RCLONE_WEBDAV_URL": url, "RCLONE_WEBDAV_USER": key.name}
    password = ended_well([found("rclone"), "obscure", "--", key.secret_access_key], environment).split()[0]
    return environment | {"RCLONE_WEBDAV_PASS": password, "RCLONE_WEBDAV_VENDOR": "owncloud", "RCLONE_RETRIES": "1"}


@pytest.mark.needs("rclone")
def test_rclone_keeps_the_old_file_in_a_full_cluster_and_can_then_delete_it(make_cluster, tmp_path):
    cluster = make_cluster(1, DFS_CAPACITY="20M")
    key = access_to_box(cluster)
    (tmp_path / "big").write_bytes(content("big", 40_000_000))
    with started(Cli(tmp_path)) as (_, url), SyncClient.connect(cluster.nodes()[0].control) as client:
        environment = rclone_environment(url, key, tmp_path)
        copy = [found("rclone"), "copyto", "--retries=3", "--low-level-retries=2", "big", ":webdav:box/first"]
        refused = subprocess.run(copy, env=environment, cwd=tmp_path, capture_output=True, check=False)
        assert refused.returncode and b"Attempt 3/3 failed" in refused.stderr, refused.stderr.decode()
        assert client.retrieve("box/first") == b"old"
        ended_well([found("rclone"), "deletefile", ":webdav:box/first"], environment)
        with pytest.raises(KeyNotFound):
            client.retrieve("box/first")


@pytest.mark.needs("rclone")
def test_rclone_copies_renames_and_fetches_a_tree_with_its_dates(drive, tree, tmp_path):
    environment = rclone_environment(*drive, tmp_path)
    for command in (
        ("copy", "--create-empty-src-dirs", tree, ":webdav:rclone"),
        ("moveto", ":webdav:rclone", ":webdav:rclone 2"),
        ("copy", "--create-empty-src-dirs", ":webdav:rclone 2", tmp_path / "back"),
    ):
        ended_well([found("rclone"), *command], environment)
    assert contents(tmp_path / "back") == contents(tree)
    assert (tmp_path / "back" / "a b").stat().st_mtime == 1e9


@pytest.mark.needs("cadaver")
def test_cadaver_copies_renames_and_fetches_a_tree(drive, tree, tmp_path):
    (url, key), back = drive, tmp_path / "back"
    (tmp_path / ".netrc").write_text(f"machine 127.0.0.1 login {key.name} password {key.secret_access_key}\n")
    paths = sorted(contents(tree))
    for path in paths:
        (back / path if (tree / path).is_dir() else back).mkdir(parents=True, exist_ok=True)
    files = [path for path in paths if (tree / path).is_file()]
    script = [
        "mkcol cadaver",
        *(f'put "{tree / path}" "cadaver/{path}"' if path in files else f'mkcol "cadaver/{path}"' for path in paths),
        "move cadaver cadaver2",
        *(f'get "cadaver2/{path}" "{back / path}"' for path in files),
        "ls cadaver2/empty",
    ]
    environment = {"HOME": str(tmp_path), "LC_ALL": "C.UTF-8"}
    done = subprocess.run(
        [found("cadaver"), url], input="\n".join(script).encode(), env=environment, capture_output=True, check=True
    )
    assert b"failed" not in done.stdout and re.search(rb"Coll: +inside", done.stdout), done.stdout.decode()
    assert contents(back) == contents(tree)


def on_davfs2(url, key, tmp_path, work, settings="delay_upload 0"):
    """Run the shell commands `work` in a mount with a new cache. Its namespace ends it even after an error."""
    (mounted := tmp_path / "mounted").mkdir(exist_ok=True)
    # With its default buffer, davfs2 1.6.1 cannot list directories on recent kernels.
    (tmp_path / "davfs2.conf").write_text(f"buf_size 64\ncache_dir /run/cache\n{settings}\n")
    mount = "mount -t tmpfs tmpfs /run; mkdir -m 777 /run/cache;"
    mount += f"{found('mount.davfs')} {url} {mounted} -o conf={tmp_path}/davfs2.conf"
    unmount = "cd /; umount -i $0; while ls /run/mount.davfs/*.pid; do sleep 0.1; done"  # it uploads before it exits
    shell = ("unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-ec")
    done = subprocess.run(
        [*shell, f"{mount}; cd $0; {work}; {unmount}", mounted],
        input=f"{key.name}\n{key.secret_access_key}\n".encode(),
        env={"PATH": f"{os.defpath}:/usr/sbin", "LC_ALL": "C.UTF-8"},
        capture_output=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()


@pytest.mark.needs("mount.davfs", "mount", "root", "vim")
async def test_davfs2_uploads_a_delayed_save_of_vim_and_replaces_an_abandoned_file(cluster, drive, tmp_path):
    """Both depend on the date of an unfilled file."""
    _, key = drive
    (tmp_path / "photo").write_text("photo")
    os.utime(tmp_path / "photo", (1e9, 1e9))
    vim = "vim -u NONE -i NONE -N -es -c 'set backupskip= writebackup' -c 'e letter' -c s/old/new/ -c wq"
    async with await client_of(cluster, "n1") as client, serving(client) as url, aiohttp.ClientSession() as http:
        await client.store("box/letter", b"old\n")
        with patch.object(unfilled_files, "time", Mock(time=lambda: time.time() - locks.LOCK_S - 1)):
            async with serving(client) as earlier:
                assert await Visitor(http, earlier, key).status("LOCK", "box/photo", LOCK) == 201
        work = f"{vim}; cp -u {tmp_path}/photo ."
        await asyncio.to_thread(on_davfs2, f"{url}/box/", key, tmp_path, work, settings="")
        assert [await client.retrieve(f"box/{name}") for name in ("letter", "photo")] == [b"new\n", b"photo"]


@pytest.mark.needs("mount.davfs", "mount", "root")
def test_davfs2_copies_edits_and_fetches_a_tree(drive, tree, tmp_path):
    edit = f"cp -r {tree} davfs; echo more >> davfs/case; sed -i s/more/edited/ davfs/case; mv davfs davfs2"
    on_davfs2(*drive, tmp_path, edit)
    on_davfs2(*drive, tmp_path, f"cp -r davfs2 {tmp_path}/back")
    (tree / "case").write_bytes((tree / "case").read_bytes() + b"edited\n")
    assert contents(tmp_path / "back") == contents(tree)


@asynccontextmanager
async def unfinished_upload(dav, client, **headers):
    """Overwrite box/first with a body that never ends, and break the connection after the block."""

    async def body():
        yield content("part", 3_000_000)
        await asyncio.Event().wait()

    async def transfers():
        return [each for each in (await client.status()).transfers if each.state == "active"]

    upload = asyncio.create_task(dav("PUT", "box/first", body(), **headers))
    await eventually(transfers)
    yield
    upload.cancel()
    await asyncio.gather(upload, return_exceptions=True)
    await eventually(transfers, lambda running: not running)


async def test_a_broken_upload_a_full_cluster_or_a_killed_drive_leaves_the_old_file(make_cluster, tmp_path):
    cluster = await asyncio.to_thread(make_cluster, 1, DFS_CAPACITY="20M")
    key = await asyncio.to_thread(access_to_box, cluster)

    async def too_much():
        for number in range(40):
            yield content(number, 1_000_000)

    with started(Cli(tmp_path)) as (process, url):
        async with aiohttp.ClientSession() as http, await client_of(cluster, "n1") as client:
            dav = Visitor(http, url, key)
            for headers in ({}, {"content_length": "4000000"}):
                async with unfinished_upload(dav, client, **headers):
                    pass
            async with unfinished_upload(dav, client):
                process.kill()
    with started(Cli(tmp_path)) as (_, url):
        async with aiohttp.ClientSession() as http, await client_of(cluster, "n1") as client:
            dav = Visitor(http, url, key)
            for headers in ({"content_length": "40000000"}, {}):
                refused = await dav("PUT", "box/first", too_much(), **headers)
                assert refused.status == 507 and b"no room" in refused.body and b"dfs-core free" in refused.body
            assert [entry.size async for entry in client.history("box/first")] == [3]
            assert (await dav("GET", "box/first")).body == b"old"
            assert await dav.status("DELETE", "box/first") == 204


async def test_one_of_two_conditional_writes_wins_and_acknowledged_files_outlast_a_node(make_cluster, tmp_path):
    cluster, cli = await asyncio.to_thread(make_cluster), Cli(tmp_path)
    key = await asyncio.to_thread(access_to_box, cluster)
    with started(cli) as (_, one), started(cli) as (_, other):
        async with aiohttp.ClientSession() as http:
            davs = dav, _ = Visitor(http, one, key), Visitor(http, other, key)
            for number in range(6):
                etag = (await dav("HEAD", "box/first")).headers["etag"]
                path, condition = (
                    ("box/first", {"if_match": etag}) if number % 2 else (f"box/{number}", {"if_none_match": "*"})
                )
                bodies = [content((number, each), 100_000) for each in range(2)]
                writes = (each.status("PUT", path, body, **condition) for each, body in zip(davs, bodies, strict=True))
                statuses = await asyncio.gather(*writes)
                assert sorted(statuses) in ([201, 412], [204, 412])
                assert (await dav("GET", path)).body == bodies[1 - statuses.index(412)]
            acknowledged, killed_at = [], []

            async def upload(lane):
                for number in range(lane, 10_000, 4):
                    status = await dav.status("PUT", f"box/file {number}", content(number, 100_000))
                    assert status in (201, 503)
                    acknowledged.extend([number] * (status == 201))
                    if len(acknowledged) >= 10 and not killed_at:
                        killed_at.append(len(acknowledged))
                        os.kill(pid_of(cluster, "n1"), signal.SIGKILL)
                    if len(acknowledged) >= 30:
                        return

            await asyncio.gather(*map(upload, range(4)))
            for number in acknowledged:
                assert (await davs[1]("GET", f"box/file {number}")).body == content(number, 100_000)


async def test_a_link_works_and_ends_through_every_node(make_cluster):
    settings = {"DFS_DRIVE": "127.0.0.1:0", "DFS_DRIVE_URL": "https://files.example.org/"}
    cluster = await asyncio.to_thread(make_cluster, 3, **settings)
    key = await asyncio.to_thread(access_to_box, cluster)
    async with await client_of(cluster, "n1") as client, aiohttp.ClientSession() as http:
        peers = await eventually(client.peers, lambda peers: sum(len(each.drives) for each in peers) == 3)
        members = [Visitor(http, each.drives[0].url.rstrip("/"), key) for each in peers]
        for issuing, how in zip(members, ("member", "expiry", "issuer"), strict=True):
            link = await new_link(issuing, "box/", 10 if how == "expiry" else 3600)
            assert link["url"].startswith("https://files.example.org/.link/")
            guests = [await opened(link, each) for each in members]
            assert [(await guest("GET", "box/first")).body for guest in guests] == [b"old"] * 3
            if how == "member":
                assert await members[-1].status("POST", "", query=f"unshare={link['id']}") == 204
            elif how == "issuer":
                await client.revoke_access(key.name)
            else:
                await asyncio.sleep(link["expires_ms"] / 1000 - time.time())
            await asyncio.sleep(1)
            assert [await guest.status("GET", "box/first") for guest in guests] == [410] * 3, how
