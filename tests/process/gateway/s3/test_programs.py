"""Real programs work with the S3 gateway: rclone, restic, the AWS CLI, boto3, s3fs and reverse proxies."""

import getpass
import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from botocore.exceptions import ClientError, EndpointConnectionError

from tests.process.gateway.conftest import Endpoint, create_access, refusal, start_endpoint, stop_endpoint
from tests.support.certificates import self_signed
from tests.support.cli import draw_base_port
from tests.support.manual import commands
from tests.support.programs import ended_well

NODES = 1  # programs see no difference

PAGES = ("gateways.md", "reference/s3-gateway.md")
DOCUMENT = "".join((Path(__file__).parents[4] / "docs" / name).read_text(encoding="utf-8") for name in PAGES)


@pytest.fixture
def files(tmp_path: Path) -> Path:
    """A directory of files, one of them large enough for a multipart upload."""
    root = tmp_path / "files"
    (root / "sub" / "deep").mkdir(parents=True)
    for number in range(12):
        (root / "sub" / f"f {number}+ü.bin").write_bytes(os.urandom(number * 1000))
    (root / "sub" / "deep" / "note.txt").write_text("hello\n")
    (root / "big.bin").write_bytes(os.urandom(11 << 20))
    return root


def run(endpoint: Endpoint, *command: str | Path, **environment: str) -> str:
    return ended_well(command, {"PATH": os.environ["PATH"], **endpoint.environment, **environment})


def content(root: Path) -> dict[str, bytes]:
    return {path.relative_to(root).as_posix(): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def test_rclone_copies_syncs_and_checks(endpoint, rclone, files, cli, tmp_path):
    settings = {
        "HOME": str(tmp_path),
        "RCLONE_CONFIG_DFS_TYPE": "s3",
        "RCLONE_CONFIG_DFS_PROVIDER": "Ceph",  # compares MD5s
        "RCLONE_CONFIG_DFS_ENV_AUTH": "true",
        "RCLONE_CONFIG_DFS_ENDPOINT": endpoint.url,
    }

    def call(*words: str | Path) -> str:
        return run(endpoint, rclone, *words, **settings)

    call("copy", files, "dfs:rclone/files", "--s3-upload-cutoff", "8M", "--s3-chunk-size", "5M")
    call("check", files, "dfs:rclone/files")
    assert cli.ok("cat", "rclone/files/sub/deep/note.txt") == b"hello\n"
    (files / "sub" / "f 3+ü.bin").unlink()
    (files / "sub" / "deep" / "note.txt").write_text("changed\n")
    call("sync", files, "dfs:rclone/files")
    assert "0 differences" in call("check", "--download", files, "dfs:rclone/files")
    assert "Copied" not in call("sync", "-v", files, "dfs:rclone/files")
    cli.ok("store", "-r", str(files), "--key", "rclone/stored")
    assert "Copied" not in call("sync", "-v", files, "dfs:rclone/stored")  # although dfs-core stored them
    call("settier", "GLACIER", "dfs:rclone/files/sub")
    assert '"Tier":"GLACIER' in call("lsjson", "dfs:rclone/files/sub/deep")
    call("moveto", "dfs:rclone/files/big.bin", "dfs:rclone/other.bin")
    call("copy", "dfs:rclone", tmp_path / "back")
    assert (tmp_path / "back" / "other.bin").read_bytes() == (files / "big.bin").read_bytes()


def test_restic_backs_up_with_a_key_that_deletes_nothing_and_sees_one_prefix(endpoint, restic, files, cli, tmp_path):
    endpoint.client().create_bucket(Bucket="backups")
    limits = ("--bucket", "backups", "--no-delete", "--prefix", "laptop/")
    limited = Endpoint(endpoint.url, *create_access(cli, "laptop", *limits))
    repository = f"s3:{endpoint.url}/backups/laptop"
    settings = {"HOME": str(tmp_path), "RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": "secret"}
    run(limited, restic, "init", **settings)
    run(limited, restic, "backup", files, **settings)
    s3 = limited.client()  # restic itself would retry for a minute
    for snapshot in s3.list_objects_v2(Bucket="backups", Prefix="laptop/snapshots/")["Contents"]:
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.delete_object(Bucket="backups", Key=snapshot["Key"])
    assert "no errors were found" in run(limited, restic, "check", **settings)


@pytest.mark.parametrize(("bucket", "limit"), [("adds", ["--no-delete"]), ("prefixed", ["--prefix", "laptop/"])])
def test_a_limited_key_may_create_its_bucket_only_if_that_changes_nothing(endpoint, cli, bucket, limit):
    """rclone sends CreateBucket before it uploads a single file."""
    s3 = Endpoint(endpoint.url, *create_access(cli, bucket, "--bucket", bucket, *limit)).client()
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.create_bucket(Bucket=bucket)
    for name in (bucket, f"{bucket}-other"):
        endpoint.client().create_bucket(Bucket=name)
    s3.create_bucket(Bucket=bucket, ACL="private")
    for more in ({"ACL": "public-read"}, {"ObjectLockEnabledForBucket": True}, {"Bucket": f"{bucket}-other"}):
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.create_bucket(**{"Bucket": bucket} | more)


def test_the_aws_command_reads_what_it_has_archived(endpoint, aws, files, tmp_path):
    def call(*words: str | Path) -> str:
        return run(endpoint, aws, "--endpoint-url", endpoint.url, "s3", *words, HOME=str(tmp_path))

    endpoint.client().create_bucket(Bucket="archive")
    call("sync", files, "s3://archive/files", "--storage-class", "DEEP_ARCHIVE")
    call("sync", "s3://archive/files", tmp_path / "back")
    assert content(tmp_path / "back") == content(files)


def documented(program: str, endpoint: Endpoint) -> str:
    """Return the code block for `program` in the manual, with the URL of `endpoint` filled in."""
    (block,) = re.findall(rf"<!-- run with {program} -->\n```\w+\n(.*?)```", DOCUMENT, re.DOTALL)
    code = "\n".join(commands(block)) + "\n" if block.startswith("$ ") else block
    return code.replace("http://127.0.0.1:7480", endpoint.url)


@pytest.fixture
def here(tmp_path: Path, endpoint: Endpoint) -> Path:
    """The working directory for the documented commands. It has a directory `photos`, and the bucket exists too."""
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "a.jpg").write_bytes(os.urandom(100_000))
    endpoint.client().create_bucket(Bucket="photos")
    return tmp_path


