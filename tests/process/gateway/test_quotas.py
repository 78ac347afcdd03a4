"""Real programs in a folder with a quota: rclone uploads more than the cluster holds, and restic prunes."""

import json
import subprocess

import pytest

from dfs_core.client import SyncClient
from dfs_core.limits import MIB
from tests.process.helpers import content
from tests.support.cli import Cli
from tests.support.programs import found

from .drive.test_drive import rclone_environment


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
                key = client.create_access(member, bucket="home", prefix=f"{member}/")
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


@pytest.mark.needs("restic")
def test_restic_reads_and_shrinks_a_repository_that_is_far_above_its_quota(make_cluster, tmp_path):
    control = make_cluster(1).nodes()[0].control
    process = Cli(tmp_path).start("serve", "s3", "--listen", "127.0.0.1:0")
    try:
        url = json.loads(process.stdout.readline())["url"]
        with SyncClient.connect(control) as client:
            key = client.create_access("laptop", bucket="restic")
            environment = {
                "HOME": str(tmp_path),
                "AWS_EC2_METADATA_DISABLED": "true",
                "AWS_ACCESS_KEY_ID": key.access_key_id,
                "AWS_SECRET_ACCESS_KEY": key.secret_access_key,
                "RESTIC_REPOSITORY": f"s3:{url}/restic",
                "RESTIC_PASSWORD": "password",
            }

            def restic(*words):
                subprocess.run([found("restic"), *words], env=environment, cwd=tmp_path, check=True, timeout=60)

            restic("init")
            for name in ("old", "new"):
                (tmp_path / "film").write_bytes(content(name, 18 * MIB))
                restic("backup", "film")
            client.set_quota("restic", MIB)
            restic("forget", "--keep-last", "1", "--prune", "--max-repack-size", "0")
            assert client.quotas()[0].used_bytes < 19 * MIB
            restic("restore", "latest", "--target", "restored")
            assert (tmp_path / "restored/film").read_bytes() == content("new", 18 * MIB)
    finally:
        process.terminate()
        process.communicate(timeout=30)
