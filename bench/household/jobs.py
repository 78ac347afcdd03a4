"""The jobs in the order of a household's life. A resumed run repeats the interrupted job, so each must allow that."""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from bench.household.files import ONE_YEAR, compare, write
from bench.household.household import Household
from bench.household.machines import CAPACITY, wait_until
from dfs_core.errors import DfsError

IDLE_S = 10
HEALTH_POLL_S = 2
SAVE_BYTES = 5000
YEAR_KEY = f"home/{ONE_YEAR}"

Step = Callable[[Household], None]


@dataclass(frozen=True)
class Job:
    """Work that is measured, and may return a note. The steps `before` and `after` it are not measured.

    A job is `small` if its cost must not grow with the number of files. It runs several times, and the median counts.
    """

    title: str
    work: Callable[[Household], str | None]
    before: tuple[Step, ...] = ()
    after: tuple[Step, ...] = ()
    small: bool = False


def create_cluster(home: Household) -> None:
    home.desk.create("init")
    home.nas.join(home.desk)
    home.old.join(home.desk)
    home.vault.join(home.desk, "vault")
    home.print_sheet()
    home.wait_until_healthy()


def write_originals(home: Household) -> None:
    write(home.source / "home", home.files.originals())


def upload(home: Household) -> str:
    polls = unhealthy = 0
    home.sample_progress()
    with ThreadPoolExecutor(1) as pool:
        put = pool.submit(home.desk.dfs, "put", "-r", "-q", home.source / "home")
        while wait([put], HEALTH_POLL_S).not_done:
            polls += 1
            unhealthy += not _is_healthy(home)
            with suppress(DfsError):
                home.sample_progress()
        put.result()
    home.sample_progress()
    return f"not HEALTHY in {unhealthy} of {polls} polls"


def _is_healthy(home: Household) -> bool:
    try:
        return home.desk.health().state == "HEALTHY"
    except DfsError:
        return False


def first_restore_point(home: Household) -> str:
    home.back_up()
    home.wait_until_healthy()
    with home.desk.client() as client:
        catalog_bytes = client.snapshots().snapshots[-1].size
    return f"catalog of {catalog_bytes / 1e6:,.0f} MB"


def upload_again(home: Household) -> None:
    home.desk.dfs("put", "-r", "-q", home.source / "home")


def sync(home: Household) -> None:
    home.desk.dfs("sync", "-q", home.source / "home", "home")


def list_all(home: Household) -> None:
    listing = home.desk.dfs("ls", "-l", "home/").output
    _expect_lines(listing, "home/", home.files.count)


def _expect_lines(listing: Path, text: str, expected: int) -> None:
    with listing.open() as lines:
        found = sum(text in line for line in lines)
    if found != expected:
        raise RuntimeError(f"{found:,} files are listed instead of {expected:,}")


def idle(home: Household) -> None:
    time.sleep(IDLE_S)


def save(home: Household) -> None:
    letter = home.source / "letter.txt"
    letter.write_bytes(os.urandom(SAVE_BYTES))
    home.desk.dfs("put", "-q", letter)


def save_and_back_up(home: Household) -> str:
    received_before, sent_before = _vault_traffic(home)
    save(home)
    home.back_up()
    received, sent = _vault_traffic(home)
    return f"{(received - received_before) / 1e6:.2f} MB to the vault, {(sent - sent_before) / 1e6:.2f} MB from it"


def _vault_traffic(home: Household) -> tuple[int, int]:
    peers = home.vault.status().peers
    return sum(peer.received_bytes for peer in peers), sum(peer.sent_bytes for peer in peers)


def edit_documents(home: Household) -> None:
    write(home.source / "home", home.files.edited())


def delete_year(home: Household) -> None:
    home.desk.dfs("rm", "-r", "--force", "--yes", YEAR_KEY)


def list_deleted(home: Household) -> None:
    listing = home.desk.dfs("ls", "--deleted", f"{YEAR_KEY}/").output
    _expect_lines(listing, YEAR_KEY, sum(1 for _ in home.files.one_year()))


def undelete_year(home: Household) -> None:
    home.desk.dfs("restore", "-r", YEAR_KEY)


def shorten_history(home: Household) -> None:
    def has_expired() -> bool:
        save(home)  # versions age in log time, which stands still without changes
        time.sleep(2)
        status = home.desk.status()
        return status.versions <= status.keys + 2  # the last saves are too young

    home.desk.dfs("settings", "history_versions", "1", "--yes")
    home.desk.dfs("settings", "history_ms", "1s", "--yes")
    home.desk.dfs("settings", "removed_ms", "1s", "--yes")
    wait_until(has_expired, "the expiry of old versions")


def store_unwanted(home: Household) -> None:
    write(home.source, home.files.unwanted())
    home.desk.dfs("put", "-r", "-q", home.source / "unwanted", "--prefix", "home/")


