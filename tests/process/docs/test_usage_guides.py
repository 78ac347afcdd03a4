"""Run the console blocks of the guide to files. Only its placeholders are filled in."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.manual import blocks, choose_free_ports, commands, documented, run, shell_environment


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[dict[str, str]]:
    with shell_environment(tmp_path) as environment:
        choose_free_ports(environment)
        yield environment | {"HOME": str(tmp_path / "work")}


def succeed(script: str, shell: dict[str, str]) -> str:
    """Run `script` in the home directory, with a running node and a directory of photos, and return its output."""
    start = "dfs-core local up --nodes 1\nmkdir -p photos/2024\necho sunset > photos/2024/a.jpg\n"
    done = run(f"set -x\n{start}{script}", shell, Path(shell["HOME"]))
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout


def test_files_are_stored_retrieved_and_removed(shell):
    script = f"""
echo 'Dear bank' > letter.txt
echo dawn > photos/b.jpg
{documented("files.md", "run")}
cmp letter.txt bank.txt
diff -r photos photos-copy
[ "$(dfs-core ls | xargs)" = "photos/2024/a.jpg photos/b.jpg" ]
dfs-core restore letters/bank.txt || [ $? = 3 ]
[ -z "$(dfs-core ls letters/)" ]
"""
    assert "Dear bank" in succeed(script, shell)


def test_earlier_versions_and_deleted_files_come_back(shell):
    """The test cannot wait for a day, so a time that it has recorded stands in for `1d`."""
    script = f"""
store() {{ echo $1 | tee Documents/letter.txt > Documents/list.txt; dfs-core store -r Documents; }}
stored() {{ dfs-core cat Documents/letter.txt Documents/list.txt | xargs; }}
mkdir Documents
store old
sleep 2; YESTERDAY=$(date +%Y-%m-%dT%H:%M:%S); sleep 1
store new
{documented("files.md", "run a day later").replace(" 1d", " $YESTERDAY")}
[ "$(cat letter-yesterday.txt Documents-yesterday/* | xargs)" = "old old old" ]
[ "$(stored)" = "old old" ]
dfs-core rm -r Documents
{documented("files.md", "run after deleting")}
[ "$(stored)" = "old old" ]
"""
    succeed(script, shell)


def test_a_queued_upload_arrives_when_the_cluster_is_back(shell):
    store, queue = commands(blocks("files.md", "run offline"))
    script = f"""
mv photos scans
dfs-core local down
{store} || QUEUED=$?
[ "$QUEUED" = 17 ]
{queue}
dfs-core local up
dfs-core queue send
dfs-core check scans scans
"""
    succeed(script, shell)
