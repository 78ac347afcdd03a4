"""Commands as people type them from habit. Each works, or changes nothing and prints commands that work.

Every file contains its own name, with "./" before that of a local file. An effect lists the changes: "a<b" if the file
a now has the content of b, and "-a" if a is gone. The effect of a command that changes nothing is its output.
"""

import asyncio
import io
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest.mock import patch

import pytest

import dfs_core
from dfs_core.cli.main import main
from dfs_core.cli.run import QUEUED_FOR

from .command import Ended, Typed

STORED = ("notes.txt", "top.txt", "Docs/cv.pdf", "Pics/a.jpg", "Pics/2024/a.jpg", "Pics/2024/b.png", "w[1].md", "w1.md")
LOCAL = ("notes.txt", "new.txt", "report.pdf", "trip/x.jpg", "trip/raw/y.jpg", "out/keep", "old/new.txt")
PICS = "-Pics/2024/a.jpg -Pics/2024/b.png -Pics/a.jpg"
TOP = "Docs/ Pics/ notes.txt top.txt w1.md w[1].md"
EVERY_KEY = " ".join(sorted(STORED))


def trip(folder):
    return f"{folder}/raw/y.jpg<./trip/raw/y.jpg {folder}/x.jpg<./trip/x.jpg"


def year(folder, *, is_moved=False):
    return "-Pics/2024/a.jpg -Pics/2024/b.png " * is_moved + " ".join(
        f"{folder}/{name}<Pics/2024/{name}" for name in ("a.jpg", "b.png")
    )


