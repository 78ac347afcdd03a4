"""A real node in a network namespace, whose interface gets the shared address as keepalived would add it."""

import json
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

OWN, SHARED, VPN = "192.0.2.10", "192.0.2.100", "198.51.100.10"
NETWORK = f"""
    ip link set lo up
    ip link add lan type veth peer name vpn
    ip address add {OWN}/24 dev lan && ip link set lan up
    ip address add {VPN}/24 dev vpn && ip link set vpn up
    echo ready
    read until_input_ends
"""
DFS = (sys.executable, "-m", "dfs_core")


@pytest.mark.needs("root", "ip", "curl")
def test_gateways_serve_the_address_once_it_arrives_and_it_never_becomes_the_machines_own(tmp_path, monkeypatch):
    monkeypatch.setenv("DFS_DATA_DIR", str(tmp_path / "node"))
    monkeypatch.setenv("DFS_MDNS", "off")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["unshare", "--net", "sh", "-ec", NETWORK], **pipes) as network:
        assert network.stdout.readline() == "ready\n"
        inside = ("nsenter", "--net", "--target", str(network.pid))

        def run(*words):
            return subprocess.run([*inside, *words], capture_output=True, text=True, check=False).stdout

        def until(*words, has):
            end = time.monotonic() + 60
            while has not in (found := run(*words)):
                assert time.monotonic() < end, f"{words} never had {has!r}: {found}"
                time.sleep(0.2)
            return found

        @contextmanager
        def node(**settings):
            for name, value in settings.items():
                monkeypatch.setenv(f"DFS_{name.upper()}", value)
            with subprocess.Popen([*inside, *DFS, "node"]) as process:
                try:
                    yield
                finally:
                    process.terminate()

        def authority_at(host, port):
            url = f"https://{host}:{port}/.authority.crt"
            pem = until("curl", "--noproxy", "*", "--insecure", url, has="CERTIFICATE")
            (tmp_path / "installed").write_text(pem)
            assert run("curl", "--noproxy", "*", "--cacert", tmp_path / "installed", url) == pem
            return pem

        run(*DFS, "init", "--listen", "0.0.0.0:7420", "--capacity", "1G")
        with node(drive=f"{OWN}:7443", s3="0.0.0.0:7480"):
            own = authority_at(OWN, 7443), authority_at(OWN, 7480)
            for taken in (OWN, VPN):
                run(*DFS, "shared-address", "set", taken)
                assert not json.loads(run(*DFS, "shared-address", "--json"))["address"]
            run(*DFS, "shared-address", "set", SHARED)
            until(*DFS, "shared-address", has=f"https://{SHARED}:7443 on")
            run("ip", "address", "add", f"{SHARED}/24", "dev", "lan")
            installed = authority_at(SHARED, 7443)
            assert authority_at(SHARED, 7480) == installed
            assert (authority_at(OWN, 7443), authority_at(OWN, 7480)) == own
        with node(drive=f"{VPN}:7443"):
            assert authority_at(SHARED, 7480) == installed
            authority_at(VPN, 7443)
            assert not run("curl", "--noproxy", "*", "--insecure", f"https://{SHARED}:7443/.authority.crt")
            assert sorted(json.loads(run(*DFS, "status", "--json"))["advertise"]) == [f"{OWN}:7420", f"{VPN}:7420"]
        assert not [path for path in tmp_path.glob("node/certificates/*/hosts") if SHARED in path.read_text()]
