"""The most common procedures of docs/emergencies.md, on four real nodes. `make emergencies` runs all the others."""

from importlib import import_module
from pathlib import Path

from tests.support.emergencies import (
    FOLLOWED,
    PROCEDURES,
    advised,
    eventually,
    follows,
    invitation_in,
    site,  # noqa: F401
)

NO_PROCEDURES = ("What happened?", "What happened", "Disasters", "What cannot be saved")


def test_every_procedure_and_console_block_of_the_page_has_a_test():
    for path in (Path(__file__).parents[1] / "emergencies").glob("test_*.py"):
        import_module(f"tests.emergencies.{path.stem}")
    on_the_page = {title: len(procedure.blocks) for title, procedure in PROCEDURES.items()}
    assert on_the_page == dict.fromkeys(NO_PROCEDURES, 0) | FOLLOWED


@follows("Most voters are lost, and at least one is left", blocks=1)
@follows("A node that was offline during `force-quorum`")
def test_most_voters_are_lost_and_an_offline_survivor_knows_a_newer_file(site):
    """Takes some seconds, because real nodes must notice that others are gone."""
    desk, attic, cellar, shed = site.cluster()
    desk.stop()
    attic.store("newer")
    eventually(lambda: shed.reads("newer"))
    attic.await_health("DEGRADED")
    eventually(lambda: attic.attempt("dfs-core health --items")[1].count("AT RISK") == 0)
    shed.stop()
    attic.crash()
    cellar.crash()
    desk.start()
    desk.await_output("dfs-core status", "no majority of the voters can be reached")
    output = desk.follow_block("Most voters are lost, and at least one is left")
    assert "no reachable copy: photos/film" in output and "Type 'yes'" in output
    desk.await_ready()
    shed.start()
    eventually(desk.reads)
    assert not desk.reads("newer")
    desk.await_output("dfs-core status", "shed knows 1 file")
    status = shed.await_output("dfs-core status", "shed knows 1 file")
    listing = shed.run(advised(status, "recovery files").replace("SHEET", "sheet.txt"))
    assert "catalog.given-up-1.sqlite" in listing
    shed.run(shed.run(listing.splitlines()[-1]).splitlines()[-1])
    assert desk.reads("newer")
    assert "knows 1 file" in desk.follow("recovery lift")
    eventually(lambda: not any("knows" in alarm for each in (desk, shed) for alarm in each.status()["alarms"]))
    desk.follow("service remove")
    desk.stop()
    desk.follow("service install")
    assert desk.reads()


@follows("A node exits with code 15")
@follows("A rejected node", blocks=1)
def test_a_rejected_node_rejoins_with_the_last_copies_of_a_file(site):
    """Takes some seconds, because real nodes start and count their copies."""
    desk, _, _, shed = site.cluster(copies=1)
    shed.stop()
    shed.run("cp -a node backup")
    for _ in range(2):
        shed.start()
        eventually(desk.reads)
        shed.stop()
    shed.run("rm -r node && mv backup node")
    for _ in range(2):
        shed.run("dfs-core node", code=15)
    assert "rejected" in shed.follow("status", code=15)
    assert not desk.reads()
    output = shed.follow_block("A rejected node", INVITATION=invitation_in(desk.follow("invite")))
    eventually(desk.reads)
    desk.run(advised(output, "remove"))
    desk.await_health()
    assert desk.reads() and shed.status()["name"] == "shed"