# A command line, and its effect; or a list with the effect of each command that it prints. A pattern is searched for in
# the output. The commands run on a terminal, unless the line ends with "| cat". "a; b" first runs a.
HABITS = {
    "put new.txt": "new.txt<./new.txt",
    "put new.txt report.pdf": "new.txt<./new.txt report.pdf<./report.pdf",
    "put notes.txt work/notes.txt": "work/notes.txt<./notes.txt",
    "put new.txt letter.md": "letter.md<./new.txt",
    "put new.txt Docs": "Docs/new.txt<./new.txt",
    "put new.txt report.pdf work/": "work/new.txt<./new.txt work/report.pdf<./report.pdf",
    "put new.txt out/": "out/new.txt<./new.txt",
    "put new.txt .": "new.txt<./new.txt",
    "put new.txt /Docs/": "Docs/new.txt<./new.txt",
    "put new.txt dfs:work/a": "work/a<./new.txt",
    "put new.txt s3://work/": "work/new.txt<./new.txt",
    "put - work/empty": "work/empty<",
    "put -r trip backup": trip("backup"),
    "put -R trip Pics": trip("Pics/trip"),
    "put -r trip/. Pics/": trip("Pics"),
    "put -r trip/. /": [trip("trip")],
    "put -r trip backup; put -r trip backup": [trip("backup/trip"), re.compile("2 files unchanged")],
    "put -r trip/ .": [trip("trip"), re.compile(r"^trip, work\d+: stored 9 files")],
    "put -rv trip; put -r --dry-run trip new.txt": "would store new.txt as new.txt",
    "put trip": [trip("trip")],
    "put trip Pics/": [trip("Pics/trip")],
    "put new.txt reprot.pdf": ["reprot.pdf<./new.txt", "new.txt<./new.txt report.pdf<./report.pdf"],
    "put new.txt top.txt": ["top.txt<./new.txt", "new.txt<./new.txt"],
    "put new.txt old/new.txt": ["old/new.txt<./new.txt", "new.txt<./new.txt old/new.txt<./old/new.txt"],
    "put new.txt old/new.txt Docs/": ["Docs/new.txt<./new.txt Docs/old/new.txt<./old/new.txt"],
    "put new.txt report.pdf work": [
        "work/new.txt<./new.txt work/report.pdf<./report.pdf",
        "new.txt<./new.txt report.pdf<./report.pdf",
    ],
    "put new.txt out": ["out<./new.txt", "new.txt<./new.txt out/keep<./out/keep"],
    "put gone new.txt Docs/": ["Docs/new.txt<./new.txt"],
    "put new.txt top.txt/": [],
    "put -rP trip": [trip("trip")],
    "put new.txt ''": ["new.txt<./new.txt"],
    "store -r trip Pics | cat": [trip("Pics/trip"), trip("trip")],
    "store new.txt Docs/": "Docs/new.txt<./new.txt",
    "get top.txt .": "./top.txt<top.txt",
    "get top.txt mine": "./mine<top.txt",
    "get top.txt -": "top.txt",
    "get top.txt Docs/cv.pdf out": "./out/cv.pdf<Docs/cv.pdf ./out/top.txt<top.txt",
    "get top.txt fresh/": "./fresh/top.txt<top.txt",
    "get dfs:Docs/cv.pdf": "./cv.pdf<Docs/cv.pdf",
    "get 'Pics/*.jpg' out": "./out/a.jpg<Pics/a.jpg",
    "get 'Pics/2024/*'": year("."),
    "get 'w[1].md'": "./w[1].md<w[1].md",
    "get -r Pics/2024 copy": year("./copy"),
    "get -r Pics/2024 out": year("./out/2024"),
    "get -r Pics/2024/. out": year("./out"),
    "get -r Pics/2024 copy; get -r Pics/2024 copy": [year("./copy/2024"), re.compile("2 existed already")],
    "get Pics/2024 .": [year("./2024")],
    "get top.txt new.txt": ["./new.txt<top.txt"],
    "get top.txt w1.md": ["./w1.md<top.txt", "./top.txt<top.txt ./w1.md<w1.md"],
    "get 'Pics/**.jpg' out": ["./out/Pics/2024/a.jpg<Pics/2024/a.jpg ./out/Pics/a.jpg<Pics/a.jpg"],
    "get top.txt gone out": [],
    "cat top.txt /Docs/cv.pdf": "top.txtDocs/cv.pdf",
    "ls": TOP,
    "ls -a1 /": TOP,
    "ls | cat": EVERY_KEY,
    "ls -R": EVERY_KEY,
    "ls Pics": "Pics/2024/ Pics/a.jpg",
    "ls -lh Pics": re.compile(r"KEY\n +Pics/2024/\n +1 +10 B .* Pics/a.jpg\n$"),
    "ls -t": re.compile("^Docs/\nPics/\nnotes.txt\n"),
    "ls -SrR Pics": "Pics/a.jpg Pics/2024/b.png Pics/2024/a.jpg",
    "ls 'Pics/*.jpg' | cat": "Pics/a.jpg",
    "ls '**/a.jpg'": "Pics/2024/a.jpg Pics/a.jpg",
    "ls '*/*/?.p*'": "Pics/2024/b.png",
    "ls --json 'Pics/*'": re.compile(r'^{"key": "Pics/a.jpg".*"hash": "\w{64}".*"copies": 1.*\n$'),
    "ls s3://Docs | cat": ["Docs/cv.pdf"],
    "ll Docs": [re.compile("11 B .* Docs/cv.pdf")],
    "lsd": [re.compile("3 +40 B +Pics/")],
    "s3 ls": [TOP],
    "tree Pics": "Pics/ ├── 2024/ │ ├── a.jpg │ └── b.png └── a.jpg 1 folder, 3 files",
    "find '*.JPG'": "Pics/2024/a.jpg Pics/a.jpg",
    "find Pics -name '*.png'": ["Pics/2024/b.png"],
    "du -sh Pics": re.compile(r"FOLDER\n40 B .* Pics/\n$"),
    "du top.txt": re.compile(r"7 B +1 +top.txt"),
    "du -h --max-depth=0": [re.compile(r"FOLDER\n.*everything\)\n$")],
    "df -h": [re.compile("ZONE")],
    "head -n 1 top.txt": ["top.txt"],
    "stat ./top.txt": [re.compile("key +top.txt")],
    "mkdir -p a/b; ls a": "a/b/",
    "mkdir a; rm -r a": "removed 1 empty folder",
    "mkdir Docs": [""],
    "touch empty": ["empty<"],
    "rm -f top.txt gone": "-top.txt",
    "rm top.txt gone": [],
    "rm -rf Pics": PICS,
    "rm -f Pics": [PICS],
    "rm 'Pics/*'": "-Pics/a.jpg",
    "rm -r 'Pics/*'": PICS,
    "rm 'w[1].md'; rm -f 'w[1].md'": "",
    "rm -r --dry-run Docs '*.md'": "would remove w1.md would remove w[1].md would remove Docs/cv.pdf",
    "rm -rf '*'": [],
    "rm -r '*' | cat": [],
    "rm -rf --purge Pics": [],
    "rm -r --purge Pics | cat": PICS,
    "rm /top.txt": ["-top.txt"],
    "rm dfs:top.txt": ["-top.txt"],
    "rmdir Docs": ["-Docs/cv.pdf"],
    "delete top.txt": ["-top.txt"],
    "remove top.txt": ["-top.txt"],
    "remove -r Docs": ["-Docs/cv.pdf"],
    "rm top.txt; trash": [re.compile("top.txt")],
    "rm top.txt; undo": [re.compile("top.txt")],
    "rm top.txt; undo top.txt": ["top.txt<top.txt"],
    "rename top.txt b": ["-top.txt b<top.txt"],
    "move top.txt b": ["-top.txt b<top.txt"],
    "mv -v top.txt Docs": ["-top.txt Docs/top.txt<top.txt", "-top.txt Docs<top.txt"],
    "mv top.txt Docs | cat": "-top.txt Docs<top.txt",
    "mv top.txt w1.md Docs": "-top.txt -w1.md Docs/top.txt<top.txt Docs/w1.md<w1.md",
    "cp -r top.txt Docs New/": "New/top.txt<top.txt New/Docs/cv.pdf<Docs/cv.pdf",
    "cp top.txt w1.md New": ["New/top.txt<top.txt New/w1.md<w1.md"],
    "cp s3://top.txt s3://w1.md s3://Docs": ["Docs/top.txt<top.txt Docs/w1.md<w1.md"],
    "mv Pics/2024/ New/": [year("New", is_moved=True), year("New/2024", is_moved=True)],
    "cp notes.txt cli/notes.txt": ["cli/notes.txt<./notes.txt", "cli/notes.txt<notes.txt"],
    "cp notes.txt cli/notes.txt | cat": "cli/notes.txt<notes.txt",
    "cp new.txt Docs/": ["Docs/new.txt<./new.txt"],
    "cp -r ./trip dfs:backup": [trip("backup")],
    "cp Docs/cv.pdf .": ["./cv.pdf<Docs/cv.pdf"],
    "put -r trip; cp -r trip t2": [trip("t2"), trip("t2")],
    "cp -a Docs D2": ["D2/cv.pdf<Docs/cv.pdf"],
    "copy trip dfs:backup": [trip("backup")],
    "s3 cp s3://Docs/cv.pdf cv": ["./cv<Docs/cv.pdf"],
    "upload new.txt Docs/": ["Docs/new.txt<./new.txt"],
    "download top.txt out": ["./out/top.txt<top.txt"],
    "cp --dryrun new.txt s3://Docs/cv.pdf": ["would store new.txt as Docs/cv.pdf"],
    "s3 cp --recursive trip s3://t --exclude '*/y.jpg'": ["t/x.jpg<./trip/x.jpg"],
    "cp -n new.txt dfs:top.txt": [],
    "cp -ri trip dfs:Pics": [],
    "copy -u new.txt dfs:top.txt": [],
    "copy --ignore-existing new.txt dfs:top.txt": [],
    "cp --dryrun s3://top.txt ./got": [],
    "purge --dry-run dfs:Docs": ["would remove Docs/cv.pdf"],
    "scp new.txt :Docs/a4.txt": ["Docs/a4.txt<./new.txt"],
    "rsync -av trip/ dfs:rs/": [trip("rs")],
    "rsync -qa trip/ dfs:rs/": [trip("rs")],
    "rsync -az trip host:rs": [trip("rs/trip")],
    "rsync -avn trip/ dfs:rs/": [re.compile("would")],
    "rsync -a dfs:Pics/2024/ copy": [year("./copy")],
    "rsync -av --delete trip Pics/": [trip("Pics/trip")],
    "rsync -a trip/ Docs": [trip("Docs")],
    "rsync -a --delete dfs:Pics/2024 out": [year("./out/2024")],
    "rsync -a dfs:Pics/2024 copy": [year("./copy/2024"), None],
    "rsync -a dfs:top.txt copy": [None, "./copy<top.txt"],
    "rsync -a trip/ out dfs:rs": [f"{trip('rs')} rs/out/keep<./out/keep"],
    "rsync -a --delete trip out Pics": [],
    "scp -r trip host:Pics": [trip("Pics/trip")],
    "scp -r trip/ host:fresh": [trip("fresh")],
    "cp -r trip dfs:Pics": [trip("Pics/trip")],
    "cp -r trip/. dfs:Pics/": [trip("Pics")],
    "cp -r dfs:Pics/2024/. out": [year("./out")],
    "copy trip remote:Pics/": [trip("Pics")],
    "copy trip remote:": [],
    "copy new.txt remote:Pics": ["Pics/new.txt<./new.txt"],
    "copy remote:Pics/2024 out": [year("./out"), None],
    "s3 cp --recursive trip s3://Pics/": [trip("Pics")],
    "s3 cp --recursive s3://Pics/2024 out": [year("./out")],
    "mirror trip Pics/": [trip("Pics")],
    "backup trip": [trip("trip")],
    "rcat remote:a": ["a<"],
    "dump latest /top.txt": ["top.txt"],
    "checkout top.txt": ["./top.txt<top.txt"],
    "ls --versions top.txt": [re.compile("7 B")],
    "rsync -au trip/ dfs:rs/": [],
    "sync trip dfs:synced": [trip("synced")],
    "put new.txt --key dfs:lic/k": ["lic/k<./new.txt"],
    "put new.txt --prefix dfs:": ["new.txt<./new.txt"],
    "cp notes.txt dfs:Docs/x": ["Docs/x<./notes.txt", "Docs/x<notes.txt"],
    "cp top.txt dfs:Docs/x": ["Docs/x<top.txt"],
    "cp s3://Docs/cv.pdf -": ["Docs/cv.pdf", "-<Docs/cv.pdf"],
    "cp top.txt - | cat": ["top.txt", "-<top.txt"],
    "mv top.txt -": ["top.txt", "-top.txt -<top.txt"],
    "cp -T top.txt -; cp w1.md - | cat": "-<w1.md",
    "cp new.txt -": [],
    "cp - empty": ["empty<"],
    "cp Docs/cv.pdf dfs: | cat": ["cv.pdf<Docs/cv.pdf", "dfs:<Docs/cv.pdf"],
    "cp notes.txt dfs:": ["notes.txt<./notes.txt", "dfs:<notes.txt"],
    "cp new.txt dfs:": ["new.txt<./new.txt"],
    "mv -r Pics/2024 s3://": [year("2024", is_moved=True)],
    "put new.txt -": [],
    "put new.txt dfs:": "new.txt<./new.txt",
    "get top.txt dfs:": ["./top.txt<top.txt"],
    "get top.txt dfs:Docs/": ["Docs/top.txt<top.txt", "./top.txt<top.txt"],
    "get top.txt ./dfs:": "./dfs:<top.txt",
    "sync trip -": [],
    "sync trip -- -/": trip("-"),
    "sync trip dfs:": [],
    "sync --down - Docs": [],
    "copy new.txt remote:Pics/": ["Pics/new.txt<./new.txt"],
    "lsd remote:": [re.compile("3 +40 B +Pics/")],
    "size gdrive:Docs": [re.compile("11 B .* Docs/")],
    "purge remote:Docs": ["-Docs/cv.pdf"],
    "rmdirs Docs": ["-Docs/cv.pdf"],
    "put new.txt --key dfs:old/new.txt | cat; sync trip dfs:old": trip("dfs:old"),
    "sync dfs:Pics/2024 copy": [year("./copy")],
    "ls --recursive --human-readable --summarize Docs/": [re.compile("11 B .* Docs/")],
    "ls -d Docs": [re.compile("11 B .* Docs/")],
    "rm -ri Docs": ["would remove Docs/cv.pdf"],
    "md5sum top.txt": [re.compile("^[0-9a-f]{32} ")],
    "find Pics/2024 -type f": ["Pics/2024/a.jpg Pics/2024/b.png"],
    "rm -r Docs; undelete Docs": ["Docs/cv.pdf<Docs/cv.pdf"],
    "delete Docs": ["-Docs/cv.pdf"],
    "download Docs": ["./Docs/cv.pdf<Docs/cv.pdf"],
    "upload trip": [trip("trip")],
    "move Docs D2": ["-Docs/cv.pdf D2/cv.pdf<Docs/cv.pdf"],
    "show Docs": [re.compile("11 B .* Docs/cv.pdf")],
    "upload": [re.compile("^Usage: dfs-core put")],
    "nodes n1": [re.compile("^Usage: dfs-core peers")],
    "nodes ls": [re.compile("^NODE")],
    "config list": [re.compile("^SETTING")],
    "config get copies": [re.compile(r"^\d$")],
    "rm top.txt; trash list": [re.compile("top.txt")],
    "sync -avn trip/ rs/": [re.compile("would")],
    "help --all": re.compile("^Usage: dfs-core .*\n(.*\n)+  tree "),
    "help local kill": re.compile("^Usage: dfs-core local kill"),
    "version": f"dfs-core {dfs_core.__version__}",
    "-v": f"dfs-core {dfs_core.__version__}",
}

