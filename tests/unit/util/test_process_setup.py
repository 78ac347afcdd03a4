"""Process setup, tested in subprocesses: closed standard streams and non-UTF-8 locales."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

PREPARED = "import sys; from dfs_core.util.process_setup import prepare; prepare(); "


def run(program, redirections="", *words, **variables):
    """A Python program with redirections as a shell makes them."""
    script = f'exec "$0" -c "$@" {redirections}'
    environment = {**os.environ, **variables}
    return subprocess.run(
        ["sh", "-c", script, sys.executable, PREPARED + program, *words],
        capture_output=True, env=environment, check=False, cwd=Path(__file__).parents[3], timeout=60,
    )  # fmt: skip


@pytest.mark.parametrize("number", [0, 1, 2])
def test_no_file_gets_the_descriptor_of_a_closed_stream(number):
    done = run("import os; f = open('/dev/zero'); os._exit(f.fileno())", f"{number}{'<' if not number else '>'}&-")
    assert done.returncode > 2, done.stderr


def test_text_for_a_closed_stream_is_discarded_and_data_fails():
    for redirection in (">&-", "2>&-", "<&- >&- 2>&-"):
        assert run("print(1, flush=True); print(1, file=sys.stderr, flush=True)", redirection).returncode == 0
    done = run("import os; os.write(sys.stdout.fileno(), b'data')", ">&-")
    assert b"Bad file descriptor" in done.stderr
    done = run("sys.stdin.read()", "<&-")
    assert b"Bad file descriptor" in done.stderr


@pytest.fixture(scope="module")
def latin(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """A locale that is not UTF-8."""
    place = tmp_path_factory.mktemp("locales")
    subprocess.run(
        ["localedef", "-i", "en_US", "-f", "ISO-8859-1", place / "en_US.ISO-8859-1"], capture_output=True, check=False
    )
    if (place / "en_US.ISO-8859-1").exists():
        return {"LOCPATH": str(place), "LC_ALL": "en_US.ISO-8859-1"}
    return {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}  # the next best; macOS has no localedef


@pytest.mark.parametrize("redirection", ["", "<&-"])
def test_arguments_are_decoded_as_utf8_in_any_locale(latin, redirection):
    words = ["größe.txt".encode(), "日本".encode(), b"caf\xe9", b"\xff\xfe"]
    program = "import os; os.write(1, repr(sys.argv[1:]).encode('ascii', 'backslashreplace'))"
    as_utf8 = repr([word.decode("utf-8", "surrogateescape") for word in words]).encode("ascii", "backslashreplace")
    assert run(program, redirection, *words, **latin).stdout == as_utf8


def test_options_of_the_interpreter_are_kept(latin):
    done = subprocess.run(
        [sys.executable, "-X", "dev", "-c", PREPARED + "print(sys.flags.dev_mode, sys.flags.utf8_mode)"],
        capture_output=True, env={**os.environ, **latin}, check=True, cwd=Path(__file__).parents[3],
    )  # fmt: skip
    assert done.stdout == b"True 1\n"


def test_output_uses_the_locale_on_a_terminal_and_utf8_in_a_pipe(latin):
    program = "from dfs_core.cli.terminal import out; out('größe 日'); sys.stdout.flush()"
    assert run(program, **latin).stdout == "größe 日\n".encode()
    master, slave = os.openpty()
    subprocess.run(
        [sys.executable, "-c", PREPARED + program],
        stdout=slave, env={**os.environ, **latin}, check=True, cwd=Path(__file__).parents[3],
    )  # fmt: skip
    shown = os.read(master, 100)
    os.close(master)
    os.close(slave)
    assert shown == (b"gr\xf6\xdfe \\u65e5\r\n" if "LOCPATH" in latin else "größe 日\r\n".encode())


def test_garbage_collection_is_normal_after_importing():
    program = """
import gc
from dfs_core.util.process_setup import end_imports, begin_imports
usual, frozen = gc.get_threshold(), gc.get_freeze_count()  # Python 3.12 starts with frozen objects
end_imports()
assert gc.get_freeze_count() < frozen + 1000, "nobody has said before that it was importing"
begin_imports()
assert gc.get_threshold() > usual
end_imports()
assert gc.get_threshold() == usual and gc.get_freeze_count() > frozen + 1000
"""
    assert run(program).returncode == 0


@pytest.mark.parametrize("program", ["dfs-core", "dfs-tui"])
def test_on_windows_each_program_refuses_in_one_sentence(program):
    """Windows is imitated by its name and its missing modules. The import is that of the script which pip installs."""
    script = f"""
import argparse, pathlib, sys
sys.platform = "win32"
sys.modules.update(dict.fromkeys(["fcntl", "pwd", "grp", "termios", "resource"]))
from {program.replace("-", "_")}.__main__ import main
main()
"""
    done = subprocess.run([sys.executable, "-c", script, "--version"], capture_output=True, text=True, check=False)
    sentence = "dfs does not run on Windows; see 'Windows and Mac laptops' in docs/laptops.md"
    assert (done.returncode, done.stdout, done.stderr) == (1, "", f"{program}: {sentence}\n")
