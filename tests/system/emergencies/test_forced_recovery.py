"""The sections about `force-quorum`, on four real nodes."""

import pytest

from tests.support.autolock import also_with_autolock
from tests.support.emergencies import advised, follows
from tests.support.waiting import eventually_sync


@follows("Most voters are lost, and at least one is left", blocks=1)
@follows("A node that was offline during `force-quorum`")
@pytest.mark.timeout(300)
@also_with_autolock
def test_most_voters_are_lost_and_an_offline_survivor_knows_a_newer_file(site):
    """Takes some seconds, because real nodes must notice that others are gone."""
    desk, attic, cellar, shed = site.cluster()
    desk.stop()
    attic.await_leader()
    attic.run("dfs-core settings copies 4")  # so that no chunk of the next file is on the lost voters only
    attic.store("newer")
    attic.await_output("dfs-core health --items", r"(?m)^newer .* 3$")
    shed.stop()
    attic.crash()
    cellar.crash()
    desk.start()
    desk.await_output("dfs-core status", "no majority of the voters can be reached")
    output = desk.follow_block("Most voters are lost, and at least one is left")
    assert "no reachable copy: photos/film" in output and "Type 'yes'" in output
    desk.await_ready()
    shed.start()
    eventually_sync(desk.reads)
    assert not desk.reads("newer")
    desk.await_output("dfs-core status", "shed knows 1 file")
    status = shed.await_output("dfs-core status", "shed knows 1 file")
    shed.await_leader()  # its return causes an election, during which `recovery files` cannot compare with the cluster
    listing = shed.run(advised(status, "recovery files").replace("SHEET", "sheet.txt").replace("NODE", desk.address))
    assert "catalog.given-up-1.sqlite" in listing
    shed.run(shed.run(listing.splitlines()[-1]).splitlines()[-1])
    assert desk.reads("newer")
    eventually_sync(lambda: not any("knows" in alarm for each in (desk, shed) for alarm in each.status()["alarms"]))
    assert "the recovery has removed attic, cellar" in desk.follow("recovery lift")
