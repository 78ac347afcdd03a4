"""rclone notices edits that keep a file's size: over S3 by itself, and on the drive with the manual's settings.

Each test has one file for each way in which another machine stores it, because only some of them record an MD5 hash.
"""

import base64
import hashlib
import os
import re
import subprocess
import urllib.request
from pathlib import Path

import pytest

from tests.process.gateway.drive.test_drive import started
from tests.support.manual import documented
from tests.support.programs import found, needing

from .conftest import Endpoint, create_access

NODES = 1
WRITERS = ("put", "sync", "drive", "s3", "parts")
DATE = 1_700_000_000
BOTH_VERSIONS = pytest.mark.parametrize("program", [needing("rclone"), needing("rclone-new")])


@pytest.fixture(scope="module")
def drive(cluster, cli):
    """The drive, with the access key of the manual."""
    _, secret = create_access(cli, "phone", "--all-buckets")
    with started(cli) as (_, url):
        yield Endpoint(url.rstrip("/"), "phone", secret)


def write(path, text, date):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    os.utime(path, (date, date))


@pytest.fixture
def store(cli, s3, drive, bucket, tmp_path):
    """Return a function with which each writer stores a text in the bucket, in a file that is named after it."""

    def store(text, date):
        write(tmp_path / "linux" / "sync", text, date)
        cli.ok("sync", tmp_path / "linux", bucket)
        cli.ok("put", tmp_path / "linux" / "sync", "--key", f"{bucket}/put")

        login = base64.b64encode(f"{drive.key}:{drive.secret}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "X-OC-Mtime": str(date)}
        request = urllib.request.Request(f"{drive.url}/{bucket}/drive", text.encode(), headers, method="PUT")
        urllib.request.urlopen(request).close()

        s3.put_object(Bucket=bucket, Key="s3", Body=text, Metadata={"mtime": str(date)})

        target = {"Bucket": bucket, "Key": "parts"}
        target["UploadId"] = s3.create_multipart_upload(**target, Metadata={"mtime": str(date)})["UploadId"]
        etag = s3.upload_part(**target, PartNumber=1, Body=text)["ETag"]
        s3.complete_multipart_upload(**target, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    return store


class Laptop:
    """A machine with the directory `photos`, and with the manual's remotes `dfs` and `drive` for its rclone."""

    def __init__(self, home: Path, program: str, endpoint: Endpoint, drive: Endpoint):
        self.photos = home / "photos"
        self.photos.mkdir(parents=True)
        (home / "rclone").symlink_to(found(program))
        self._environment = {"HOME": str(home), "PATH": f"{home}:{os.defpath}", **endpoint.environment}

        for_s3 = documented("gateways.md", "run with rclone").splitlines()[0]
        self.ok(for_s3.replace("http://127.0.0.1:7480", endpoint.url))
        for_drive = documented("drive.md", "run with rclone")
        self.ok(for_drive.replace("https://nas:7443", drive.url).replace("SECRET", drive.secret))
        minor_version = int(re.match(r"rclone v1\.(\d+)", self.ok("rclone version"))[1])
        if minor_version < 65:
            self.ok(documented("drive.md", "run with an older rclone"))

    def run(self, script):
        return subprocess.run(
            ["sh", "-ec", script],
            env=self._environment,
            cwd=self.photos.parent,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=100,
        )

    def ok(self, script):
        done = self.run(script)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def edit(self, text, date):
        for name in WRITERS:
            write(self.photos / name, text, date)

    def texts(self):
        return {path.name: path.read_text() for path in self.photos.iterdir()}


@pytest.fixture
def laptop(program, endpoint, drive, tmp_path):
    return Laptop(tmp_path / "laptop", program, endpoint, drive)


def stored_texts(s3, bucket):
    keys = [each["Key"] for each in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read().decode() for key in keys}


@BOTH_VERSIONS
def test_check_and_sync_notice_an_edit_of_the_same_size(laptop, store, s3, bucket):
    *_, sync, check = documented("gateways.md", "run with rclone").splitlines()
    for number, remote in enumerate((f"dfs:{bucket}", f"drive:{bucket}")):
        date = DATE + 100 * number
        store("rent 100", date)
        laptop.edit("rent 200", date)
        report = laptop.run(check.replace("dfs:photos", remote))
        assert report.returncode and f" {len(WRITERS)} differences found" in report.stdout, report.stdout

        laptop.ok(sync.replace("dfs:photos", f"{remote} --ignore-times"))
        assert stored_texts(s3, bucket) == dict.fromkeys(WRITERS, "rent 200")

        store("rent 300", date + 10)
        laptop.ok(f"rclone sync {remote} photos")
        assert laptop.texts() == dict.fromkeys(WRITERS, "rent 300")

        laptop.edit("rent 400", date + 20)
        laptop.ok(sync.replace("dfs:photos", remote))
        assert stored_texts(s3, bucket) == dict.fromkeys(WRITERS, "rent 400")


@BOTH_VERSIONS
def test_over_s3_rclone_has_the_md5_of_every_file(laptop, store, s3, bucket):
    def assert_md5s(folder, text):
        listed = laptop.ok(f"rclone md5sum dfs:{bucket}/{folder} --max-depth 1").splitlines()
        assert sorted(listed) == [f"{hashlib.md5(text.encode()).hexdigest()}  {name}" for name in sorted(WRITERS)]

    text = "rent 100" * 30_000
    store(text, DATE)
    assert_md5s("", text)
    laptop.edit(text := text.replace("1", "2"), DATE)
    assert f" {len(WRITERS)} differences found" in laptop.run(f"rclone check photos dfs:{bucket}").stdout
    laptop.ok(f"rclone sync --checksum photos dfs:{bucket}")
    assert stored_texts(s3, bucket) == dict.fromkeys(WRITERS, text)

    store(text := "rent 300", DATE)
    laptop.edit(text, DATE + 10)
    assert laptop.ok(f"rclone sync -v photos dfs:{bucket}").count("Updated modification time") == len(WRITERS)
    assert laptop.ok(f"rclone copy -v dfs:{bucket} dfs:{bucket}/copy --max-depth 1").count("(server-side copy)") == 5
    for folder in ("", "copy"):
        assert_md5s(folder, text)
    for name in WRITERS:
        assert s3.head_object(Bucket=bucket, Key=name)["Metadata"] == {"mtime": str(DATE + 10)}


@pytest.mark.parametrize("program", [needing("rclone-new")])
@pytest.mark.parametrize("remote", ["dfs", "drive"])
def test_bisync_keeps_both_edits_of_the_same_size(laptop, store, s3, bucket, remote):
    write(laptop.photos / "untouched", "", DATE)  # bisync refuses to run if all files have changed
    store("rent 100", DATE)
    laptop.ok(f"rclone bisync photos {remote}:{bucket} --resync")

    laptop.edit("rent 200", DATE + 10)
    store("rent 300", DATE + 20)
    laptop.ok(f"rclone bisync photos {remote}:{bucket}")

    kept = {(name.partition(".")[0], text) for name, text in laptop.texts().items() if text}
    assert kept == {(name, text) for name in WRITERS for text in ("rent 200", "rent 300")}
    assert stored_texts(s3, bucket) == laptop.texts()