def shell(endpoint: Endpoint, here: Path, script: str, *programs: str) -> str:
    path = os.pathsep.join([*(str(Path(program).parent) for program in programs), os.environ["PATH"]])
    return run(endpoint, "sh", "-ec", f"cd '{here}'\n{script}", HOME=str(here), PATH=path)


def with_key_for(folder: str, endpoint: Endpoint, cli) -> Endpoint:
    """Return `endpoint` with a new access key from the shortest command."""
    return Endpoint(endpoint.url, *create_access(cli, os.urandom(4).hex(), "--bucket", folder))


@pytest.fixture(scope="module")
def of_photos(endpoint: Endpoint, cli) -> Endpoint:
    return with_key_for("photos", endpoint, cli)


@pytest.mark.parametrize("folder", ["photos", "photos/of-rclone"])
def test_the_documented_commands_for_rclone_work(endpoint, rclone, cli, here, folder):
    script = documented("rclone", endpoint).replace("dfs:photos", f"dfs:{folder}")
    assert "0 differences" in shell(with_key_for(folder, endpoint, cli), here, script, rclone)


@pytest.mark.parametrize("folder", ["photos", "photos/of-aws"])
def test_the_documented_aws_command_works(endpoint, aws, cli, here, folder):
    (command,) = re.findall("`(aws --endpoint-url [^`]+)`", DOCUMENT)
    script = command.replace("http://127.0.0.1:7480", endpoint.url).replace("s3://photos", f"s3://{folder}")
    (here / "photos" / "large").write_bytes(os.urandom(9 << 20))  # needs a multipart upload
    shell(with_key_for(folder, endpoint, cli), here, script, aws)
    assert cli.ok("cat", f"{folder}/large") == (here / "photos" / "large").read_bytes()


