"""Run a selection of tests with another Python or other versions of the dependencies.

`make suite WHAT=newest-versions` and `make suite WHAT=lowest-versions` run this. The first takes the newest
Python and dependencies, and the second the oldest Python and the lowest allowed version of each direct dependency. Both
ignore `constraints.txt`.

The environment is temporary and outside the checkout. Python comes from conda-forge, through micromamba. This module
needs only the standard library, since it runs before anything is installed.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[1]

# Each dependency and each part of the standard library that dfs relies on is used by at least one of these. CI runs
# them twice, so leave out tests that only repeat dfs's own logic.
TESTS = """
unit/store/test_objects_contract.py unit/store/test_store_contract.py::TestFileChunkStore
vectors unit/crypto unit/encoding/test_codec.py unit/encoding/test_commands.py unit/encoding/test_messages.py
unit/encoding/test_operator_file_format.py
unit/transport/test_control_socket.py unit/transport/test_data_lanes.py unit/transport/test_dial_slots.py
unit/transport/test_discovery.py unit/transport/test_exchange.py unit/transport/test_fd_passing.py
unit/transport/test_hello.py unit/transport/test_link.py unit/transport/test_listener.py unit/transport/test_mesh.py
unit/transport/test_relay.py unit/transport/test_sockets.py unit/transport/test_tls.py
unit/util/test_child_python.py unit/db/test_db_connection.py unit/disk/test_mounts.py unit/test_paths.py
unit/disk/test_presence.py unit/util/test_process_setup.py
unit/cli/test_main.py unit/cli/test_output.py unit/cli/test_transcripts.py
unit/sync/test_inotify.py unit/client/local_files/test_local_writer.py
unit/sync/test_synced_links.py unit/client/test_tree.py
unit/sync/test_watch.py::test_watchfiles_follows_a_folder_that_is_replaced
unit/gateway/s3/test_body.py unit/gateway/s3/test_server.py
unit/server/files/test_compression.py::test_text_is_compressed
unit/server/files/test_compression.py::test_an_edit_adds_only_small_deltas_and_an_unchanged_file_nothing
unit/server/files/test_compression.py::test_an_unchanged_chunk_is_recognised_although_zstd_now_makes_other_frames
unit/server/files/test_compression.py::test_a_delta_that_does_not_decode_to_its_chunk_is_not_stored
unit/server/files/test_compression.py::test_a_damaged_frame_gives_one_clear_error_and_no_file
unit/server/status/test_machine_load.py unit/server/status/test_metrics.py
unit/server/members/test_addresses.py unit/server/members/test_port_mapping.py
unit/store/objects/test_object_storage_client.py
unit/tui/cluster/test_local_fs.py unit/tui/files/test_preview.py unit/tui/web
unit/tui/sharing/test_sharing.py::test_a_temporary_link_ends_with_its_gateway
unit/tui/test_screens.py::test_every_screen_equals_its_stored_text[120x36]
process/server/test_trust.py::test_plain_content_appears_in_no_data_directory_and_on_no_connection
process/test_filesystem.py process/gateway/s3/test_s3.py
process/gateway/s3/test_with_node.py::test_the_s3_gateway_of_a_node_exits_with_the_node
process/gateway/s3/test_with_node.py::test_a_node_keeps_plain_http_beside_https
process/gateway/s3/test_with_node.py::test_a_frozen_gateway_ends_with_its_node_and_frees_its_port
process/tui/test_terminal_dashboard.py::test_a_session_stores_and_retrieves_a_file_kills_a_node_and_leaves_a_cluster_for_the_next_one
process/tui/test_terminal_dashboard.py::test_the_demo_has_real_nodes_and_leaves_nothing_behind[False]
"""


def oldest_python() -> str:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return project["requires-python"].removeprefix(">=")


def run(*command: str | Path) -> None:
    """Run `command` in the checkout, and exit with its exit code if it fails."""
    if code := subprocess.run(command, cwd=ROOT, check=False).returncode:
        sys.exit(code)


def create_environment(directory: Path, version: str, resolution: str) -> Path:
    """Install Python `version` (the newest if empty) and dfs in `directory`, and return the interpreter."""
    base, environment = directory / "base", directory / "venv"
    wanted = f"python={version}" if version else "python"
    run("micromamba", "create", "--yes", "--quiet", "--prefix", base, "--channel", "conda-forge", wanted, "uv")
    uv, python = base / "bin/uv", environment / "bin/python"
    run(uv, "venv", "--quiet", "--seed", "--python", base / "bin/python", environment)
    run(uv, "pip", "install", "--quiet", "--python", python, "--resolution", resolution, "--editable", ".[test,dev]")
    return python


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=("newest", "lowest"))
    parser.add_argument("--python", default="", metavar="VERSION", help="default: the newest or the oldest one")
    parser.add_argument("--workers", default="2")
    parser.add_argument("--junitxml", metavar="FILE", help="passed to pytest")
    parser.add_argument("tests", nargs="*", default=[f"tests/{name}" for name in TESTS.split()])
    options = parser.parse_intermixed_args()
    if not shutil.which("micromamba"):
        sys.exit("micromamba is not installed; it is needed to download Python from conda-forge")
    version, resolution = (oldest_python(), "lowest-direct") if options.kind == "lowest" else ("", "highest")
    with tempfile.TemporaryDirectory(prefix="dfs-environment-") as directory:
        python = create_environment(Path(directory), options.python or version, resolution)
        run(python, "--version")
        parallel = ("-n", options.workers, "--dist", "loadgroup", "--max-worker-restart", "0")
        report = [f"--junitxml={options.junitxml}"] if options.junitxml else []
        run(python, "-m", "pytest", *parallel, *report, "-m", "not model and not autolock", *options.tests)


if __name__ == "__main__":
    main()
