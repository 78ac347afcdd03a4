"""Validation of members and addresses, and what each role and state allows."""

from dataclasses import replace

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.limits import ADDRESSES_MAX, CAPACITY_BYTES_MAX, CERTIFICATE_BYTES_MAX, ZONE_BYTES_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import ROLES, STATES, Member, is_local_only, split_host_port

FULL = Member(NodeId(bytes(32)), b"certificate", "full", "attic", 10**12, "joined", ("192.168.1.4:3000",), 7)


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("state", STATES)
def test_role_and_state_decide_who_holds_chunks_and_secrets(role, state):
    member = replace(FULL, role=role, state=state)
    assert member.placed is (role in ("full", "vault") and state == "joined")
    assert member.holds_secrets is (role == "full" and state != "removed")
    assert member.listed is (state != "removed")


def test_a_removed_member_never_returns():
    removed = FULL.with_state("out").with_state("removed")
    with pytest.raises(InvalidInput, match="cannot be used again"):
        removed.with_state("joined")


@pytest.mark.parametrize(
    "change",
    [
        {"role": "king"},
        {"state": "asleep"},
        {"zone": "x" * (ZONE_BYTES_MAX + 1)},
        {"zone": "at\x1b[2Jtic"},
        {"zone": " attic"},
        {"zone": "\ud800"},
        {"capacity": -1},
        {"capacity": CAPACITY_BYTES_MAX + 1},
        {"certificate": bytes(CERTIFICATE_BYTES_MAX + 1)},
        {"addresses": ("nowhere",)},
        {"addresses": ("a:1", "a:1")},
        {"addresses": tuple(f"a:{n}" for n in range(1, ADDRESSES_MAX + 2))},
    ],
    ids=str,
)
def test_invalid_members_are_refused(change):
    with pytest.raises(InvalidInput):
        replace(FULL, **change)


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:3000", "127.0.0.1", 3000),
        ("nas.local:1", "nas.local", 1),
        ("my_host-2:65535", "my_host-2", 65535),
        ("[fe80::1]:7000", "fe80::1", 7000),
        ("[::]:7000", "::", 7000),
        ("[fe80::1%eth0]:7000", "fe80::1%eth0", 7000),
        ("example.org.:80", "example.org.", 80),
    ],
)
def test_an_address_is_host_and_port(text, host, port):
    assert split_host_port(text) == (host, port)


@pytest.mark.parametrize(
    "text",
    [
        "", ":", "a", "a:", ":1", "a:0", "a:65536", "a:01", "a:+1", "a:1_0", "a:１", "a b:1", "a;b:1", "-a:1", "a-:1",
        "a..b:1", ".:1", "a:1\n", "x" * 254 + ":1", "ä:1", "fe80::1:7000", "[fe80::1]", "[nas]:1", "[]:1",
        "[::1%e;reboot]:1",
    ],
)  # fmt: skip
def test_an_invalid_address_is_refused(text):
    with pytest.raises(InvalidInput, match="expected HOST:PORT"):
        split_host_port(text)


@pytest.mark.parametrize(
    ("address", "only"),
    [
        ("127.0.0.1:7420", True),
        ("127.8.9.1:1", True),
        ("[::1]:7420", True),
        ("0.0.0.0:7420", True),
        ("localhost:7420", True),
        ("nas.localhost:7420", True),
        ("192.168.1.5:7420", False),
        ("[fd00::1]:7420", False),
        ("localhost.example.org:7420", False),
    ],
)
def test_addresses_valid_on_this_machine_only_are_recognised(address, only):
    assert is_local_only(address) is only