PRINTED_COMMAND = re.compile(r"(?<=: )dfs-core .*$|(?<=')dfs-core [^']*(?=' (?:includes|omits))", re.MULTILINE)


class Output(io.TextIOWrapper):
    """A standard stream with a file descriptor, which `cat` needs."""

    is_terminal = False

    def isatty(self):
        return self.is_terminal


def run_program(words, *, terminal):
    """Run `dfs-core`. Any question is answered with no."""
    with (
        Output(tempfile.TemporaryFile(buffering=0)) as out,
        Output(tempfile.TemporaryFile(buffering=0)) as err,
        Path(os.devnull).open() as null,
    ):
        out.is_terminal = terminal
        given = Typed("no\n") if terminal and "-" not in words else null
        with patch.multiple(sys, stdin=given, stdout=out, stderr=err):
            code = main(words)
        out.seek(0), err.seek(0)
        return Ended(code, out.read(), err.read())


async def run_line(line):
    """Run a command line with the operators of the shell that hints use."""
    for operator, is_needed in ((" || ", lambda ended: ended.code), (" && ", lambda ended: not ended.code)):
        first, found, rest = line.partition(operator)
        if found:
            ended = await run_line(first)
            return await run_line(rest) if is_needed(ended) else ended
    command, _, reader = line.removesuffix(" < /dev/null").partition(" | ")
    program, *words = shlex.split(command)
    assert program == "dfs-core"
    ended = await asyncio.to_thread(run_program, words, terminal=not reader)
    if reader not in ("", "cat"):
        read = await asyncio.to_thread(subprocess.check_output, reader, shell=True, input=ended.out.encode())
        ended = ended._replace(out=read.decode())
    return ended