def test_rclone_uploads_into_a_folder_with_a_write_only_key_and_the_documented_options(endpoint, rclone, cli, here):
    (options,) = re.findall(r"With a write-only key, rclone needs\s+`([^`]+)`", DOCUMENT)
    limited = Endpoint(endpoint.url, *create_access(cli, "drop", "--bucket", "photos", "--write-only"))
    configure = documented("rclone", limited).splitlines()[0]
    shell(limited, here, f"{configure}\nrclone copy {options} photos dfs:photos/dropped", rclone)
    assert cli.ok("cat", "photos/dropped/a.jpg") == (here / "photos" / "a.jpg").read_bytes()


def test_the_documented_commands_for_a_mount_work(endpoint, of_photos, rclone, fusermount3, here):
    try:
        output = shell(of_photos, here, documented("rclone", endpoint) + documented("rclone mount", endpoint), rclone)
    finally:
        subprocess.run([fusermount3, "-uzq", here / "mounted"], check=False)
    assert {"a.jpg", "copy.jpg"} <= set(output.split())
    copied = endpoint.client().get_object(Bucket="photos", Key="copy.jpg")["Body"].read()
    assert copied == (here / "photos" / "a.jpg").read_bytes()


PRUNING = """
diff -r photos $(find restored -name photos)
rm photos/large
restic backup photos
restic forget --keep-last 1 --prune
restic check --read-data
"""


def test_the_documented_commands_for_restic_work_also_when_there_is_something_to_prune(endpoint, restic, cli, here):
    """The key is only for the repository's folder. `test_whole_manual.py` uses the guide's key for the whole bucket."""
    cli.ok("mkdir", "restic")
    (here / "photos" / "large").write_bytes(os.urandom(11 << 20))  # needs a multipart upload
    output = shell(with_key_for("restic/server", endpoint, cli), here, documented("restic", endpoint) + PRUNING, restic)
    assert output.count("no errors were found") == 2


def test_the_documented_load_balancer_uses_the_gateways_that_are_ready(endpoint, haproxy, cli, tmp_path):
    certificate = self_signed(tmp_path)
    running = [start_endpoint(cli, "--certificate", str(certificate)) for _ in range(2)]
    port = draw_base_port()
    settings = documented("haproxy", endpoint).replace(":443", f"127.0.0.1:{port}")
    for name in ("s3.pem", "ca.pem"):
        settings = settings.replace(f"/etc/dfs/{name}", str(certificate))
    for name, (_, url) in zip("ab", running, strict=True):
        settings = settings.replace(f"{name}.example.org:7480", url.removeprefix("https://"))
    (tmp_path / "haproxy.cfg").write_text(settings)
    balancer = subprocess.Popen([haproxy, "-db", "-f", tmp_path / "haproxy.cfg"])
    try:
        client = replace(endpoint, url=f"https://127.0.0.1:{port}").client(verify=str(certificate))
        while balancer.poll() is None:
            with suppress(EndpointConnectionError):  # it is starting
                client.create_bucket(Bucket="balanced")
                break
        for process, _ in running:
            client.put_object(Bucket="balanced", Key="a//b+ü", Body=b"x" * 3_000_000)
            stop_endpoint(process)
            if process is running[0][0]:
                assert client.get_object(Bucket="balanced", Key="a//b+ü")["ContentLength"] == 3_000_000
        assert refusal(client.head_bucket, Bucket="balanced") == "503"
    finally:
        balancer.terminate()
        balancer.wait()
        for process, _ in running:
            process.kill()


