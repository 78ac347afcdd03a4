"""Which nodes get a common zone because they share a machine, and which of them must wait for the owner."""

from dataclasses import replace

import pytest

from dfs_core.model.ids import NodeId
from dfs_core.model.members.machine_zones import zone_changes
from dfs_core.model.members.member import Member

MADE = "machine-0123abcd"


@pytest.mark.parametrize(
    ("nodes", "automatic", "accepted"),
    [
        # A node is "kernel/address/zone". Its kernel is unknown if empty, and a "!" marks a node of an older cluster.
        # The results have a zone for each node: "-" is none, and "*" and "+" are generated ones.
        ("a/1/ b/2/ c/3/", "- - -", "- - -"),
        ("a/1/ b/2/ a/1/", "* - *", "* - *"),
        ("a/1/ b/2/ a/1/ b/2/", "* + * +", "* + * +"),
        ("a/1/ b/1/ c/1/", "- - -", "- - -"),  # one private address at three homes
        ("a/1/ b/2/ a/3/", "* - *", "* - *"),  # containers
        ("a/1/ a/1/ a/1/", "- - -", "- - -"),  # a local cluster
        ("a/1/ a/1/ /1/", "- - -", "- - -"),
        ("a/1/ a/2/ a/1/", "* - *", "* - *"),
        ("a/1/ /2/ a/1/", "* - *", "* - *"),
        (f"a/1/{MADE} /2/ a/3/{MADE}", "* - *", "* - *"),  # the only other machine is off
        (f"a/1/{MADE} b/2/ /1/{MADE}", "* - *", "* - *"),
        (f"a/1/{MADE} b/2/ c/3/{MADE}", "* - -", "* - -"),  # a disk was moved
        (f"a/1/{MADE} b/2/ b/2/{MADE}", "* + +", "* + +"),
        ("a/1/home b/2/home a/1/", "home home home", "home home home"),
        (f"a/1/{MADE} b/2/ a/1/home", "home - home", "home - home"),
        ("a/1/home b/2/ a/1/attic", "home - attic", "home - home"),
        ("!a/1/ !b/2/ !a/1/", "- - -", "* - *"),
        ("!a/1/home !b/2/ !a/1/", "home - -", "home - home"),
        ("!a/1/ !b/2/ a/1/", "* - *", "* - *"),
        ("!a/1/ !b/2/ !a/1/ a/1/", "- - - *", "* - * *"),
    ],
)
def test_the_nodes_of_one_machine_end_in_one_zone(nodes, automatic, accepted):
    words = {NodeId(bytes([number]) * 32): word for number, word in enumerate(nodes.split())}
    fields = {node: word.lstrip("!").split("/") for node, word in words.items()}
    members = {node: Member(node, b"", "full", fields[node][2], 1, "joined", (), node.digest[0]) for node in words}
    kernels = {node: each[0] for node, each in fields.items() if each[0]}
    hosts, new = {node: each[1] for node, each in fields.items()}, [node for node in words if words[node][0] != "!"]
    for expected, is_accepted in ((automatic, False), (accepted, True)):
        for change in zone_changes(members.values(), kernels, hosts, new):
            if change.is_automatic or is_accepted:
                members[change.node] = replace(members[change.node], zone=change.zone)
        zones = [each.zone for each in members.values()]
        marks = dict(zip(dict.fromkeys(zone for zone in zones if zone.startswith("machine-")), "*+", strict=False))
        assert " ".join(marks.get(zone, zone or "-") for zone in zones) == expected
        left = zone_changes(members.values(), kernels, hosts, new)
        assert not any(change.is_automatic or is_accepted for change in left)