def local_files():
    return {f"./{path}": path.read_text() for path in Path().rglob("*") if path.is_file()}


def write_local_files(directory):
    os.chdir(directory.parent)
    shutil.rmtree(directory)
    for name in LOCAL:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(f"./{name}")
    os.chdir(directory)


class Scene:
    """The stored and local files on which a habit is tried."""

    def __init__(self, world, directory):
        self.world, self.directory = world, directory
        self.prepared = None

    async def listing(self):
        return (await self.world.client.page_keys(folders=True)).entries

    async def prepare(self, line):
        if await self.listing() != self.prepared:
            await self.world.empty()
            await asyncio.gather(*(self.world.client.store(key, key.encode()) for key in STORED[1:]))
            await self.world.client.store(STORED[0], STORED[0].encode())  # the newest one
            self.prepared = await self.listing()
        write_local_files(self.directory)
        assert not line or (await run_line(f"dfs-core {line}")).code == 0

    async def files(self):
        entries = (await self.world.client.page_keys()).entries
        contents = await self.world.client.retrieve_files(entries) if entries else []
        return local_files() | {
            one.key: bytes(got.content).decode() for one, got in zip(entries, contents, strict=True)
        }

    async def run(self, line):
        before = await self.files()
        ended = await run_line(line)
        after = await self.files()
        changes = [f"-{name}" for name in before if name not in after]
        return ended, changes + [f"{name}<{text}" for name, text in after.items() if before.get(name) != text]

    async def check(self, line, effect):
        ended, changes = await self.run(line)
        assert ended.code == 0, (line, ended)
        if isinstance(effect, re.Pattern):
            assert effect.search(ended.out), (line, ended)
        else:
            assert (sorted(changes) == sorted(effect.split())) if changes else ended.out.split() == effect.split(), (
                line,
                ended,
                changes,
            )


