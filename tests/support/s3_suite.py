"""Run ceph/s3-tests, the public test suite for S3 servers, against the S3 gateway of a local three-node cluster.

Usage: `python -m tests.support.s3_suite CHECKOUT [PYTEST OPTIONS]`. Install the suite's requirements.txt in this
environment, or name another environment's interpreter with `--python PROGRAM`.

`LEFT_OUT` names the markers of tests that are not run: they need what only Ceph has, or what dfs refuses
(docs/reference/s3-compatibility.md). Those of the other tests that fail at the suite's commit 8f0ae7b4 expect:

- several owners: grants and ACLs for single users, buckets and objects that belong to another user, tenants;
- that a bucket which is `public-read` only shows its listing, and that its owner cannot create it twice;
- policies with principals and conditions that are refused here, or with an action for objects on a bucket, which S3
  refuses, too;
- status 400 for a part that an object does not have, where S3 answers with 416;
- new ACLs that make no new version, ACLs of older versions, unordered listings, torrents, and metadata in Latin-1;
- a thousand objects within the time limit of a test, or a list of buckets without those of other tests (`-n 4`).

In one run with an earlier release, at that commit, 410 of 457 tests passed, and one skipped itself. To repeat it:

    git clone https://github.com/ceph/s3-tests ../s3-tests
    python3 -m venv ../s3-tests/venv
    ../s3-tests/venv/bin/pip install -r ../s3-tests/requirements.txt pytest-xdist
    .venv/bin/python -m tests.support.s3_suite ../s3-tests --python ../s3-tests/venv/bin/python \\
        s3tests/functional/test_s3.py -n 4
"""

import argparse
import asyncio
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from configparser import RawConfigParser
from pathlib import Path
from urllib.parse import urlsplit

from dfs_core.local import LocalCluster

BASE_PORT = 23_600
# Markers of tests that need features that only Ceph has, or that docs/gateways.md lists as refused.
LEFT_OUT = ("fails_on_aws", "fails_on_rgw")  # only Ceph passes the first ones, and not even Ceph the others
LEFT_OUT += ("encryption",)  # with keys from the client or from AWS KMS
LEFT_OUT += ("lifecycle_expiration",)  # these expect a day to last ten seconds
LEFT_OUT += ("appendobject", "bucket_encryption", "bucket_logging", "bucket_logging_cleanup", "cloud_restore")
LEFT_OUT += ("cloud_transition", "iam_account", "iam_user", "lifecycle_transition", "object_ownership")
LEFT_OUT += ("sse_s3", "storage_class", "target_by_bucket")
# For each section of the suite's configuration, the name and permissions of an access key. Everything belongs to `dfs`.
# The second user cannot see the first user's buckets.
USERS = {
    "s3 main": ("dfs", "--all-buckets", "--admin"),
    "s3 alt": ("alt", "--bucket", "of-another-user", "--admin"),
    "s3 tenant": ("tenant", "--all-buckets", "--admin"),
    "iam": ("iam", "--all-buckets", "--read-only"),
    "iam root": ("root", "--all-buckets", "--read-only"),
    "iam alt root": ("alt-root", "--all-buckets", "--read-only"),
}
PROGRAM = (sys.executable, "-m", "dfs_core")


def configuration(url: str, keys: Mapping[str, Mapping[str, str]]) -> RawConfigParser:
    """Return the suite's configuration, which it reads from the file named by S3TEST_CONF."""
    place = urlsplit(url)
    written = RawConfigParser()
    written["DEFAULT"] = {"host": str(place.hostname), "port": str(place.port), "is_secure": "False"}
    written["fixtures"] = {"bucket prefix": "suite-{random}-"}
    for section, key in keys.items():
        written[section] = {
            "access_key": key["access_key_id"],
            "secret_key": key["secret_access_key"],
            "user_id": key["name"],
            "display_name": key["name"],
            "email": f"{key['name']}@example.org",
            "tenant": "",
            "api_name": "",
        }
    return written


def run(folder: Path, control: str, checkout: Path, python: str, options: list[str]) -> int:
    """Start the S3 gateway, run the suite, and return its exit code."""
    control_option = ("--control", control)
    with subprocess.Popen(
        (*PROGRAM, "serve", "s3", "--listen", "127.0.0.1:0", *control_option), stdout=subprocess.PIPE
    ) as serving:
        try:
            assert serving.stdout is not None
            url = json.loads(serving.stdout.readline())["url"]
            keys = {}
            for section, key in USERS.items():
                created = subprocess.check_output((*PROGRAM, "access", "create", *key, "--json", *control_option))
                keys[section] = {"name": key[0], **json.loads(created)}
            settings = folder / "s3tests.conf"
            with settings.open("w") as file:
                configuration(url, keys).write(file)
            kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
            environment = kept | {"S3TEST_CONF": str(settings), "AWS_EC2_METADATA_DISABLED": "true"}
            command = (python, "-m", "pytest", "-m", f"not ({' or '.join(LEFT_OUT)})", *options)
            return subprocess.run(command, cwd=checkout, env=environment, check=False).returncode
        finally:
            serving.terminate()


async def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--python", default=sys.executable)
    arguments, options = parser.parse_known_args()
    with tempfile.TemporaryDirectory(prefix="dfs-s3-suite-") as name:
        cluster = LocalCluster(Path(name) / "local")
        nodes = await cluster.up(3, base_port=BASE_PORT)
        try:
            return await asyncio.to_thread(
                run, Path(name), nodes[0].control, arguments.checkout, arguments.python, options
            )
        finally:
            await cluster.down()


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
