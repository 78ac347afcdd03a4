"""Key arguments that may be paths in a mount. Only the mount table is read, so directories stand in for mounts."""

import pytest

from dfs_core.disk import mounts

from .test_habits import PRINTED_COMMAND, Scene, run_line

A_JPG = "-Pics/2024/a.jpg"

# The working directory and a command line → the effect of each command that it prints, as in test_habits.py.
# "pics" is a mount of Pics, "all" one of the cluster, and "link" a symlink to it. "old" is a mount made with --at.
AMBIGUOUS = {
    ("pics/2024", "rm --purge a.jpg"): [A_JPG, None],
    ("pics", "rm -f top.txt a.jpg"): ["-Pics/a.jpg", "-top.txt"],
    ("all/Pics", "rm -r 2024"): [f"{A_JPG} -Pics/2024/b.png", None],
    ("pics/2024", "rm ../a.jpg"): ["-Pics/a.jpg"],
    ("pics", "mv a.jpg /b.jpg"): ["-Pics/a.jpg b.jpg<Pics/a.jpg", None],
    ("pics", "put {work}/new.txt top.txt"): ["Pics/top.txt<./new.txt", "top.txt<./new.txt"],
    ("pics", "put {work}/new.txt --key=top.txt"): ["Pics/top.txt<./new.txt", "top.txt<./new.txt"],
    ("all", "put {work}/new.txt Pics/a.jpg"): ["Pics/a.jpg<./new.txt"],
    ("pics", "put {work}/notes.txt"): ["Pics/notes.txt<./notes.txt", "notes.txt<./notes.txt"],
    ("all/Pics", "put {work}/new.txt {work}/out/keep"): [
        "Pics/keep<./out/keep Pics/new.txt<./new.txt",
        "keep<./out/keep new.txt<./new.txt",
    ],
    ("old", "put {work}/new.txt --key Pics/a.jpg"): ["Pics/a.jpg<./new.txt"],
    ("pics", "rm .history/a_1.txt"): [None, None],
    ("pics", "cat clash~edc9d9a9"): [""],
    ("pics", "get a.jpg {work}/got"): ["", None],
    (".", "rm {top}/all/Pics/2024/a.jpg"): [A_JPG],
    (".", "rm {top}/link/top.txt"): ["-top.txt"],
    (".", "put {work}/new.txt {top}/pics/"): ["Pics/new.txt<./new.txt"],
}


@pytest.fixture(scope="module")
def scene(world_of_file, tmp_path_factory):
    return Scene(world_of_file, tmp_path_factory.mktemp("work"))


@pytest.fixture
def top(scene, tmp_path, monkeypatch):
    for name in ("pics/2024", "all/Pics", "old"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "link").symlink_to("all")
    sources = {"pics": "dfs:Pics", "all": "dfs:", "old": "dfs:@2026-01-01T00:00:00"}
    table = [f"1 1 0:1 / {tmp_path / name} ro - fuse.dfs {source} ro\n" for name, source in sources.items()]
    (tmp_path / "table").write_text("".join(table))
    monkeypatch.setattr(mounts, "TABLE", tmp_path / "table")
    monkeypatch.setenv("DFS_DATA_DIR", str(scene.world.place / "n1"))
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize(("directory", "line"), AMBIGUOUS)
async def test_a_path_in_a_mount_is_never_taken_for_a_key(scene, top, monkeypatch, directory, line):
    await scene.prepare("")
    monkeypatch.chdir(top / directory)
    ended, changes = await scene.run(f"dfs-core {line.format(top=top, work=scene.directory)}")
    assert (ended.code, changes) == (2, []), ended
    for command, effect in zip(PRINTED_COMMAND.findall(ended.err), AMBIGUOUS[directory, line], strict=True):
        await scene.prepare("")
        monkeypatch.chdir(top / directory)
        ended, changes = await scene.run(command)
        assert (ended.code, sorted(changes)) == ((3, []) if effect is None else (0, sorted(effect.split()))), command


@pytest.mark.parametrize(
    ("directory", "line"),
    [
        ("old", "rm top.txt"),
        ("old", "get top.txt -o {top}/got"),
        ("old", "put top.txt"),
        (".", "cp {top}/old/top.txt top.txt"),
        ("all", "cat .history/2d-ago/top.txt"),
        (".", "rm -r {top}/pics/.history/versions/a.jpg"),
    ],
)
async def test_a_path_in_the_past_gets_no_command_for_the_current_file(top, monkeypatch, directory, line):
    monkeypatch.chdir(top / directory)
    ended = await run_line(f"dfs-core {line.format(top=top)}")
    assert (ended.code, PRINTED_COMMAND.findall(ended.err)) == (2, [])
    assert "is an old version" in ended.err


async def test_an_old_version_can_be_stored_again(scene, top, monkeypatch):
    await scene.prepare("")
    (top / "old/top.txt").write_text("earlier")
    monkeypatch.chdir(top / "old")
    await scene.check("dfs-core put top.txt --key dfs:top.txt", "top.txt<earlier")
    monkeypatch.chdir(top)
    await scene.check(f"dfs-core put {top}/old/top.txt --key notes.txt", "notes.txt<earlier")


async def test_a_key_with_one_meaning_needs_no_prefix(scene, top, monkeypatch):
    await scene.prepare("")
    monkeypatch.chdir(top / "all")
    assert (await run_line("dfs-core cat Pics/a.jpg")).out == "Pics/a.jpg"
    monkeypatch.chdir(top)
    assert (await run_line("dfs-core mkdir pics/new")).code == 0


async def test_keys_work_in_a_deleted_ordinary_directory(scene, tmp_path, monkeypatch):
    await scene.prepare("")
    monkeypatch.setenv("DFS_DATA_DIR", str(scene.world.place / "n1"))
    (tmp_path / "gone").mkdir()
    monkeypatch.chdir(tmp_path / "gone")
    (tmp_path / "gone").rmdir()
    assert (await run_line("dfs-core cat top.txt")).out == "top.txt"


@pytest.mark.parametrize(("line", "subject"), [("rm a.jpg", "a.jpg"), ("put new.txt", "the destination")])
def test_a_working_directory_whose_mount_is_gone_makes_relative_keys_ambiguous(run, monkeypatch, line, subject):
    monkeypatch.setattr(mounts, "is_in_lost_mount", lambda: True)
    ended = run(*line.split())
    assert ended.code == 2 and f"has been unmounted or removed, so {subject} is ambiguous" in ended.err
