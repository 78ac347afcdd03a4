"""Take the steps that "To do" lists after a theft or a recovery."""

import re

from tests.emergencies.dashboard.screen import MENU, RETURN, Screen
from tests.support.waiting import eventually_sync


def answer(screen: Screen, label: str, then: str) -> None:
    """Press the key that the open question shows for `label`."""
    screen.press(screen.sees(rf"\b(\w) {label}")[1], then)


def finished(screen: Screen, *steps: str) -> None:
    """Wait until the `steps`, patterns for their summaries, have ended. No step that ended earlier may be listed."""
    ended = screen.machine.site.finished_steps

    def have_ended() -> bool:
        listed = [each["summary"] for each in screen.machine.status()["problems"]]
        assert not [each for each in listed for step in ended if re.search(step, each)], "a finished step is listed"
        return not any(re.search(step, each) for each in listed for step in steps)

    eventually_sync(have_ended)
    ended.update(steps)


def check_cluster(screen: Screen, problem: str, pages: int, *, theft: str = "", names: str = "") -> None:
    """Take a review. If the owner gives the time of the `theft`, its last page must show the pattern `names`."""
    screen.to_do(problem, f"{MENU}|Check 1 of")
    if MENU in screen.text:
        screen.choose("Check the cluster", "Check 1 of")
    for page in range(2, pages + 1):
        screen.enter(f"Check {page} of {pages}")
    if theft:
        screen.sees("Not checked yet")
        screen.enter("When did it happen")
        screen.type("some day", "nvalid time")
        screen.type(theft, names)
    answer(screen, "All is checked", "everything is checked")
    finished(screen, problem)


def replace_secret_and_sheet(screen: Screen) -> None:
    screen.to_do("a thief may know the cluster's secret")
    screen.choose("Replace the secret", "locks out none of your machines")
    screen.enter("Enter does not confirm this")
    screen.press("y")
    screen.comes_back()
    finished(screen, "a thief may know the cluster's secret")
    screen.to_do("needs a new recovery sheet", "It is kept safe")
    answer(screen, "It is kept safe", "Confirmed")
    finished(screen, "needs a new recovery sheet")


def get_files_back(screen: Screen, snapshot: str, only: str = "") -> None:
    """Go from the first question of "Get files back" to the stored files. `snapshot` must be selected by default."""
    sheet = (screen.machine.home / "sheet.txt").read_text()
    screen.enter("paste the recovery sheet")
    screen.paste(sheet)
    screen.enter(rf"▸ [\d :-]+ {snapshot}")
    screen.enter("Which folder")
    screen.type(only, "new folder in this one")
    screen.enter("asks for the sheet again")
    screen.enter("paste the recovery sheet")
    screen.paste(sheet)
    screen.enter("Done. Press enter")
    screen.enter("Store the files again")
    screen.press("y")
    screen.comes_back()


def _owners_word(screen: Screen, problem: str, label: str) -> None:
    screen.to_do(problem)
    screen.choose(label, "does not remind you")
    answer(screen, label, f"Noted: {label}")
    finished(screen, problem)


def finish_recovery(screen: Screen, *, restored: bool = False, skipped: tuple[str, ...] = ()) -> None:
    """Take the steps after `force-quorum` or a restore that need only the owner's word, and then lift.

    `skipped` are patterns for other open steps, such as "and had" if the lost nodes are not replaced.
    """
    screen.to_do("the recovery has removed", "Where are the lost machines")
    answer(screen, "Destroyed", "nobody else has them")
    finished(screen, "the recovery has removed")
    check_cluster(screen, "may have undone", pages=3)
    for problem in skipped:
        _owners_word(screen, re.escape(problem), "Skip this step")
    if restored:
        _owners_word(screen, "newer files", "They are uploaded")
        _owners_word(screen, "sends no alerts", "Skip this step")
    screen.press("C", "esc closes")
    screen.select("nothing is deleted")
    screen.sees("enter: Check the files / Resume deleting")
    screen.enter("▸ Check the files")
    screen.choose("Resume deleting", "Type checked")
    screen.enter("nothing was changed")
    screen.type("checked", rf"\[y/N\]|{RETURN}")
    if RETURN not in screen.text:  # the command knows of lost files or an offline node
        screen.type("y")
    screen.comes_back()
    finished(screen, "nothing is deleted")
