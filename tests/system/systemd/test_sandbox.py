"""The sandbox of the package's unit refuses nothing that ordinary work needs.

A refused system call only returns an error, and code with a fallback then silently becomes slower. Here it kills the
process instead.
"""

import json
import os
import subprocess

import pytest
from PIL import Image

from . import manual
from .checks import install, process_of
from .images import DEBIAN_12, DEBIAN_13
from .machines import SHARE, Machine

DATA = "/mnt/data/dfs"  # on ext4
FILM_BYTES = 64 << 20
GATEWAYS = 's3 = "127.0.0.1:7480"\ndrive = "127.0.0.1:7443"'
COMMANDS = (
    "put -r /etc/ssh",
    "get -r ssh -o /mnt/data/copy",
    "mv -r ssh moved",
    "verify moved/ssh_config",
    "rm -r --purge --yes moved",
    "free --yes",
    "status",
)


@pytest.fixture(scope="module", params=[DEBIAN_12, DEBIAN_13])
def machine(network, request) -> Machine:
    machine = network.boot(request.param, request.param)
    install(machine)
    drop_in = "/etc/systemd/system/dfs.service.d"
    machine.run(f"mkdir -p {drop_in}; printf '[Service]\\nSystemCallErrorNumber=\\n' >{drop_in}/strict.conf")
    machine.run("systemctl daemon-reload; apt install curl")
    machine.run(f"dfs-core init --system --data-dir {DATA}")
    machine.run(f"printf '%s\\n' '{GATEWAYS}' \"$(cat {DATA}/node.toml)\" >{DATA}/node.toml")
    machine.login(manual.RESTART_SYSTEM_NODE)
    return machine


def cached_share(machine: Machine, files: str) -> float:
    """Return how much of a film is in the page cache, by the files that `find` selects."""
    paths = [machine.root + path for path in machine.run(f"find {files} -type f -size +1M").splitlines()]
    assert paths
    sizes = subprocess.check_output(["fincore", "--bytes", "--noheadings", "--output=RES", *paths])
    return sum(map(int, sizes.split())) / FILM_BYTES


def test_a_first_download_is_read_and_written_directly(machine):
    machine.run(f"cd /mnt/data; head -c {FILM_BYTES} /dev/urandom >film; dfs-core put film; sync")
    machine.run(f"find {DATA} -type f -size +1M -exec dd if={{}} iflag=nocache count=0 ';'")
    chunks = f"{DATA} -path '*/chunks/*'"
    assert cached_share(machine, chunks) < 0.05
    machine.run("cd /mnt/data; dfs-core get film -o back")
    assert cached_share(machine, chunks) < 0.3  # chunks below 2 MiB take the cache
    assert cached_share(machine, "/mnt/data/back") < 0.5
    machine.run("cmp /mnt/data/film /mnt/data/back")


def test_no_system_call_of_the_node_or_its_gateways_is_refused(machine, network):
    Image.frombytes("RGB", (1200, 1200), os.urandom(3 * 1200 * 1200)).save(network.share / "photo.png")
    node = process_of(machine, "dfs")
    machine.run("dfs-core mkdir family")
    key = json.loads(machine.run("dfs-core access create anna --bucket family --json"))
    s3 = f"curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u {key['access_key_id']}:{key['secret_access_key']}"
    s3 += " -H x-amz-content-sha256:UNSIGNED-PAYLOAD http://127.0.0.1:7480/family"
    drive = f"curl -fsS -u anna:{key['secret_access_key']} http://127.0.0.1:7443/family"
    for gateway, name in ((s3, "one.png"), (drive, "two.png")):
        machine.soon(f"{gateway}/{name} -T {SHARE}/photo.png")
        machine.run(f"{gateway}/{name} | cmp - {SHARE}/photo.png")
    for query in ("/one.png?picture=320", "/?list", "/?zip"):
        machine.run(f"{drive}{query} -o /dev/null")
    for command in COMMANDS:
        machine.run(f"dfs-core {command}")
    machine.attempt("dfs-core doctor")
    assert process_of(machine, "dfs") == node
    machine.run("systemctl stop dfs")
    journal = machine.run("journalctl --quiet --unit=dfs")
    assert not any(word in journal for word in ("/SYS", "code -31")), journal
