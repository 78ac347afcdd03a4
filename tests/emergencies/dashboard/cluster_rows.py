"""The rows in which this machine's node runs, and others have failed."""

from tests.emergencies.dashboard.table import cluster, row


@row("A machine is dead")
def a_dead_machine(site, dashboard):
    desk, attic, _ = cluster(site, "full", "full")
    attic.crash()
    screen = dashboard(desk)
    screen.sees("attic is down")
    screen.to_do("attic")
    screen.choose("Add a machine", r"\(\*\) full")
    screen.enter()
    site.machine("new").join(screen.invitation())
    screen.sees("It holds its share")
    screen.enter("Remove attic")
    screen.type("attic", "Removed attic")
    return screen