@pytest.fixture(scope="module")
def scene(world_of_file, tmp_path_factory):
    return Scene(world_of_file, tmp_path_factory.mktemp("work"))


@pytest.mark.sampled
@pytest.mark.parametrize("habit", HABITS)
async def test_a_habit_works_or_prints_the_commands_that_do(scene, monkeypatch, habit):
    monkeypatch.setenv("DFS_DATA_DIR", str(scene.world.place / "n1"))
    monkeypatch.chdir(scene.directory)
    effect = HABITS[habit]
    earlier, _, line = habit.rpartition("; ")
    await scene.prepare(earlier)
    if not isinstance(effect, list):
        await scene.check(f"dfs-core {line}", effect)
        return
    ended, changes = await scene.run(f"dfs-core {line}")
    commands = PRINTED_COMMAND.findall(ended.err)
    assert (changes, ended.out, len(commands)) == ([], "", len(effect)), ended
    assert ended.code or line.startswith("ls ")
    for index, (command, its_effect) in enumerate(zip(commands, effect, strict=True)):
        if index:
            await scene.prepare(earlier)
        if its_effect is not None:  # otherwise the command is meant for another kind of key
            await scene.check(command, its_effect)


async def test_a_printed_command_keeps_the_options_and_quotes_the_names(world, tmp_path, monkeypatch):
    await world.empty()
    monkeypatch.chdir(tmp_path)
    for name in ("-it's $a", "plan.txt"):
        (tmp_path / name).touch()
    typed = ["put", "--control", str(world.control), "--json", "--", "-it's $a", "plna.txt"]
    refused = await asyncio.to_thread(run_program, typed, terminal=False)
    assert (refused.code, (await world.client.page_names()).names) == (5, [])
    assert (await run_line(PRINTED_COMMAND.findall(refused.err)[1])).out.startswith("{")
    assert (await world.client.page_names()).names == ["-it's $a", "plan.txt"]