@pytest.fixture
def check_proxy(endpoint: Endpoint, tmp_path: Path) -> Iterator[Callable[..., None]]:
    """`check_proxy(port, *command)` starts a reverse proxy and checks that it forwards requests unchanged."""
    direct, keys = endpoint.client(), ["a b+ü", "100%25", "a;b?c#d&e=f", "a//b", "./a/../b", "a/", "a\\b", "'!()*~@:,$"]
    running: list[subprocess.Popen[bytes]] = []

    def check(port: int, *command: str | Path) -> None:
        home = {"XDG_CONFIG_HOME": str(tmp_path), "XDG_DATA_HOME": str(tmp_path)}  # where Caddy keeps its state
        running.append(subprocess.Popen(command, env=os.environ | home))
        client = replace(endpoint, url=f"http://127.0.0.1:{port}").client()
        direct.create_bucket(Bucket="passed")
        while running[0].poll() is None:
            with suppress(EndpointConnectionError, ClientError):  # it is starting
                client.head_bucket(Bucket="passed")
                break
        for key in keys:
            client.put_object(Bucket="passed", Key=key, Body=os.urandom(2_000_000), Metadata={"a_b": "1", "a.b": "2"})
            assert client.get_object(Bucket="passed", Key=key)["ContentLength"] == 2_000_000
        assert {each["Key"] for each in direct.list_objects_v2(Bucket="passed")["Contents"]} == set(keys)

    yield check
    for process in running:
        process.terminate()
        process.wait()
    for key in keys:
        direct.delete_object(Bucket="passed", Key=key)
    direct.delete_bucket(Bucket="passed")


def test_nginx_forwards_requests_with_the_documented_settings(endpoint, nginx, check_proxy, tmp_path):
    port = draw_base_port()
    folders = " ".join(f"{name}_temp_path {tmp_path}/{name};" for name in ("proxy", "fastcgi", "uwsgi", "scgi"))
    site = re.sub(r" *ssl_.*\n", "", documented("nginx", endpoint)).replace("443 ssl", f"127.0.0.1:{port}")
    assert "proxy_buffering off" in site, "or downloads reach the proxy's disk"
    (tmp_path / "nginx.conf").write_text(
        f"""user {getpass.getuser()}; daemon off; pid {tmp_path}/pid; error_log stderr; events {{}}
        http {{ access_log off; client_body_temp_path {tmp_path}/body; {folders} {site} }}"""
    )
    check_proxy(port, nginx, "-c", tmp_path / "nginx.conf")


def test_caddy_forwards_requests_with_the_documented_settings(endpoint, caddy, check_proxy, tmp_path):
    port = draw_base_port()
    site = documented("caddy", endpoint).replace("s3.example.org {", f"http://127.0.0.1:{port} {{\nbind 127.0.0.1")
    (tmp_path / "Caddyfile").write_text("{\nadmin off\nauto_https off\n}\n" + site)
    check_proxy(port, caddy, "run", "--config", tmp_path / "Caddyfile")


def test_traefik_forwards_requests_if_it_does_not_sanitize_paths(endpoint, traefik, check_proxy, tmp_path):
    port = draw_base_port()
    service = {"loadBalancer": {"servers": [{"url": endpoint.url}]}}
    routes = {"routers": {"s3": {"rule": "PathPrefix(`/`)", "service": "s3"}}, "services": {"s3": service}}
    (tmp_path / "routes.yml").write_text(json.dumps({"http": routes}))
    quiet = ("--global.checkNewVersion=false", "--global.sendAnonymousUsage=false")
    entry = (f"--entryPoints.s3.address=127.0.0.1:{port}", "--entryPoints.s3.http.sanitizePath=false")
    check_proxy(port, traefik, *quiet, *entry, f"--providers.file.filename={tmp_path}/routes.yml")


def test_the_documented_python_for_boto3_works(endpoint, of_photos, here):
    (here / "example.py").write_text(documented("boto3", endpoint))
    assert "2024/a.jpg" in shell(of_photos, here, shlex.join([sys.executable, "example.py"]))


def test_the_documented_python_for_s3fs_works(endpoint, of_photos, s3fs, here):
    (here / "example.py").write_text(documented("s3fs", endpoint))
    assert "photos/b.jpg" in shell(of_photos, here, shlex.join([s3fs, "example.py"]))
