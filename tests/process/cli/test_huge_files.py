"""No command reads a huge file into memory: each place that names a file gets a sparse one of 10 GiB."""

import json
import os
import re
import resource
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from dfs_core.cli.main import dfs_core_command
from dfs_core.limits import GIB
from dfs_core.reader import read_dfs
from dfs_core.store.data_dir import OPERATOR_NAME
from tests.support.cli import DEADLINE_S, Cli
from tests.support.fork_server import forked

pytestmark = pytest.mark.needs("linux")

TOO_LARGE = "too large|has at most|has more than|of at most"
NEW, LISTEN = "--data-dir NEW", "--listen 127.0.0.1:0"
# A command, in which HUGE stands for the file, and a pattern of its message. "< HUGE" makes it the standard input.
COMMANDS = {
    "access create app --key-id AKIAEXAMPLE --all-buckets --admin --secret-file HUGE": TOO_LARGE,
    "access create app --key-id AKIAEXAMPLE --all-buckets --admin --secret-file - < HUGE": TOO_LARGE,
    "access import HUGE": TOO_LARGE,
    "alerts add webhook - < HUGE": TOO_LARGE,
    "autolock on --yes --sheet HUGE": TOO_LARGE,
    "autolock on --yes --sheet SHEET --passphrase-file HUGE": TOO_LARGE,
    "autolock on --yes --sheet SHEET --key-file HUGE": TOO_LARGE,
    f"init {NEW} {LISTEN} --passphrase-file HUGE": TOO_LARGE,
    f"init {NEW} {LISTEN} --key-file HUGE": TOO_LARGE,
    f"join INVITATION {NEW} {LISTEN} --passphrase-file HUGE": TOO_LARGE,
    f"join INVITATION {NEW} {LISTEN} --key-file HUGE": TOO_LARGE,
    f"join - {NEW} {LISTEN} < HUGE": TOO_LARGE,
    "lock --new-sheet HUGE": "cannot be locked",  # it would only create the file, like `recovery export`
    "recovery check HUGE": TOO_LARGE,
    "recovery check < HUGE": TOO_LARGE,
    "recovery drill HUGE": TOO_LARGE,
    "recovery export HUGE": "exists",
    "recovery files HUGE --from NEW": TOO_LARGE,
    f"recovery restore HUGE {NEW}": TOO_LARGE,
    f"recovery restore SHEET {NEW} {LISTEN} --passphrase-file HUGE": TOO_LARGE,
    f"recovery restore SHEET {NEW} {LISTEN} --from ADDRESS --ignore-full-nodes --yes --key-file HUGE": TOO_LARGE,
    f"serve drive {LISTEN} --certificate HUGE": "cannot load the certificate",
    f"serve drive {LISTEN} --certificate SHEET --key HUGE": "cannot load the certificate",
    f"serve s3 {LISTEN} --certificate HUGE": "cannot load the certificate",
    f"serve s3 {LISTEN} --certificate SHEET --key HUGE": "cannot load the certificate",
    "unlock --data-dir LOCKED --file HUGE": TOO_LARGE,
    "unlock --data-dir LOCKED < HUGE": TOO_LARGE,
    "put -r IGNORING": TOO_LARGE,
    "import s3://bucket --endpoint URL": TOO_LARGE,  # the AWS credentials file
    "status --connect ADDRESS --operator-dir OPERATOR": TOO_LARGE,
}
# These would need a service manager or a terminal to get as far as the file.
CALLS = {
    "service install --environment": "dfs_core.local.environment_file.check_for_systemd(HUGE)",
    "service install --environment, for launchd": "dfs_core.local.environment_file.read_variables(HUGE)",
    "dfs-tui --replay": "list(dfs_tui.cluster.recording.read(HUGE))",
    "dashboard.toml": "dfs_tui.app.preference_files.read(HUGE)",
}


def cap_memory(process: subprocess.Popen[bytes]) -> str:
    """Run a process that has just started to its end, with a tenth of the memory that the file needs."""
    resource.prlimit(process.pid, resource.RLIMIT_DATA, (GIB, GIB))
    try:
        said = process.communicate(timeout=DEADLINE_S)[0].decode()
    finally:
        process.kill()
    assert process.returncode > 0, said
    return said


