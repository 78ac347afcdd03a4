"""Take the steps on the page of a theft or a recovery."""

import re

from tests.support.waiting import eventually_sync
from tests.system.emergencies.dashboard.screen import MENU, RETURN, Screen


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


def review(screen: Screen, heading: str, problem: str, *, shows: str = "") -> None:
    """Take the review, which must show the pattern `shows`. Enter must not confirm it."""
    screen.step(heading, "Review the cluster", f"{MENU}|All is checked")
    if MENU in screen.text:
        screen.enter("All is checked")
    if "Say when" in screen.text:
        screen.sees("not checked until you say when it happened")
        screen.press("\t")
    screen.sees(shows)
    screen.enter("Enter does not confirm")
    answer(screen, "All is checked", "everything is checked")
    screen.leave_page()
    finished(screen, problem)


def replace_secret_and_sheet(screen: Screen) -> None:
    screen.step("Theft, step 2 of 5", "Replace the secret")
    screen.choose("Replace the secret", "locks out none of your machines")
    screen.enter("Enter does not confirm this")
    screen.press("y")
    screen.comes_back()
    screen.leave_page()
    finished(screen, "a thief may know the cluster's secret")
    screen.step("Theft, step 3 of 5", "Keep the new recovery sheet", "Show it")
    answer(screen, "Show it", "It is kept safe")
    answer(screen, "It is kept safe", "Confirmed")
    finished(screen, "needs a new recovery sheet")


def get_files_back(screen: Screen, only: str = "", shows: str = "") -> None:
    """Go from a chosen snapshot to the stored files. The question before they are stored `shows` this pattern."""
    screen.sees("Which folder")
    screen.type(only, "new folder in this one")
    screen.enter("stores nothing yet")
    screen.enter("paste the recovery sheet")
    screen.paste((screen.machine.home / "sheet.txt").read_text())
    screen.enter("Done. Press enter")
    screen.enter(f"Store the files again.*{shows}")
    screen.press("y")
    screen.comes_back()


def _owners_word(screen: Screen, number: int, step: str, label: str, problem: str) -> None:
    """End `step` on the page, whose first open step has `number`."""
    screen.step(f"Recovery, step {number} of 7", step)
    screen.choose(label, "does not remind you")
    answer(screen, label, f"Noted: {label}")
    screen.leave_page()
    finished(screen, problem)


def finish_recovery(screen: Screen, *, restored: bool = False, is_replaced: bool = True) -> None:
    """Take the steps after `force-quorum` or a restore, and lift.

    After a restore, `lift` asks for the owner's word. Otherwise the owner gives it step by step, on the page.
    """
    if restored:
        _owners_word(screen, 1, "Set up alerts", "Skip this step", "sends no alerts")
        _lift_with_open_steps(screen)
        return
    review(screen, "Recovery, step 1 of 7", "may have undone", shows="set the expected backups again")
    screen.step("Recovery, step 1 of 7", "Locate", "Where are the lost machines")
    answer(screen, "Destroyed", "nobody else has them")
    screen.leave_page()
    finished(screen, "the recovery has removed")
    if not is_replaced:
        _owners_word(screen, 3, "Replace the lost machines", "Skip this step", "and had")
    screen.to_do("Recovery, step 7 of 7", "enter: Check the files / Resume deleting .* nothing is missing")
    screen.enter("▸ Check the files")
    screen.choose("Resume deleting", "Type checked")
    screen.enter("nothing was changed")
    screen.type("checked", rf"\[y/N\]|{RETURN}")
    if RETURN not in screen.text:  # the command knows of lost files or an offline node
        screen.type("y")
    screen.comes_back()
    finished(screen, "nothing is deleted")


def _lift_with_open_steps(screen: Screen) -> None:
    screen.step("Recovery, step 1 of 7", "Check the files")
    screen.choose("Resume deleting", "recovery lift")
    screen.enter("Type 'no' if not")
    screen.type("no", r"access keys:.*\[y/N\]")
    screen.type("y")
    screen.comes_back()
    finished(screen, "the recovery has removed", "may have undone", "newer files", "nothing is deleted")
