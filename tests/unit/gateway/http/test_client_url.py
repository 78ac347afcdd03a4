"""A gateway that listens on all addresses announces a host that its certificate names."""

import pytest

from dfs_core.gateway.http.client_url import url_for_clients
from tests.support.certificates import self_signed


@pytest.mark.parametrize(
    ("listens", "names", "announced"),
    [
        ("0.0.0.0", "nas", "nas"),
        ("0.0.0.0", "192.168.1.10", "192.168.1.10"),
        ("[::]", "localhost *.example.org 127.0.0.1 fd00::1", "[fd00::1]"),
        ("0.0.0.0", "*.example.org", "0.0.0.0"),
        ("0.0.0.0", "", "0.0.0.0"),
        ("127.0.0.1", "nas", "127.0.0.1"),
    ],
)
def test_a_wildcard_address_is_replaced_by_a_host_from_the_certificate(tmp_path, listens, names, announced):
    pem = self_signed(tmp_path, names.split())
    assert url_for_clients(f"https://{listens}:7480", pem) == f"https://{announced}:7480"