@pytest.mark.parametrize(
    ("line", "ending"),
    [
        ("cp -a trip dfs:dd", "dfs-core put -r trip dfs:dd --links keep"),
        ("cp -n dfs:a ./a", "dfs-core get -r a ./a --if-exists skip"),
        ("cp --no-clobber trip dfs:dd", "'dfs-core put', has no --no-clobber"),
        ("admin info", "dfs-core status"),
        ("drian n1", "unknown command 'drian'; see 'dfs-core --help'"),
        ("stauts", "dfs-core status"),
        ("pipe a/b", "dfs-core put - --key a/b"),
        ("show a@1", "dfs-core cat a --version 1"),
        ("logs -n 5", "Log view: dfs-tui"),
        ("versions a", "dfs-core history a"),
        ("presign s3://b/a --expires-in 60", "dfs-core share b/a --for 60"),
        ("snapshots", "--at in 'dfs-core ls --help'"),
        ("grep -r a b", "run grep in a mount; see 'dfs-core mount --help'"),
        ("rm --exclude a b", "No such option '--exclude'; see 'dfs-core rm --help'"),
        ("mount dfs:docs /mnt/docs --at 1m-ago", "dfs-core mount /mnt/docs docs --at 1m-ago"),
    ],
)
async def test_a_hint_translates_each_option_or_names_it(tmp_path, monkeypatch, line, ending):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "trip").mkdir()
    assert (await run_line(f"dfs-core {line}")).err.endswith(f"{ending}\n")


async def test_a_queued_upload_never_takes_a_vanished_source_for_a_destination(at, world, tmp_path, monkeypatch):
    await world.empty()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(QUEUED_FOR, "")
    (tmp_path / "a").touch()
    assert (await at("put", "a", "vanished")).code == 5
    assert (await world.client.page_names()).names == ["a"]


@pytest.mark.parametrize(("line", "wrong"), [("ls -1 / | cat", " -h"), ("rm s3://docs/ --recursive", "s3:/docs")])
async def test_a_hint_invents_no_option_or_key(world, monkeypatch, line, wrong):
    monkeypatch.setenv("DFS_DATA_DIR", str(world.place / "n1"))
    await world.client.store("docs/a", b"a")  # no hint names a folder that does not exist
    hint = (await run_line(f"dfs-core {line}")).err
    assert "dfs-core " + line[:2] in hint and wrong not in hint