def purge(home: Household) -> None:
    home.desk.dfs("rm", "-r", "--force", "--purge", "--yes", "home/unwanted")
    home.desk.dfs("free", "--yes")


def rotate(home: Household) -> None:
    home.desk.dfs("rotate")
    home.print_sheet()
    home.back_up()


def lose_a_node(home: Household) -> None:
    home.old.destroy()


def replace_node(home: Household) -> None:
    home.spare.join(home.desk)
    members = [peer.name for peer in home.desk.status().peers if peer.member_state != "removed"]
    if home.old.name in members:
        home.desk.dfs("remove", home.old.name, "--yes", "--force")
    home.wait_until_healthy()


def drain(home: Household) -> None:
    home.desk.dfs("drain", home.nas.name, "--yes")
    home.wait_until_healthy()


def drill(home: Household) -> None:
    home.desk.dfs("recovery", "drill", home.sheet)


def list_snapshots(home: Household) -> None:
    home.desk.dfs("recovery", "files", home.sheet, "--from", home.vault.address)


def new_output(home: Household) -> None:
    """Choose an empty folder for a download. Emptying the last one could take longer than the job itself."""
    home.output = Path(tempfile.mkdtemp(prefix="output-", dir=home.folder))


def recover_year(home: Household) -> None:
    selection = ("--at", "1s", "--only", YEAR_KEY, "--to", home.output)
    home.desk.dfs("recovery", "files", home.sheet, "--from", home.vault.address, *selection)


def compare_year(home: Household) -> None:
    compare(home.output / "home", home.files.one_year())


def fire(home: Household) -> None:
    for machine in (home.desk, home.nas, home.spare, home.new):
        machine.destroy()


def restore(home: Household) -> None:
    options = ("--yes", "--listen", home.new.address, "--capacity", CAPACITY)
    home.new.dfs("recovery", "restore", home.sheet, "--from", home.vault.address, *options)


def refill(home: Household) -> None:
    def has_all_copies() -> bool:
        report = home.new.health().report
        return bool(report.chunks) and not report.uncounted_buckets and report.copies_found[2:3] == [report.chunks]

    def has_compared() -> bool:
        time.sleep(3)  # each poll is a command, whose CPU time counts
        return "nothing is missing" in home.new.dfs("recovery", "missing").errors

    home.new.start()
    wait_until(has_all_copies, "a second copy of each chunk")
    wait_until(has_compared, "the comparison with the vault")


def download(home: Household) -> None:
    home.new.dfs("get", "-r", "-q", "home", "-o", home.output / "home")


def compare_all(home: Household) -> None:
    compare(home.output / "home", home.files.final())


def lose_all_nodes(home: Household) -> None:
    home.new.destroy()
    home.vault.kill()


def read_without_dfs(home: Household) -> None:
    disk = home.vault.data_dir
    home.vault.run(home.vault.python, disk / "read_dfs.py", disk, "--sheet", home.sheet, "--to", home.output)


SETTLED = (Household.back_up, Household.wait_until_quiet)

FIRST_UPLOAD = Job("first upload", upload, before=(write_originals, create_cluster))
SAVE_WITH_SNAPSHOT = Job("one save and its snapshot", save_and_back_up, before=SETTLED)

JOBS = (
    FIRST_UPLOAD,
    Job("until the vault can restore it", first_restore_point),
    Job("first sync of the same files", sync, before=SETTLED),
    Job("`put -r` of the same files", upload_again),
    Job("`ls -l` of all files", list_all),
    Job(f"idle for {IDLE_S} s", idle, before=(Household.wait_until_quiet,), small=True),
    Job("one save of 5 KB", save, before=(Household.wait_until_quiet,), small=True),
    SAVE_WITH_SNAPSHOT,
    Job("sync of 5 % edited files", sync, before=(edit_documents,)),
    Job("deleting 5 %", delete_year, before=SETTLED),
    Job("listing the deleted files", list_deleted),
    Job("undeleting them", undelete_year, before=(delete_year, *SETTLED)),
    Job("shortening the history", shorten_history, before=SETTLED),
    Job("purging 2 %, and `free`", purge, before=(store_unwanted, *SETTLED)),
    Job("rotating the secret", rotate, before=SETTLED),
    Job("replacing a dead node", replace_node, before=(Household.wait_until_quiet, lose_a_node)),
    Job("draining a node", drain, before=SETTLED),
    Job("drill", drill, before=SETTLED),
    Job("listing the snapshots", list_snapshots),
    Job("`recovery files` of 5 %", recover_year, before=(new_output,), after=(compare_year,)),
    Job("`recovery restore` after a fire", restore, before=(fire,)),
    Job("refilling and checking the new node", refill),
    Job("`get -r` of all files", download, before=(new_output,), after=(compare_all,)),
    Job("the reader, all files", read_without_dfs, before=(lose_all_nodes, new_output), after=(compare_all,)),
)
