"""The migration commands in docs/migrating.md work with real servers, both to and from dfs."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import urllib3

from tests.support.buckets import objects, settings
from tests.support.manual import commands
from tests.support.other_stores import Store
from tests.support.programs import ended_well, found, needing

from .conftest import Here, client

DOCUMENT = (Path(__file__).parents[3] / "docs" / "migrating.md").read_text(encoding="utf-8")
EXAMPLES = {  # the document's placeholders for the access key, the secret and the URL
    "minio": ("minioadmin", "minioadmin", "http://127.0.0.1:9000"),
    "garage": ("GK…", "…", "http://127.0.0.1:3900"),
    "weed": ("KEY", "SECRET", "http://127.0.0.1:8333"),
}


def run(here: Here, folder: Path, name: str, *replaced: tuple[str, str]) -> str:
    """Run the documented commands for `name` in `folder`, assert that they succeed, and return their output."""
    (block,) = re.findall(rf"<!-- run with {name} -->\n```console\n(.*?)```", DOCUMENT, re.DOTALL)
    assert block.count("$ ") <= 10
    for old, new in replaced:
        block = block.replace(old, new)
    script = "\n".join(commands(block))
    minio_dir = str(Path(found("minio")).parent)  # ahead of PATH: Midnight Commander is also called `mc`
    path = os.pathsep.join([str(Path(sys.executable).parent), minio_dir, os.environ["PATH"]])
    return ended_well(["sh", "-ec", script], {**here.cli.environment, "HOME": str(folder), "PATH": path}, folder)


@pytest.mark.parametrize("name", [*map(needing, EXAMPLES)])
def test_the_documented_migration_to_dfs_works(name, here, tmp_path, request):
    store: Store = request.getfixturevalue(name)
    there = client(store.url, store)
    there.create_bucket(Bucket="photos")
    there.put_object(Bucket="photos", Key="a.jpg", Body=b"x", Metadata={"who": "me"})
    key, secret, url = EXAMPLES[name]
    output = run(
        here,
        tmp_path,
        name,
        (f"KEY_ID={key} ", f"KEY_ID={store.key} "),
        (f"ACCESS_KEY={secret} ", f"ACCESS_KEY={store.secret} "),
        (url, store.url),
    )
    assert "photos: 1 object equal, 0 different" in output
    assert objects(client(here.url, store), "photos") == objects(there, "photos")


def test_the_documented_permissions_in_garage_are_enough(garage, here):
    (command,) = re.findall(r"`garage (bucket allow .*?)`", DOCUMENT)
    allow = command.replace("BUCKET", "photos").replace("NAME", garage.key)

    def manage(words: str) -> None:
        subprocess.run([*garage.manage, *words.split()], check=True, capture_output=True, timeout=60)

    manage("bucket create photos")
    manage(f"bucket allow --write photos --key {garage.key}")
    client(garage.url, garage).put_object(Bucket="photos", Key="a.jpg", Body=b"x")
    manage(f"bucket deny --write photos --key {garage.key}")
    manage(allow)
    code, output = here.import_from(garage, "s3://")
    assert code == 0 and "1 copied" in output, output


@pytest.mark.needs("mc")
def test_the_documented_migration_to_another_service_works(minio, here, tmp_path):
    given = Store("", "program", "a secret of dfs")
    own, other = here.take_key(given), client(minio.url, minio)
    own.create_bucket(Bucket="photos")
    described = {"Metadata": {"who": "me"}, "ContentType": "image/x"}
    own.put_object(Bucket="photos", Key="a.jpg", Body=b"x", **described)
    rule = {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30}}
    own.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    everyone = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*"}
    own.put_object(Bucket="photos", Key="private/b.jpg", Body=b"x")
    anonymous = {"StringEquals": {"aws:PrincipalType": "Anonymous"}}  # as `import` adds it to a policy of MinIO
    deny = everyone | {"Effect": "Deny", "Resource": "arn:aws:s3:::photos/private/*"}
    statements = [each | {"Condition": anonymous} for each in (everyone, deny)]
    own.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    words = (" KEY", f" {given.key}"), ("SECRET", f"'{given.secret}'"), ("http://127.0.0.1:9000", minio.url)
    run(here, tmp_path, "leaving", ("http://127.0.0.1:7480", here.url), *words)
    moved = objects(client(minio.url, given), "photos")["a.jpg"]
    kept = objects(own, "photos")["a.jpg"]
    for name in ("ContentType", "content"):
        assert moved[name] == kept[name]
    assert moved["Metadata"]["who"] == "me"
    statuses = [urllib3.request("GET", f"{minio.url}/photos/{key}").status for key in ("a.jpg", "private/b.jpg")]
    assert statuses == [200, 403]
    assert settings(other, "photos")["get_bucket_lifecycle_configuration"][0]["Expiration"] == {"Days": 30}
