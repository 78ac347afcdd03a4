"""Which node commands use once a service was installed, and what they advise while it is not running."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from dfs_core.cli.data_dir_access import enter_data_dir, new_data_dir
from dfs_core.errors import ConfigError
from dfs_core.paths import CLUSTER_NAME, MARKER_NAME, default_node, forget_service, home, meant_node, record_node

STRANGER = 54321  # a user id that is in no group


@pytest.fixture(autouse=True)
def machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("DFS_HOME", "DFS_DATA_DIR", "XDG_DATA_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(tmp_path))


def make_node(data_dir: Path) -> Path:
    data_dir.mkdir(parents=True)
    (data_dir / MARKER_NAME).touch()
    return data_dir


def install(data_dir: Path, *, system: bool = False, service: str = "dfs") -> Path:
    unit = Path.home() / f"{service}.service"
    unit.touch()
    record_node(make_node(data_dir), system=system, service=service, service_file=unit)
    return data_dir


@pytest.mark.parametrize(
    ("system", "restart"), [(False, "'dfs-core service restart'"), (True, "'sudo dfs-core service restart --system'")]
)
def test_a_recorded_node_is_the_default_and_is_started_through_its_service(tmp_path, system, restart):
    data_dir = install(tmp_path / "disk/dfs", system=system)
    assert meant_node().folder == data_dir
    assert restart in meant_node().advice
    (tmp_path / "dfs.service").unlink()
    assert meant_node().folder == data_dir
    assert "restart" not in meant_node().advice


def test_a_member_who_cannot_see_whether_the_node_is_rejected_is_not_told_to_restart_it(tmp_path, monkeypatch):
    data_dir = install(tmp_path / "disk/dfs", system=True)
    monkeypatch.setattr(os, "access", lambda path, mode: Path(path) != data_dir)  # permissions do not stop root
    assert meant_node().advice == "'sudo dfs-core status' shows what to do"


@pytest.mark.parametrize("system", [False, True])
def test_a_missing_disk_never_leads_to_a_second_node(tmp_path, system):
    data_dir = install(tmp_path / "disk/dfs", system=system)
    shutil.rmtree(data_dir)
    assert "mount its disk" in meant_node().advice and "dfs-core init" not in meant_node().advice
    with pytest.raises(ConfigError, match="mount its disk"):
        (enter_data_dir if system else new_data_dir)(None)
    assert new_data_dir(data_dir) == data_dir


@pytest.mark.parametrize("system", [False, True])
def test_a_node_outlasts_its_service_and_is_forgotten_once_its_data_is_gone(tmp_path, system):
    data_dir = install(tmp_path / "disk/dfs", system=system)
    forget_service("dfs", system=system)
    assert default_node() == data_dir and "restart" not in meant_node().advice
    shutil.rmtree(data_dir)
    forget_service("dfs", system=system)
    assert default_node() is None


@pytest.mark.parametrize("units", [".config/systemd/user", "etc/systemd/system"])
def test_the_unit_of_an_older_release_stands_in_for_the_record(tmp_path, units):
    data_dir = make_node(tmp_path / "100% disk")
    (tmp_path / units).mkdir(parents=True)
    description = f"Description=dfs node in {tmp_path}/100%% disk"
    (tmp_path / units / "dfs.service").write_text(f"[Unit]\n{description}\n[Service]\nUser={os.getuid()}\n")
    assert default_node() == data_dir
    assert "service restart" in meant_node().advice


def test_an_additional_service_does_not_redirect_commands(tmp_path):
    first = make_node(home() / "node")
    install(tmp_path / "second", service="second")
    assert default_node() == first


def test_an_own_node_and_the_variables_win_over_the_system_node(tmp_path, monkeypatch):
    system = install(tmp_path / "system", system=True)
    monkeypatch.setenv("DFS_HOME", str(home()))  # as in the unit of the sync service
    assert default_node() == system
    own = make_node(home() / "node")
    assert default_node() == own
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "other"))
    assert default_node() is None
    monkeypatch.setenv("DFS_DATA_DIR", str(tmp_path / "named"))
    assert default_node() == tmp_path / "named"


def test_the_local_cluster_is_the_default_only_for_users_who_may_not_use_the_system_node(tmp_path, monkeypatch):
    system = install(tmp_path / "system", system=True)
    (home() / "local").mkdir(parents=True)
    (home() / "local" / CLUSTER_NAME).write_text("{}")
    assert default_node() == system
    monkeypatch.setattr(os, "getuid", lambda: STRANGER)
    assert default_node() is None


def test_a_damaged_record_is_reported_and_replaced_by_no_other_node(tmp_path):
    data_dir = install(tmp_path / "disk/dfs")
    (home() / "node.json").write_text("{")
    with pytest.raises(ConfigError, match="is damaged"):
        meant_node()
    assert meant_node(data_dir).folder == data_dir


@pytest.mark.needs("root")
def test_root_continues_as_the_owner_of_a_data_directory(tmp_path):
    os.chown(make_node(tmp_path / "node") / MARKER_NAME, STRANGER, STRANGER)
    script = (
        "import os, pathlib; from dfs_core.cli.data_dir_access import enter_data_dir;"
        "enter_data_dir(pathlib.Path('node')); print(os.getuid(), os.getgid(), os.getgroups())"
    )
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[3])}
    shown = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, env=environment, text=True)
    assert shown == f"{STRANGER} {STRANGER} []\n"
