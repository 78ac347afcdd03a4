"""One seed: rounds of random operations on both sides, each followed by an import that is checked against the laws."""

import random
import re
import time
from collections.abc import Callable, Iterable

from tests.support.cli import Cli

from . import laws
from .operations import AT_FIRST, AT_SOURCE, IN_CLUSTER, LOCAL, User, delete_imported, draw_keys, retag
from .proxy import FAULT_KINDS, Fault, Proxy
from .reader import Reader, Snapshot, Upload, uploads
from .run import Run

_SETTINGS_CACHE_S = 1.1  # a gateway keeps the settings of a bucket for a second
_USAGE = 2  # the exit code for wrong options
_DOWNLOAD = r"^GET /(?!minio/)[^/?]+/[^?]+(\?(versionId=[^&]*)?)?$"
_TARGETS = (
    r"^GET /(\?|$)",
    r"\?policy",
    r"\?versioning",
    r"\?(object-lock|lifecycle|acl)",
    r"[?&](versions|list-type)\b",
    r"/.+/.*[?&](tagging|acl|retention|legal-hold)",
    r"^HEAD /.+/.",
    _DOWNLOAD,
    "",
)


class Scenario:
    def __init__(self, seed: int, source: Reader, cluster: Reader, cli: Cli, proxy: Proxy) -> None:
        """`cli` belongs to `cluster` and has the source's access key in its environment. `proxy` leads to `source`."""
        self.log: list[str] = []
        self._rng = rng = random.Random(seed)
        self._source, self._cluster, self._cli, self._proxy = source, cluster, cli, proxy
        keys = draw_keys(rng)
        self._remote = User("source", source, random.Random(rng.random()), keys, self.log)
        self._local = User(LOCAL, cluster, random.Random(rng.random()), keys, self.log)
        self._local_edits, self._versions = rng.random() < 0.5, rng.random() < 0.7
        self._there: Snapshot = {}
        self._here: Snapshot = {}
        self._confirmed: list[str] = []
        self._finished: Snapshot = {}
        self._purged: set[Upload] = set()
        self._imported: set[Upload] = set()  # the source's versions that an import without a fault left in the cluster

    def run(self, rounds: int) -> None:
        rng = self._rng
        self._remote.act(AT_FIRST, 14)
        for number in range(1, rounds + 1):
            self._operate(5 if number == 1 else rng.randint(12, 22))
            if number > 1 and rng.random() < 0.5:
                self._inspect()
            if rng.random() < (0.2 if number == 1 else 0.7):
                self._import(self._draw_options(), self._draw_fault(may_kill=True))
            options = ["--delete", "--yes", *self._scope()] if number == rounds else self._draw_options()
            if self._import(options, None).code == 0 and (number == rounds or rng.random() < 0.3):
                self._check_finished(options)

    def _operate(self, count: int) -> None:
        self._remote.act(AT_SOURCE, count - retag(self._remote, self._there))
        if self._local_edits:
            delete_imported(self._local, self._here)
        if self._local_edits and self._rng.random() < 0.6:
            self._local.act(IN_CLUSTER, self._rng.randint(2, 4))
        time.sleep(_SETTINGS_CACHE_S)
        self._there = self._source.snapshot()
        if self._local_edits:
            before, self._here = self._here, self._cluster.snapshot()
            self._note_purged(before)

    def _note_purged(self, before: Snapshot) -> None:
        for upload in (uploads(before) - uploads(self._here)) & self._imported:
            name, key, content, _ = upload
            if all((name, key, each.id) in self._local.deleted for each in before[name].copies(key, content)):
                self._purged.add(upload)

    def _scope(self) -> list[str]:
        return ["--versions"] if self._versions else []

    def _draw_options(self) -> list[str]:
        self._versions ^= self._rng.random() < 0.1
        chances = {"--delete": 0.7, "--yes": 0.75, "--replace": 0.15}
        return [*(option for option, chance in chances.items() if self._rng.random() < chance), *self._scope()]

    def _draw_fault(self, *, may_kill: bool = False) -> Fault:
        rng = self._rng
        if may_kill and rng.random() < 0.35:
            return Fault("kill", _DOWNLOAD, rng.choice((0, 1, 1, 2, 3)), 1)
        kind = rng.choice(("403", "403", *FAULT_KINDS))
        lasts = rng.random() < (0.7 if kind == "403" else 0.2)  # the import retries other faults for most of a minute
        return Fault(kind, rng.choice(_TARGETS), rng.choice((0, 0, 0, 1, 3)), 1000 if lasts else rng.randint(1, 2))

    def _command(self, options: list[str], fault: Fault | None = None) -> Run:
        """Run the command. The caller sets `after` in the result if the cluster may have changed."""
        self._proxy.reset(fault)
        process = self._cli.start("import", "s3://", "--endpoint", self._proxy.url, *options)
        self._proxy.kill = process.kill
        try:
            output = b"".join(reversed(process.communicate(timeout=400))).decode()
        finally:
            process.kill()
        injected = f" with {fault}, injected {self._proxy.injected} times" if fault else ""
        self.log.append(f"import {' '.join(options)}{injected}: exit code {process.returncode}")
        self.log += [f"    {line}" for line in output.splitlines()]
        assert "Traceback" not in output and process.returncode != _USAGE
        assert not self._proxy.refused, "the import tried to change its source"
        if "--yes" in options and "--dry-run" not in options:
            self._confirmed += re.findall(".*: confirmed: (?!--delete).*", output)
        sides = (self._there, self._here, self._here)
        earlier = (self._local.touched, self._confirmed, self._finished, self._purged)
        return Run(options, process.returncode, output, *sides, *earlier)

    def _look(self) -> Snapshot:
        time.sleep(_SETTINGS_CACHE_S)
        return self._cluster.snapshot()

    def _import(self, options: list[str], fault: Fault | None) -> Run:
        run = self._command(options, fault)
        run.after = self._here = self._look()
        if fault is None and "no objects were copied" not in run.output:
            self._finished = run.after
        _check(run, *laws.IMPORT_LAWS)
        self._purged -= uploads(run.after)
        if fault is None:
            self._imported |= uploads(run.after) & uploads(run.source)
        if run.code != 0 and fault is None:
            assert "--yes" not in options and "not confirmed" in run.output, "the import failed without a fault"
        return run

    def _inspect(self) -> None:
        """Run the commands that must change nothing, while the sides differ."""
        if self._rng.random() < 0.4:
            _check(self._command(["--verify", *self._scope()], self._draw_fault()), laws.verify_finds_differences)
        else:
            _check(self._command(["--verify", *self._scope()]), laws.verify_finds_differences, laws.verify_is_exact)
        self._command(["--dry-run", *self._draw_options()])
        assert self._look() == self._here, "--verify or --dry-run changed the cluster"

    def _check_finished(self, options: list[str]) -> None:
        """Check the state after an import with `options` has succeeded."""
        verified = self._command(["--verify", *self._scope()])
        _check(verified, laws.verify_finds_differences, laws.verify_is_exact, laws.verify_succeeds)
        _check(self._command(["--dry-run", *options]), laws.nothing_is_left_to_do)
        if verified.code == 0 and self._versions:
            self._check_old_ids()

    def _check_old_ids(self) -> None:
        """Check that the source's version ids still work. The import promises that unless they are numbers."""
        for name, bucket in self._there.items():
            for key, versions in bucket.versions.items():
                for version in (each for each in versions if each.content and not each.id.isdecimal()):
                    found = self._cluster.content(name, key, version.id)
                    assert found == version.content, f"{name}/{key}: the id {version.id} of {version.content}: {found}"


def _check(run: Run, *checked: Callable[[Run], Iterable[str]]) -> None:
    if violations := [f"{law.__name__}: {line}" for law in checked for line in law(run)]:
        raise AssertionError("\n".join(violations))