@pytest.fixture(scope="module")
def places(tmp_path_factory) -> Iterator[tuple[Cli, dict[str, str]]]:
    """A running node, and the meaning of each capital word in the tables."""
    home = tmp_path_factory.mktemp("huge")
    paths = {name: home / name.lower() for name in ("HUGE", "NEW", "SHEET", "LOCKED", "IGNORING", "OPERATOR")}
    huge = paths["HUGE"]
    huge.touch(0o600)
    os.truncate(huge, 10 * GIB)
    for link in (paths["IGNORING"] / ".dfsignore", paths["OPERATOR"] / OPERATOR_NAME):
        link.parent.mkdir()
        link.hardlink_to(huge)
    variables = {"AWS_SHARED_CREDENTIALS_FILE": str(huge), "AWS_EC2_METADATA_DISABLED": "true", "DFS_MDNS": "off"}
    cli = Cli(home, variables | {"DFS_DATA_DIR": str(home / "node")})
    cli.ok("init", "--listen", "127.0.0.1:0", "--capacity", "1G")
    (passphrase := home / "passphrase").write_text("a long enough passphrase")
    locked = Cli(home, {"DFS_KEY_MEMORY": str(home / "other keys")})  # so that the node is locked for `cli`
    locked.ok("init", "--data-dir", paths["LOCKED"], *LISTEN.split(), "--passphrase-file", passphrase)
    node = cli.start("node")
    try:
        address = json.loads(node.stdout.readline())["listen"]
        cli.ok("recovery", "export", paths["SHEET"])
        words = {"INVITATION": cli.ok("invite").decode().strip(), "ADDRESS": address, "URL": f"http://{address}"}
        yield cli, words | {name: str(path) for name, path in paths.items()}
    finally:
        node.terminate()
        node.communicate()


@pytest.mark.parametrize("line", COMMANDS)
def test_a_command_refuses_a_huge_file(places, line):
    cli, meanings = places
    command, _, given = line.partition(" < ")
    words = [meanings.get(word, word) for word in command.split()]
    with Path(meanings.get(given, os.devnull)).open("rb") as stdin, forked():
        streams = {"stdin": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        said = cap_memory(subprocess.Popen(cli.command(*words), env=cli.environment, **streams))
    assert re.search(COMMANDS[line], said), said
    assert "Traceback" not in said


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_reader_refuses_a_huge_file(places, call):
    cli, meanings = places
    module = re.search(r"(dfs_[\w.]+)\.", call)[1]
    code = f"import pathlib, {module}; HUGE = pathlib.Path({meanings['HUGE']!r}); {call}"
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    said = cap_memory(subprocess.Popen([sys.executable, "-c", code], env=cli.environment, **streams))
    assert re.search("too large|exceeds the maximum size", said.splitlines()[-1]), said


@pytest.mark.parametrize("is_piped", [False, True])
def test_the_reader_for_heirs_gives_up_on_a_huge_sheet(places, is_piped):
    huge = places[1]["HUGE"]
    command = [sys.executable, read_dfs.__file__, places[1]["LOCKED"], *(() if is_piped else ("--sheet", huge))]
    with Path(huge).open("rb") as stdin:
        said = cap_memory(subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
    assert said.splitlines()[-1].startswith("stopped: "), said


def file_parameters(command: click.Command, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield each command with an option that names a file, or with "" for such an argument."""
    for each in command.params:
        is_file = isinstance(each.type, click.File) or each.name in ("file", "export")
        if is_file or re.search("FILE|SHEET", each.metavar or ""):
            yield path, each.opts[0] if isinstance(each, click.Option) else ""
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from file_parameters(command.get_command(context, name), f"{path}{name} ")


def test_the_tables_have_every_option_and_argument_that_names_a_file():
    for command, option in file_parameters(dfs_core_command):
        start = f"{command}.*{option}" if option else f"{command}HUGE"
        assert any(re.match(start + r"( HUGE| --\S+|$)", line) for line in (*COMMANDS, *CALLS)), (command, option)
