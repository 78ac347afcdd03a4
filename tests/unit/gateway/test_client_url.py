"""A gateway that listens on all addresses announces a host that its certificate names."""

import subprocess

import pytest

from dfs_core.gateway.client_url import url_for_clients


@pytest.mark.parametrize(
    ("listens", "names", "announced"),
    [
        ("0.0.0.0", "DNS:nas", "nas"),
        ("0.0.0.0", "IP:192.168.1.10", "192.168.1.10"),
        ("[::]", "DNS:localhost,DNS:*.example.org,IP:127.0.0.1,IP:fd00::1", "[fd00::1]"),
        ("0.0.0.0", "DNS:*.example.org", "0.0.0.0"),
        ("0.0.0.0", "", "0.0.0.0"),
        ("127.0.0.1", "DNS:nas", "127.0.0.1"),
    ],
)
def test_a_wildcard_address_is_replaced_by_a_host_from_the_certificate(tmp_path, listens, names, announced):
    create = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=nas", "-keyout", "/dev/stdout"]
    create += ["-addext", f"subjectAltName={names}"] * bool(names)
    pem = tmp_path / "gateway.pem"
    pem.write_bytes(subprocess.run(create, check=True, capture_output=True).stdout)
    assert url_for_clients(f"https://{listens}:7480", pem) == f"https://{announced}:7480"
