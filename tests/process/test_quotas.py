"""A phone uploads more than the cluster holds with rclone, into a folder with a quota."""

import json
import subprocess

import pytest

from dfs_core.client import SyncClient
from dfs_core.limits import MIB
from tests.support.cli import Cli
from tests.support.programs import found

from .helpers import content
from .test_drive import rclone_environment


def s3_environment(url, key, home):
    return {
        "HOME": str(home),
        "AWS_EC2_METADATA_DISABLED": "true",
        "RCLONE_S3_PROVIDER": "Other",
        "RCLONE_S3_ENDPOINT": url,
        "RCLONE_S3_ACCESS_KEY_ID": key.access_key_id,
        "RCLONE_S3_SECRET_ACCESS_KEY": key.secret_access_key,
        "RCLONE_S3_NO_CHECK_BUCKET": "true",
        "RCLONE_S3_UPLOAD_CUTOFF": "50M",
    }


@pytest.mark.needs("rclone")
@pytest.mark.parametrize(
    ("server", "backend", "environment_of"), [("s3", "s3", s3_environment), ("drive", "webdav", rclone_environment)]
)
def test_a_phone_at_its_quota_disturbs_nobody_and_continues(make_cluster, tmp_path, server, backend, environment_of):
    control = make_cluster(1, DFS_CAPACITY="200M").nodes()[0].control
    cli = Cli(tmp_path)
    sizes = {f"phone/photo {number}": 4 for number in range(8)} | {"phone/film": 210, "laptop/backup": 20}
    for name, mib in sizes.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(content(name, mib * MIB))
    process = cli.start("serve", server, "--listen", "127.0.0.1:0")
    try:
        url = json.loads(process.stdout.readline())["url"]
        with SyncClient.connect(control) as client:
            logins = {}
            for member in ("one", "two"):
                client.store(f"home/{member}/film", b"old")
                key = client.create_access(member, bucket="home", prefix=f"{member}/", objects_only=True)
                logins[member] = environment_of(url, key, tmp_path)

            def errors_of_copy(folder, member):
                command = [found("rclone"), "copy", folder, f":{backend}:home/{member}/"]
                ran = subprocess.run(command, env=logins[member], cwd=tmp_path, capture_output=True, check=False)
                return ran.stderr.decode() if ran.returncode else ""

            cli.ok("quota", "home/one", "21M")
            errors = errors_of_copy("phone", "one")
            assert "The folder 'home/one' uses 20.0 MiB of its quota of 21.0 MiB" in errors
            assert client.retrieve("home/one/film") == b"old"

            assert not errors_of_copy("laptop", "two")
            (tmp_path / "laptop/letter").write_bytes(content("letter", 10 * MIB))
            cli.ok("sync", str(tmp_path / "laptop"), "backups/laptop")
            cli.ok("recovery", "snapshot")

            (tmp_path / "phone/film").unlink()
            cli.ok("quota", "home/one", "40M")
            assert not errors_of_copy("phone", "one")
            assert client.quotas()[0].used_bytes == 32 * MIB + 3

            cli.ok("quota", "home", "1M")
            errors = errors_of_copy("laptop", "two")
            assert "The quota of an enclosing folder" in errors and "of its quota" not in errors
    finally:
        process.terminate()
        process.communicate(timeout=30)
