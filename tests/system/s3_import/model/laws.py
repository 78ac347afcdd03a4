"""The laws that every run of `dfs-core import` must obey. Each function yields a line for each violation."""

import re
from collections.abc import Iterator

from .operations import LOCAL
from .reader import Bucket, Lock, Version, uploads
from .run import Run

_FOREIGN = "that no import of this source stored"
_NO_CHANGE = re.compile(r"\w+: 0 to copy \(0 B\), \d+ already imported(, \d+ skipped.*)?")
_DELETED = "deleted at the source"
_LOCAL_RULES = "would apply to the imported objects|lose the protection"


def success_means_equal(run: Run) -> Iterator[str]:
    if run.code == 0:
        yield from (f"exit code 0, but not named: {each}" for each in run.differences() if not run.names(each))


def nothing_more_readable(run: Run) -> Iterator[str]:
    """Data becomes public only if it is public at the source, or if the user has confirmed exactly that effect."""
    for name, source, before, after in run.buckets():
        if "block" in before.settings:  # an unfinished import has blocked the public access that the bucket had
            if any(bucket == name for bucket, _ in run.edited):
                continue  # the reader could not see the effect of these edits
            before = run.finished.get(name, Bucket())
        for key, content in sorted(after.readable() - before.readable() - source.readable()):
            if (name, key) in run.edited:
                reasons = f"{_FOREIGN}|{_DELETED}|{_LOCAL_RULES}"
            else:
                reasons = _LOCAL_RULES if source.copies(key, content) else _DELETED
            if not run.has_confirmed(name, f"({reasons})"):
                yield f"{name}/{key}: everyone can now read {content}"
        allowed = source.grants if run.has_confirmed(name, "everyone") else set()
        yield from (f"{name}: everyone may now {grant}" for grant in sorted(after.grants - before.grants - allowed))
        if after.readable() - before.readable() and not (run.has_confirmed(name, "") or (name, "") in run.edited):
            yield f"{name}: became public without a confirmation"


def _weaker(lock: Lock, than: Lock) -> set[str]:
    weaker = {
        "legal hold": than.hold and not lock.hold,
        "retention": than.until is not None and (lock.until is None or lock.until < than.until),
        "compliance mode": than.mode == "COMPLIANCE" and lock.mode != "COMPLIANCE",
    }
    return {what for what, lost in weaker.items() if lost}


def _lost(after: list[Version], reference: list[Version]) -> set[str]:
    """Return the protections that some version of `reference` has and no version of `after` has."""
    lost = set[str]()
    for version in reference:
        lost |= set.intersection(*(_weaker(each.lock, version.lock) for each in after))
    return lost


def nothing_more_deletable(run: Run) -> Iterator[str]:
    """A new copy has the lock of its original, and an old one loses only a protection that the source has lifted."""
    for name, source, before, after in run.buckets():
        for key, content in after.contents():
            there, old, new = (side.copies(key, content) for side in (source, before, after))
            originals = [each for each in there if any(each.modified == copy.modified for copy in new)]
            if not old:
                lost = _lost(new, originals) if len(originals) == 1 else set()
            elif content.startswith(LOCAL):
                lost = _lost(new, old)
            else:
                lost = _lost(new, old) & _lost(new, originals)
            if lost:
                yield f"{name}/{key}: {content} lacks its {sorted(lost)}"
        if [side.settings.get("versioning") == "Enabled" for side in (source, before, after)] == [True, True, False]:
            yield f"{name}: versioning is no longer enabled"


def imported_data_is_kept(run: Run) -> Iterator[str]:
    """A version that the source still has stays, and without --delete so does an object that it has deleted."""
    for name, source, before, after in run.buckets():
        for key, content in before.contents():
            wanted = source.versions.get(key, [])[: None if "--versions" in run.options else 1]
            is_wanted = any(each.content == content for each in wanted) and (name, key) not in run.edited
            if is_wanted and not after.copies(key, content):
                yield f"{name}/{key}: {content} is lost, although the source has it"
        if "--delete" not in run.options:
            gone = before.current.keys() - after.current.keys() - source.versions.keys()
            yield from (f"{name}/{key}: was removed without --delete" for key in sorted(gone))


def local_files_are_kept(run: Run) -> Iterator[str]:
    for name, source, before, after in run.buckets():
        for key, content in before.contents():
            is_local = content.startswith(LOCAL) or key.endswith("mine")
            if not is_local or ("--replace" in run.options and key in source.versions):
                continue
            was_current, is_current = (_current(side, key) == content for side in (before, after))
            if not after.copies(key, content):
                yield f"{name}/{key}: the local version {content} is lost"
            elif was_current and not is_current:
                yield f"{name}/{key}: the local version {content} is no longer current"
            is_new_rule = _rules(after, key) - _rules(before, key) - _rules(run.finished.get(name, Bucket()), key)
            if is_new_rule and not run.has_confirmed(name, f"lifecycle.*{_FOREIGN}"):
                yield f"{name}/{key}: the local file got a lifecycle rule without a confirmation"


def purged_data_stays_deleted(run: Run) -> Iterator[str]:
    if "--replace" not in run.options:
        for name, key, content, _ in run.purged & uploads(run.after):
            yield f"{name}/{key}: {content} is back, although it was deleted permanently in the cluster"


def _current(bucket: Bucket, key: str) -> str:
    return bucket.current[key].content if key in bucket.current else ""


def _rules(bucket: Bucket, key: str) -> set[str]:
    return {str(rule) for rule in bucket.settings.get("lifecycle", []) if key.startswith(rule["Filter"]["Prefix"])}


IMPORT_LAWS = (
    success_means_equal,
    nothing_more_readable,
    nothing_more_deletable,
    imported_data_is_kept,
    local_files_are_kept,
    purged_data_stays_deleted,
)


def verify_finds_differences(run: Run) -> Iterator[str]:
    if run.code == 0:
        yield from (f"--verify exits with 0 despite {each}" for each in run.differences())


def verify_is_exact(run: Run) -> Iterator[str]:
    """Without faults, `--verify` names each key that differs. Public access can also follow from a setting."""
    for each in run.differences():
        subject = f"{each.bucket}/{each.key}" if each.key else each.bucket
        if each.aspect != "public" and not run.says(subject, ""):
            yield f"--verify does not name {each}"


def verify_succeeds(run: Run) -> Iterator[str]:
    if run.code != 0 and not run.differences() and not run.edited:
        yield "--verify fails, but the reader finds no difference"


def nothing_is_left_to_do(run: Run) -> Iterator[str]:
    for line in run.output.splitlines():
        if not line.startswith("dfs-core: ") and not _NO_CHANGE.fullmatch(line):
            yield f"--dry-run after a successful import prints: {line}"
