"""Run the console blocks of the guides to files, synced folders and S3. Only their placeholders are filled in."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli import draw_base_port
from tests.support.manual import blocks, choose_free_ports, commands, documented, run, shell_environment
from tests.support.programs import place_of
from tests.support.systemd import install_systemd

linux = place_of("linux")  # on macOS, `folder add` would install a real service
restic = place_of("restic")


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[dict[str, str]]:
    with shell_environment(tmp_path) as environment:
        choose_free_ports(environment)
        yield environment | {"HOME": str(tmp_path / "work"), "AWS_EC2_METADATA_DISABLED": "true"}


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


def test_an_added_folder_is_uploaded(linux, shell, tmp_path):
    install_systemd(tmp_path / "bin")
    script = f"""
mv photos Documents
trap 'kill $(cat $XDG_CONFIG_HOME/pid.*)' EXIT
{documented("folders.md", "run with a sync service")}
until dfs-core check Documents Documents; do sleep 0.3; done
"""
    succeed(script, shell)


def gateway(protocol: str) -> str:
    """Return a script that makes the node start a gateway, and that creates and exports an access key."""
    use_key = documented("gateways.md", "run to use a key").replace("=ID", "=$ID").replace("=SECRET", "=$SECRET")
    return f"""
cat >> $DFS_HOME/local/n1/data/node.toml <<END
{blocks("gateways.md", f"node.toml for {protocol}")}END
dfs-core local down
dfs-core local up
{documented("gateways.md", "run to create a key")} > key
ID=$(awk '/^access/ {{print $NF}}' key) SECRET=$(awk '/^secret/ {{print $NF}}' key)
{use_key}
dfs-core store -r photos
until {documented("gateways.md", "run to share")}; do sleep 0.3; done  # fails until the gateway runs
"""


def on_this_machine(script: str) -> str:
    """Replace the addresses in a script from the S3 guide with the test's own."""
    script = script.replace(":7480", f":{draw_base_port()}").replace("0.0.0.0", "127.0.0.1")
    return re.sub(r"\bnas\b", "localhost", script)


def test_restic_backs_up_to_the_gateway_of_a_node(restic, shell):
    script = f"""{gateway("HTTP")}
{documented("gateways.md", "run with restic")}
diff -r photos $(find restored -name photos)
"""
    succeed(on_this_machine(script.replace("\nrestic ", f"\n{restic} ")), shell)


@pytest.mark.needs("openssl", "curl")
def test_restic_backs_up_over_https_with_a_generated_certificate(restic, shell):
    script = f"""{gateway("HTTPS")}
{documented("gateways.md", "run to get the authority")} | cut -d= -f2 | grep -F -f - $DFS_HOME/local/n1/node.log
{documented("gateways.md", "run with restic over HTTPS")}
dfs-core ls backups/laptop/snapshots/ | grep .
"""
    succeed(on_this_machine(script.replace("\nrestic ", f"\n{restic} ")), shell)
