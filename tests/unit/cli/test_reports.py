"""A command reports only what it has done, and names each file that a lost connection or another writer kept from it.

Each row of `TABLE` runs once without a fault, and then once for each of `faults_of` its changing requests. `judge`
compares the output with the rows that the command has added to the catalog or deleted from it.
"""

import json
import re
import sys
from collections import Counter
from datetime import UTC, datetime
from itertools import count, product
from pathlib import Path
from typing import NamedTuple

import pytest
import pytest_asyncio
from aiohttp.test_utils import RawTestServer

from dfs_core.cli.main import COMMANDS, OTHER_NAMES
from dfs_core.client.connections import connection
from dfs_core.client.transfers import batch, upload
from dfs_core.gateway.s3.server import S3Gateway
from tests.support.interference import THEIRS, Fault, Interference, catalog_rows
from tests.support.virtual_time import advance

pytestmark = pytest.mark.slow

_cells = count()


class Row(NamedTuple):
    """A command, in which @ stands for the folder of the test. `before` has the steps of `Scene` that precede it.

    It plans to store, remove or purge the files in `plan` (+NAME, -NAME, !NAME). The other writer goes for those in
    `contested`; no other change depends on those of b and d. With `overrules`, the command replaces or removes whatever
    version its request finds, by design.
    `skip` is the documented message with which it leaves a file to the other writer, and succeeds.
    """

    words: str
    before: str
    plan: str
    contested: str
    overrules: bool = False
    skip: str = ""
    has_json: bool = False
    repeats: bool = True  # whether it survives a lost connection


STORED = "put:f/a put:f/b"
SYNCED = "write:a write:b write:c write:d sync"
EDITED = f"{SYNCED} write:a unlink:b rename:c:e"
TABLE = [
    Row("put local/a --key @/f/a", "write:a put:f/a", "+f/a", "f/a", overrules=True, has_json=True),
    Row("put - --key @/f/a", "", "+f/a", "f/a", overrules=True, has_json=True, repeats=False),
    Row("put -r local --key @/f", "write:a write:b put:f/a", "+f/a +f/b", "f/a", overrules=True, has_json=True),
    Row("mkdir -v @/f", "", "+f/", ""),
    Row("rm @/f/a @/f/b", STORED, "-f/a -f/b", "f/a", overrules=True),
    Row("rm -r @/f", STORED, "-f/a -f/b", "f/a", overrules=True),
    Row("rm @/f/*", STORED, "-f/a -f/b", "f/a", overrules=True),
    Row("rm --purge @/f/a", STORED, "!f/a", "f/a"),
    Row("rm -r --purge @/f", f"{STORED} rm:f/b", "!f/a !f/b", "f/a f/b"),
    Row("mv @/f/a @/f/c", STORED, "-f/a +f/c", "f/a f/c"),
    Row("mv -r @/f @/g", STORED, "-f/a -f/b +g/a +g/b", "f/a g/a"),
    Row("cp @/f/a @/f/c", "put:f/a put:f/c", "+f/c", "f/a f/c"),
    Row("cp -r @/f @/g", STORED, "+g/a +g/b", "f/a g/a"),
    Row("restore @/f/a", f"{STORED} rm:f/a", "+f/a", "f/a", has_json=True),
    Row("restore @/f/a --version FIRST", "put:f/a put:f/a", "+f/a", "f/a"),
    Row("restore -r @/f", f"{STORED} rm:f/a rm:f/b", "+f/a +f/b", "f/a", has_json=True),
    Row("restore -r @/f --at THEN", f"{STORED} then put:f/a put:f/c", "+f/a", "f/a", has_json=True),
    Row(
        "restore -r @/f --at THEN --delete",
        f"{STORED} then mv:f/a:f/m put:f/c put:f/d",
        "+f/a -f/m -f/c -f/d",
        "f/a f/m f/c",
    ),
    Row("sync local @/f --delete", EDITED, "+f/a -f/b -f/c +f/e", "f/b f/c", has_json=True),
    Row("sync local @/f --both --delete", EDITED, "+f/a -f/b -f/c +f/e", "f/a f/b f/c f/e", skip="retrieved|conflict"),
    Row("import s3://bucket @/f --endpoint URL", "offer:a offer:b", "+f/a +f/b", "f/a", skip="skipped"),
    Row(
        "free removed --folder @/f --yes",
        f"{STORED} rm:f/a rm:f/b",
        "!f/a !f/b",
        "f/a",
        skip="will be freed",
        repeats=False,
    ),
]
# `folder` and `queue` start `sync` and `put`. The others change no key, or only serve the requests of other programs.
WITHOUT_ROW = """
    folder queue get mount unmount check cat ls tree du diff stat find history share status doctor health peers invite
    layout drain rename remove copies quota settings alerts expect dismiss access shared-address collect held scrub
    repair verify lost workers recovery rotate init join node service disk autolock lock unlock local completion
    serve help version
"""


def test_each_command_has_a_row_or_needs_none():
    assert {row.words.split()[0] for row in TABLE} == COMMANDS.keys() - OTHER_NAMES.keys() - {*WITHOUT_ROW.split()}


class Scene:
    """Sets up a row in a new folder of the cluster and a new local directory, and runs its command."""

    def __init__(self, world, at, source_url, place, monkeypatch):
        self.world = world
        self._at = at
        self._source_url = source_url
        self._place = place
        self._patch = monkeypatch
        self._size = len(THEIRS)

    async def run(self, row, fault):
        world = self.world
        world.folder = f"cell-{next(_cells)}"
        self._local = self._place / world.folder / "local"
        self._local.mkdir(parents=True)
        self._patch.chdir(self._local.parent)
        self._words = row.words.replace("@", world.folder).replace("URL", self._source_url)
        for step in row.before.split():
            name, *arguments = step.split(":")
            await getattr(self, f"_{name}")(*arguments)
        before = await catalog_rows(world)
        words = self._words.replace("FIRST", str(min(before, default=0))).split()
        await world.names()
        world.around = interference = Interference(world, fault)
        (source := self._local.parent / "input").write_bytes(b"x")
        with source.open() as stdin:
            self._patch.setattr(sys, "stdin", stdin)
            ended = await self._at(*words)
        world.calm()
        return Result(ended, interference, before, await catalog_rows(world), await self._has_folder())

    async def _has_folder(self):
        return bool((await self.world.client.page_keys(self.world.key(), folders=True)).entries)

    def _content(self):
        self._size += 1
        return b"x" * self._size

    async def _put(self, name):
        await self.world.put(name, data=self._content())

    async def _rm(self, name):
        await self.world.client.remove(self.world.key(name))

    async def _mv(self, old, new):
        await self.world.client.move(self.world.key(old), self.world.key(new))

    async def _then(self):
        then_ms = max(row.stored_ms for row in (await catalog_rows(self.world)).values())
        self._words = self._words.replace("THEN", datetime.fromtimestamp(then_ms / 1000, UTC).isoformat())
        await advance(0.002)

    async def _write(self, name):
        (self._local / name).write_bytes(self._content())

    async def _unlink(self, name):
        (self._local / name).unlink()

    async def _rename(self, old, new):
        (self._local / old).rename(self._local / new)

    async def _sync(self):
        assert (await self._at(*self._words.split())).code == 0

    async def _offer(self, name):
        await self.world.client.store(f"bucket/{name}", b"imported")


class Result(NamedTuple):
    """The end of a command, and the rows of the catalog `before` and `after` it."""

    ended: object
    interference: Interference
    before: dict
    after: dict
    has_folder: bool


def faults_of(row, requests, folder):
    """Yield the faults for a command that sends `requests`. The other writer meets those that name its file."""
    for index, request in enumerate(requests):
        for loses, is_final in product(("request", "reply"), (False, True)):
            yield Fault(index, loses, is_final)
        named = repr(request)
        for name in row.contested.split():
            if f"{folder}/{name}'" not in named and not row.words.startswith("free"):
                continue
            for does in ("store",) if "--json" in row.words else ("store", "remove", "rename"):
                for loses in ("", "request", "reply"):
                    yield Fault(index, loses, does=does, name=name)
            yield Fault(index, "request", does="store", name=name, is_late=True)


def changes_made(result, folder):
    """Return what the command has done, in the form of `Row.plan`."""
    foreign = result.interference.foreign
    made = [
        f"{'-' if row.removed else '+'}{row.key}"
        for number, row in result.after.items()
        if number not in result.before and number not in foreign
    ]
    made += {f"!{row.key}" for number, row in result.before.items() if number not in result.after}
    if result.has_folder and not result.after and not result.before:
        made.append("+f/")
    return [change.replace(f"{folder}/", "") for change in made]


SIGNS = {"removed": "-", "purged": "!", "remove": "-"}  # any other verb stands for a stored file


def claims(ended, folder):
    """Return the changes that the output names, and the numbers that it gives for each sign."""
    named, counts = [], Counter()
    for line in (ended.out + ended.err).replace(f"{folder}/", "").splitlines():
        if line.startswith("{"):
            fields = json.loads(line)
            if "key" in fields and fields.get("act") not in ("retrieve", "delete", "conflict", "touch"):
                named.append(SIGNS.get(fields.get("act"), "+") + fields["key"])
                named += [f"-{fields['other']}"] if fields.get("act") == "rename" else []
        elif found := re.match(r"(moved|copied) (\S+) to (\S+)$", line):
            named += [f"+{found[3]}"] + [f"-{found[2]}"] * (found[1] == "moved")
        elif found := re.match(r"(stored|restored|created|removed|purged) ([fg]/\w*)", line):
            named.append(SIGNS.get(found[1], "+") + found[2])
        elif found := re.match(r"dfs-core: the (move|copy) .* after (\d+) of|(moved|copied) (\d+) file", line):
            number = int(found[2] or found[4])
            counts.update({"+": number, "-": number * line.startswith(("dfs-core: the move", "moved"))})
        elif found := re.match(r"renamed (\d+) of them back", line):
            counts["-"] += int(found[1])
        elif found := re.search(r"(\d+) copied", line):
            counts["+"] += int(found[1])
        else:
            for verb, number in re.findall(r"(stored|restored|removed|purged|renamed) (\d+) (?:file|key|newer)", line):
                counts.update(dict.fromkeys("+-" if verb == "renamed" else SIGNS.get(verb, "+"), int(number)))
    return named, counts


def judge(row, fault, result, folder):
    """Yield each way in which the command has broken its promise."""
    ended, foreign = result.ended, result.interference.foreign
    said = (ended.out + ended.err).replace(f"{folder}/", "")
    plan, made = row.plan.split(), changes_made(result, folder)
    named, counts = claims(ended, folder)
    # No tombstone says who wrote it, so a removal whose reply is missing may be credited with that of the other writer.
    gone = [f"-{fault.name}"] if fault.does == "remove" and foreign else []
    credited = made + gone if fault.loses else made

    for change in Counter(named) - Counter(credited):
        yield f"reports {change}, but did not do it"
    for sign in "+-!":
        reported = counts[sign] + sum(change[0] == sign for change in named)
        if reported > sum(change[0] == sign for change in credited):
            yield f"counts too many of {sign}"
        is_listed = not row.words.startswith("free")  # it reports bytes
        if reported < sum(change[0] == sign for change in made) and is_listed and not fault.is_final:
            yield f"counts too few of {sign}"

    if missed := [change[1:] for change in plan if change not in made + gone]:
        is_skip = foreign and row.skip and re.search(row.skip, said)
        if not (ended.code or is_skip or is_satisfied(row, result, missed, folder)):
            yield f"succeeds without {missed}"
    names = names_due(row, fault, result, folder) if ended.code else []
    if names and not any(re.search(name, said) for name in names):
        yield f"names none of {names}"
    is_cut_off = fault.is_final or (fault.loses and not row.repeats)
    if not is_cut_off and any(name[-1] in "bd" and name != fault.name for name in missed):
        yield f"gives up {missed} for the sake of another file"
    if not (foreign or is_cut_off) and (ended.code or sorted(made) != sorted(plan)):
        yield f"fails or makes {made}, although nothing kept it from its plan"

    if fault.does == "store" and foreign:
        (theirs,) = foreign.values()
        newest = {version.key: version for _, version in sorted(result.after.items())}
        is_current = any(version.size == len(THEIRS) and not version.removed for version in newest.values())
        is_overruled = row.overrules and not (fault.loses and row.words.startswith("rm"))
        is_announced = re.search(f"(overwrote|replaced the existing) {fault.name}", said)
        if theirs.number not in result.after or not (is_current or is_overruled or is_announced):
            yield "undoes the work of the other writer"
        advice = re.search(r"restore .*--version (\d+)", said)
        if advice and not is_current and int(advice[1]) != theirs.number:
            yield "advises restoring another version than the one that it has replaced"


def names_due(row, fault, result, folder):
    """Return patterns for the file that the fault has hit, one of which a failed command must print."""
    if row.words.startswith("free"):  # its request is about no file
        return []
    if result.interference.foreign:
        return [rf"\b{fault.name}\b", rf"\({fault.name[-1]}\) in f/"]
    request = repr(result.interference.requests[fault.request]).replace(f"{folder}/", "")
    return re.findall(r"'([fg](?:/\w)?)\b", request)


def is_satisfied(row, result, missed, folder):
    """Return whether a sync has planned again, and has left each of `missed` the same on both sides."""
    if not row.words.startswith("sync"):
        return False
    newest = {version.key.removeprefix(f"{folder}/"): version for _, version in sorted(result.after.items())}
    stored = {name: version.size for name, version in newest.items() if not version.removed}
    local = {f"f/{path.name}": path.stat().st_size for path in Path("local").iterdir()}
    return all(stored.get(name) == local.get(name) for name in missed)


@pytest_asyncio.fixture(loop_scope="module")
async def scene(world, at, tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "RECONNECT_DELAYS_S", (0.0, 0.0))  # even virtual seconds cost time
    for module in (upload, batch):
        monkeypatch.setattr(module, "SETTLE_TIMEOUT_S", 0.1)
    key = await world.client.create_access(f"import {next(_cells)}", all_buckets=True)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", key.access_key_id)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", key.secret_access_key)
    async with RawTestServer(S3Gateway(world.client, []).handle) as source:
        yield Scene(world, at, str(source.make_url("")), tmp_path, monkeypatch)


ROWS = [*TABLE, *(row._replace(words=f"{row.words} --json") for row in TABLE if row.has_json)]


@pytest.mark.sampled
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.words)
async def test_the_report_agrees_with_the_catalog(scene, row):
    calm = await scene.run(row, Fault())
    assert not [*judge(row, Fault(), calm, scene.world.folder)], calm.ended
    assert calm.interference.requests
    broken = []
    faults = [*faults_of(row, calm.interference.requests, scene.world.folder)]
    for fault in faults:
        result = await scene.run(row, fault)
        for problem in judge(row, fault, result, scene.world.folder):
            kind = type(calm.interference.requests[fault.request]).__name__
            broken.append(f"{problem}: {kind}, {tuple(fault)}, {tuple(result.ended)}")
    assert not broken, "\n".join(broken)
