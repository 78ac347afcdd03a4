"""What `dfs-core service` and `doctor` write and report, on a machine whose systemctl only prints a given state."""

import asyncio
import os
import pwd
import re
import shlex
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from dfs_core.cli import service_report, service_setup
from dfs_core.cli.commands import service as service_commands
from dfs_core.cli.commands.node import how_to_start
from dfs_core.cli.main import dfs_core_command, main
from dfs_core.cli.new_node import place_for_node
from dfs_core.errors import DfsError, InvalidInput
from dfs_core.local import begun_setup, machine_state
from dfs_core.local.data_disk import mount_point_of, mount_unit
from dfs_core.local.folder_service import folder_service
from dfs_core.local.mount_service import installed_mounts, mount_service, plan_for
from dfs_core.local.running_services import RunningService
from dfs_core.local.service import MADE_BY, FoldersPlan, ServicePlan, data_dir_of, program, service, services_of
from dfs_core.local.unit_file import package_unit_text
from dfs_core.machine.directory_state import State
from dfs_core.machine.rejection_mark import mark_rejected, rejection_message
from dfs_core.machine.system_node import system_node
from dfs_core.mount import mount_point
from dfs_core.paths import meant_node, record_node
from dfs_core.problems.text_parsers import GIVEN_UP, WAS_REMOVED
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.recovery.restore import RestoreResult, SnapshotSummary
from dfs_core.store.data_dir import DataDir
from dfs_core.sync.service.add import examine, new_synced_folder
from dfs_core.sync.service.config import NodeTarget, SyncedFolder, edit_folders
from dfs_core.sync.service.connections import connect
from dfs_tui.own_node.commands import default_service_command


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A machine without lingering and with a stopped node. Its systemctl prints the file `state`."""
    (tmp_path / "state").write_text("ActiveState=failed\nUnitFileState=enabled\n")
    for name, script in (("systemctl", f"cat '{tmp_path}/state'"), ("loginctl", "exit 1")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin:/usr/bin")
    for name in ("HOME", "DFS_HOME", "XDG_CONFIG_HOME", "DFS_SYSTEM_ROOT"):
        monkeypatch.setenv(name, str(tmp_path))
    account = pwd.getpwuid  # `service install --system` looks for units in the home directory that this names
    monkeypatch.setattr(pwd, "getpwuid", lambda uid: pwd.struct_passwd((*account(uid)[:5], str(tmp_path), "")))
    monkeypatch.chdir(tmp_path)
    init(tmp_path / "node", listen="127.0.0.1:0", capacity=1 << 30)
    return tmp_path


def run(*words: str | Path) -> Result:
    return CliRunner().invoke(dfs_core_command, [*map(str, words)], standalone_mode=False)


def installed(*words: str | Path) -> ServicePlan:
    assert run("service", "install", *words).exception is None
    plan = service("dfs", system=False).installed_plan()
    assert plan is not None
    return plan


def test_the_dashboard_repairs_a_service_under_its_own_name(machine):
    assert run("service", "install", "--unit", "attic").exception is None
    assert default_service_command("install", for_sync=False).arguments == ("service", "install", "--unit", "attic")
    assert default_service_command("install", for_sync=True).arguments == ("service", "install")


def test_installing_again_keeps_each_option_until_it_is_replaced_or_dropped(machine):
    keys = machine / '100% of "$KEYS"'
    keys.write_text("A=b\n")
    installed("--environment", keys.name, "--", "--advertise", "a:1", "--advertise=b:1", "--map-port", "--metrics", "1")
    plan = installed("--", "--advertise", "c:1")
    assert (plan.options, plan.environment) == (("--map-port", "--metrics", "1", "--advertise", "c:1"), keys)
    keys.unlink()
    assert "there is no file" in str(run("service", "install").exception)
    plan = installed("--without", "environment", "--without", "metrics")
    assert (plan.options, plan.environment) == (("--map-port", "--advertise", "c:1"), None)


def test_status_shows_the_node_its_options_and_where_the_unit_is(machine):
    installed("--", "--metrics", "7421")
    (machine / "state").write_text("ActiveState=active\nMainPID=7\nUnitFileState=disabled\n")
    result = run("service", "status")
    fields = dict(re.findall(r"^(\S.*?)  +(.*)", result.output, re.MULTILINE))
    assert (result.return_value, list(fields)) == (0, ["service", "at boot", "node", "options", "file", "log"])
    assert fields["at boot"].startswith("it does not start")
    assert (fields["node"], fields["options"]) == (str(machine / "node"), "-- --metrics 7421")
    assert fields["file"] == str(service("dfs", system=False).path)


def test_the_unit_of_an_older_release_is_updated_with_its_directory_and_options(machine):
    directory = (machine / "node").rename(machine / "a 100% $disk")
    unit = service("dfs", system=False).path
    unit.parent.mkdir(parents=True)
    command = f'/bin/sh node --data-dir "{machine}/a 100%% $$disk" --metrics 7421'
    unit.write_text(f"# {MADE_BY}\n[Unit]\n\n[Service]\nExecStart={command}\nRestart=on-failure\n")
    assert "an older release wrote" in run("service", "restart").output
    plan = installed()
    assert (plan.data_dir, plan.options) == (directory, ("--metrics", "7421"))
    assert "an older release wrote" not in run("service", "restart").output
    assert services_of(directory) and not services_of(machine / "a 100")


def test_the_unit_of_a_package_gets_a_drop_in_and_no_copy(machine):
    older = service("dfs", system=True)
    older.install(ServicePlan(machine / "node", user="nobody"))
    packaged = machine / "usr/lib/systemd/system/dfs.service"
    packaged.parent.mkdir(parents=True)
    packaged.write_text(package_unit_text())
    found = service("dfs", system=True)
    plan = ServicePlan(Path("/mnt/a-b/dfs"), ("--metrics", "1"), "dfs", mounts=(Path("/mnt/a-b"),))
    found.install(plan)
    holder, drop_in = sorted(path for path in (machine / "etc").rglob("*") if path.is_file())
    assert holder.name == "dfs-disk@.service" and "StandardInput=file:%f" in holder.read_text()
    lines = drop_in.read_text().splitlines()
    assert {"ExecStart=", "ReadWritePaths=", r"WantedBy=mnt-a\x2db.mount"} <= set(lines)
    assert {r"BindsTo=mnt-a\x2db.mount", r"Wants=dfs-disk@mnt-a\x2db.service"} <= set(lines)
    commands = [shlex.split(line.removeprefix("ExecStart=")) for line in lines if line.startswith("ExecStart=")]
    assert commands == [[], [*program(), "node", "--data-dir", "/mnt/a-b/dfs", "--metrics", "1"]]
    assert not any(line.startswith(("Protect", "Type=", "User=")) for line in lines)
    assert (found.path, found.installed_plan()) == (packaged, plan)
    assert found.remove() and not drop_in.exists() and not holder.exists() and packaged.exists()
    (machine / "state").write_text("ActiveState=inactive\nUnitFileState=disabled\n")
    assert not found.state().installed and not found.remove()


@pytest.mark.parametrize(("point", "unit"), [("/mnt/data", "mnt-data"), ("/.a/b é", r"\x2ea-b\x20\xc3\xa9")])
def test_mount_units_are_named_as_systemd_names_them(point, unit):
    assert (mount_unit(Path(point)), mount_point_of(f"{unit}.mount")) == (f"{unit}.mount", Path(point))


@pytest.mark.parametrize("words", [("init",), ("init", "--system"), ("service", "install", "--system")], ids=" ".join)
def test_no_node_is_created_below_the_mount_point_of_a_missing_disk(machine, monkeypatch, words):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    (machine / "my disk").mkdir()
    (machine / "etc").mkdir()
    (machine / "etc/fstab").write_text(f"# disks\nLABEL=data {machine}/my\\040disk ext4 nofail\n")
    assert "no disk is mounted" in str(run(*words, "--data-dir", machine / "my disk/dfs").exception)
    assert not [*(machine / "my disk").iterdir()]


def test_a_node_that_its_disk_would_hide_gets_no_system_service(machine, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    for name in ("disk", "etc"):
        (machine / name).mkdir()
    copy = (machine / "node").rename(machine / "disk/dfs")
    (machine / "etc/fstab").write_text(f"LABEL=data {machine}/disk ext4 nofail\n")
    assert "would hide the node" in str(run("service", "install", "--system", "--data-dir", copy).exception)


@pytest.mark.parametrize(
    ("state", "finding", "text"),
    [
        ("active\nMainPID=7", "WRONG", "stops when you log out"),
        ("activating\nExecMainStatus=11\nStatusText=cannot listen", "WRONG", "exit code 11: cannot listen"),
        ("activating\nMainPID=7\nStatusText=waiting for space", "note", "starting, process 7 (waiting for space)"),
        ("inactive\nJob=12\nExecMainStatus=11", "note", "waiting for its disk"),
    ],
)
def test_a_service_that_does_not_keep_the_node_running_is_reported(machine, monkeypatch, state, finding, text):
    monkeypatch.setattr(service_report, "START_S", 0)
    (machine / "state").write_text(f"UnitFileState=enabled\nActiveState={state}\n")
    assert text in run("service", "install").output
    assert text in run("service", "status").output
    (line,) = (line for line in run("doctor").output.splitlines() if line.split()[1] == "service")
    assert line.startswith(finding) and text in line


@pytest.mark.parametrize("kind", ["program", "environment file"])
@pytest.mark.parametrize("state", ["active\nMainPID=7", "activating\nExecMainStatus=0"], ids=["running", "failing"])
def test_a_service_whose_file_is_gone_is_reported_and_not_restarted(machine, kind, state):
    files = {name: machine / f"the {name}" for name in ("program", "environment file")}
    for path in files.values():
        path.touch()
    plan = ServicePlan(machine / "node", environment=files["environment file"], executable=files["program"])
    service("dfs", system=False).install(plan)
    files[kind].unlink()
    (machine / "state").write_text(f"UnitFileState=enabled\nActiveState={state}\n")
    for words in (("doctor",), ("service", "status"), ("service", "restart")):
        output = " ".join(run(*words).output.split())
        assert f"its {kind} {files[kind]} is missing" in output and "starting" not in output
    assert "was not restarted" in output


def test_doctor_advises_no_service_where_there_is_no_systemd(machine, monkeypatch):
    assert "service install" in run("doctor").output
    monkeypatch.setenv("PATH", str(machine / "node"))
    assert "service install" not in (output := run("doctor").output) and "container" in output


def give_system_service(data_dir: Path, user: str) -> None:
    managed = service("dfs", system=True)
    managed.install(ServicePlan(data_dir, user=user))
    record_node(data_dir, system=True, service="dfs", service_file=managed.path, user=user)


def test_a_system_service_does_not_change_to_root_or_stay_root_by_accident(machine, monkeypatch):
    managed, copy = service("dfs", system=True), Path(shutil.copytree(machine / "node", machine / "copy"))
    give_system_service(machine / "node", "dfs")
    monkeypatch.setattr(service_setup, "owner_name", lambda _: "root")
    with pytest.raises(InvalidInput, match=f"sudo chown -R dfs: {copy}.*--user root"):
        service_setup.plan_for(managed, copy)
    give_system_service(copy, service_setup.plan_for(managed, copy, user="root").user)
    assert service_setup.plan_for(managed, copy).user == "root"
    monkeypatch.setattr(service_setup, "owner_name", lambda _: "dfs")
    assert service_setup.plan_for(managed, copy).user == "dfs"


def test_a_system_service_does_not_change_to_a_node_of_another_cluster(machine):
    managed, other = service("dfs", system=True), machine / "other"
    init(other, listen="127.0.0.1:0", capacity=1 << 30)
    give_system_service(machine / "node", "dfs")
    with pytest.raises(InvalidInput, match=f"already runs a node of another cluster, in {machine / 'node'}"):
        service_setup.plan_for(managed, other)
    second = service("two", system=True)
    with pytest.raises(InvalidInput, match="the system service dfs already runs this node"):
        service_setup.install_service(second, service_setup.plan_for(second, machine / "node"))
    assert service_setup.plan_for(second, other).data_dir == other
    managed.remove()
    assert service_setup.plan_for(managed, other, user="dfs").data_dir == other


def test_a_kept_data_disk_whose_owner_is_gone_gets_advice(machine, monkeypatch):
    monkeypatch.setattr(service_setup, "owner_name", lambda _: "999")
    with pytest.raises(InvalidInput, match=r"user id 999.*'--user dfs'"):
        service_setup.plan_for(service("dfs", system=True), machine / "node")


def test_doctor_reports_a_sync_service_whose_program_is_gone(machine, monkeypatch):
    monkeypatch.setattr("dfs_core.local.service.has_service_manager", lambda: True)
    unit = folder_service()
    unit.install(FoldersPlan(machine))
    unit.path.write_text(re.sub(r'ExecStart="?/', r"\g<0>moved/", unit.path.read_text()))
    with edit_folders() as folders:
        folders.append(SyncedFolder("1", str(machine / "letters"), "letters"))
    assert "the sync service cannot start" in run("doctor").output


def test_a_node_never_has_both_a_user_service_and_a_system_service(machine, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(machine / ".config"))
    monkeypatch.setattr(pwd, "getpwuid", lambda uid: pwd.struct_passwd(("ann", "", uid, uid, "", str(machine), "")))
    plan = installed()
    with pytest.raises(InvalidInput, match="of the user ann: as that user, run 'dfs-core service remove'"):
        service_setup.install_service(service("dfs", system=True), plan)
    run("service", "remove")
    give_system_service(plan.data_dir, "ann")
    assert "sudo dfs-core service remove --system" in str(run("service", "install").exception)
    assert "sudo journalctl -u dfs" in run("service", "status").output


async def test_an_outdated_copy_of_the_node_does_not_replace_its_service(own_world, machine):
    current = own_world.place / "n1"

    def copy(name: str) -> Path:
        ignore = shutil.ignore_patterns("*.sock", "tmp", "chunks", "*.new")  # a running node renames files *.new
        return Path(shutil.copytree(current, machine / name, ignore=ignore))

    def check_refused(outdated: Path) -> None:
        refusal = run("service", "install", "--data-dir", outdated).exception
        assert f"{outdated} is an outdated copy of the node in {current}" in str(refusal)
        assert installed_dir() == current

    def installed_dir() -> Path | None:
        return data_dir_of(service("dfs", system=False))

    async with own_world.stopped():
        installed("--data-dir", current)
        before_start = copy("before the start")
    while_running = copy("while it ran")
    await asyncio.to_thread(check_refused, while_running)
    await own_world.put("later")
    async with own_world.stopped():
        check_refused(before_start)
        check_refused(while_running)
        assert installed("--data-dir", copy("moved")).data_dir == machine / "moved"
        assert installed("--data-dir", machine / "node").data_dir == machine / "node", "another node"


@pytest.mark.parametrize(("had", "wants"), [("user", "user"), ("system", "system"), ("system", "user")])
def test_no_other_directory_takes_the_place_of_a_missing_one_by_accident(machine, monkeypatch, had, wants):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    for check in ("check_can_run", "check_can_use_node"):
        monkeypatch.setattr(f"dfs_core.local.system_account.{check}", lambda *_: None)
    options = {"user": (), "system": ("--system", "--user", str(os.getuid()))}
    old, current = machine / "node", Path(shutil.copytree(machine / "node", machine / "disk/dfs"))
    assert run("service", "install", *options[had], "--data-dir", current).exception is None
    (machine / "disk").rename(machine / "unplugged")
    (machine / "disk").mkdir()
    again = ("service", "install", *options[wants], "--data-dir", old)
    refusal = str(run(*again).exception)
    assert f"Mount the disk of {current}" in refusal and "--force" in refusal
    assert not services_of(old) and services_of(current)
    assert run(*again, "--force").exception is None and services_of(old)
    assert run(*again).exception is None


def test_a_node_that_was_moved_gets_the_service_without_force(machine):
    installed("--data-dir", machine / "node")
    moved = (machine / "node").rename(machine / "elsewhere")
    installed("--data-dir", moved)
    assert services_of(moved)


@pytest.mark.parametrize("has_service", [True, False])
def test_removing_the_service_of_a_missing_node_says_that_the_node_is_forgotten(machine, has_service):
    directory = (machine / "node").rename(machine / "disk")
    installed("--data-dir", directory)
    if not has_service:
        assert "the node's data is kept" in run("service", "remove").output
    shutil.rmtree(directory)
    create = ("init", "--listen", "127.0.0.1:0", "--capacity", "1G")
    assert "'dfs-core service remove', which makes dfs forget the node" in str(run(*create).exception)
    output = run("service", "remove").output
    assert f"forgotten the node that is missing from {directory}" in output
    assert "there is no service" not in output and "data is kept" not in output
    assert "forgotten" not in run("service", "remove").output
    assert run(*create).exception is None


def test_a_directory_with_other_files_is_not_given_to_a_system_node(machine, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(os, "chown", lambda path, *_, **__: pytest.fail(f"{path} has changed its owner"))
    (machine / "disk/photos").mkdir(parents=True)
    for options in (
        ("--data-dir", machine / "disk"),
        ("--data-dir", machine / "new", "--chunks", f"file://{machine}/disk", "--capacity", "1G"),
    ):
        assert "it contains 'photos'" in str(run("init", "--system", *options).exception)
    assert not (machine / "new").exists()


def test_an_option_of_the_node_before_the_dashes_gets_a_command_that_works(machine, capsys):
    assert main(["service", "install", "--listen", "127.0.0.1:7", "--data-dir", "node", "--map-port"]) == 2
    _, *words = capsys.readouterr().err.partition("did you mean: ")[2].split()
    assert run(*words).exception is None
    assert service("dfs", system=False).installed_plan().options == ("--listen", "127.0.0.1:7", "--map-port")


def test_bad_options_leave_the_service_as_it_was(machine, monkeypatch):
    """This systemctl reports a failure while the unit has a certain option."""
    monkeypatch.setattr(service_report, "is_node_running", lambda _: True)
    unit = service("dfs", system=False).path
    (machine / "systemctl").write_text(
        f"#!/bin/sh\ngrep -q 7999 {unit} && echo ActiveState=failed || echo ActiveState=active\n"
    )
    service("dfs", system=False).install(ServicePlan(machine / "node"))
    installed("--", "--metrics", "7421")
    before = unit.read_text()
    for options in (("--bad-option",), ("--listen", "a:b"), ("--metrics", "x"), ("--bootstrap", "a:99999")):
        assert run("service", "install", "--", *options).exception is not None
        assert unit.read_text() == before
    failed = run("service", "install", "--", "--metrics", "7999")
    assert failed.return_value == 13 and "undone" in failed.output and "runs again" in failed.output
    assert unit.read_text() == before


def test_the_advice_for_a_disabled_service_enables_it(machine):
    give_system_service(machine / "node", "root")
    assert "'sudo dfs-core service install --system' starts it" in meant_node(machine / "node").advice
    assert how_to_start(machine / "node") == "start it: 'sudo dfs-core service install --system'"
    (link := machine / "etc/systemd/system/multi-user.target.wants/dfs.service").parent.mkdir()
    link.symlink_to("../dfs.service")
    assert "'sudo dfs-core service restart --system' starts it" in meant_node(machine / "node").advice


def test_a_new_node_is_told_how_to_become_the_system_node_if_there_is_none(machine):
    command = f"sudo dfs-core service install --system --data-dir {machine}/node"
    assert command not in how_to_start(None)
    (packaged := machine / "usr/lib/systemd/system/dfs.service").parent.mkdir(parents=True)
    packaged.write_text(package_unit_text())
    assert command in how_to_start(None)
    give_system_service(Path(shutil.copytree(machine / "node", machine / "other")), "dfs")
    assert command not in how_to_start(None)


def test_a_cluster_is_restored_as_the_node_of_a_prepared_system_service(machine, monkeypatch):
    directory = machine / "var/lib/dfs"
    shutil.rmtree(machine / "node")
    for name in ("geteuid", "setgroups", "setegid", "seteuid"):  # pretend to be root
        monkeypatch.setattr(os, name, lambda *_: 0)
    monkeypatch.setattr("dfs_core.local.system_account.check_can_run", lambda *_: None)

    def restore(_sheet, data_dir, *_, **__) -> RestoreResult:
        made = init(data_dir, listen="127.0.0.1:0", capacity=1 << 30)
        return RestoreResult(
            made.node_id, made.cluster_id, made.data_dir, SnapshotSummary(1, 1, 1, 0, 1, (), (), (), 1)
        )

    monkeypatch.setattr("dfs_core.server.recovery.restore.restore", restore)
    assert run("service", "install", "--system", "--user", str(os.getuid())).return_value == 0
    sheet = init(machine / "lost", capacity=1 << 30).recovery_sheet
    restored = run("recovery", "restore", *sheet.split(), "--data-dir", directory)
    assert "usermod -aG dfs" in restored.output and system_node().cluster and not system_node().prepared


def test_a_new_system_service_enables_the_sync_service_that_its_removal_disabled(machine, monkeypatch):
    use_sudo(monkeypatch, 1000, machine / "ann")
    monkeypatch.setattr(service_setup, "install_service", lambda *_: None)
    monkeypatch.setattr(service_report, "START_S", 0)
    controlled = []
    monkeypatch.setattr(RunningService, "control", lambda self, verb, *_: not controlled.append((verb, self.unit)))
    units = machine / "ann/.config/systemd/user"
    (units / "default.target.wants").mkdir(parents=True)
    for name in ("dfs-folders", "dfs-mount-a", "default.target.wants/dfs-mount-a", "other"):
        (units / f"{name}.service").touch()
    output = run("service", "install", "--system", "--data-dir", machine / "node").output
    assert "the folders of ann are synced again" in output and controlled == [("enable", "dfs-folders.service")]


async def test_a_synced_folder_follows_the_system_node_to_another_directory(own_world, machine):
    old, new = machine / "old", own_world.place / "n1"
    old.symlink_to(new)
    give_system_service(old, str(os.getuid()))
    target = NodeTarget.of_directory(old)
    async with await connect(target) as running:
        async with own_world.stopped():
            old.unlink()
            give_system_service(new, str(os.getuid()))
        async with await connect(target) as restarted:
            assert (await running.status()).data_dir == (await restarted.status()).data_dir == str(new)


@pytest.fixture
def usual_home(machine: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The user's usual directory for dfs, which is empty, and in which no variable selects another one."""
    for name in ("DFS_HOME", "DFS_DATA_DIR", "XDG_DATA_HOME"):
        monkeypatch.delenv(name, raising=False)
    return machine / ".local/share/dfs"


def test_beside_a_system_node_a_new_node_needs_a_chosen_place(machine, usual_home, monkeypatch):
    give_system_service(machine / "node", "dfs")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert "already has a system node" in str(run("init").exception) and not usual_home.exists()
    assert place_for_node(machine / "mine", system=False, chunks=None).directory == machine / "mine"
    monkeypatch.setenv("DFS_HOME", str(usual_home))
    assert place_for_node(None, system=False, chunks=None).directory == usual_home / "node"


def use_sudo(monkeypatch: pytest.MonkeyPatch, uid: int, home: Path) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setenv("SUDO_UID", str(uid))
    monkeypatch.setattr(pwd, "getpwuid", lambda uid: pwd.struct_passwd(("ann", "", uid, uid, "", str(home), "")))


def test_root_is_advised_to_leave_out_sudo_if_the_user_has_a_node(machine, usual_home, monkeypatch):
    use_sudo(monkeypatch, 1000, machine / "ann")
    assert "dfs-core init" in meant_node().advice
    shutil.copytree(machine / "node", machine / "ann/.local/share/dfs/node")
    assert meant_node().advice == "root has no node, but ann has one: run the same command without sudo"


async def test_advice_that_is_printed_under_sudo_has_sudo(world, machine, monkeypatch):
    use_sudo(monkeypatch, 1000, machine / "ann")
    created = run("init", "--data-dir", machine / "new", "--listen", "127.0.0.1:0", "--capacity", "1G").output
    assert "run: sudo dfs-core recovery confirm" in created and "'sudo dfs-core settings copies 2'" in created
    for command in ("status", "doctor"):
        assert "'sudo dfs-core recovery show'" in (await world.run(command))[1]
    assert "run 'dfs-core join INVITATION'" in (await world.run("invite"))[1], "that is another machine"


@pytest.mark.parametrize("under_sudo", [True, False])
def test_the_status_of_a_rejected_system_node_advises_sudo(machine, monkeypatch, under_sudo):
    service("dfs", system=True).install(ServicePlan(machine / "node", user="nobody"))
    why = rejection_message(machine / "node", "it was removed")
    (machine / "state").write_text(f"UnitFileState=enabled\nActiveState=failed\nExecMainStatus=15\nStatusText={why}\n")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    if under_sudo:
        use_sudo(monkeypatch, 1000, machine / "ann")
    output = run("service", "status", "--system").output
    assert "'sudo dfs-core invite'" in output and "'sudo dfs-core recovery rejoin" in output
    assert "'dfs-core" not in output


async def test_root_does_not_sync_the_directory_of_a_user_through_sudo(world, machine, monkeypatch):
    (home := machine / "ann").mkdir()
    os.chown(home, uid := os.getuid() or 1000, -1)
    give_system_service(machine / "node", "dfs")
    requested = new_synced_folder(home / "Music", "", reach=NodeTarget(data_dir=str(machine / "node")))
    use_sudo(monkeypatch, uid, home)
    with pytest.raises(InvalidInput, match=f"without sudo: dfs-core folder add {home}/Music.*usermod -aG dfs ann"):
        await examine(world.client, requested)
    monkeypatch.delenv("SUDO_UID")
    assert (await examine(world.client, requested)).folder.key == "Music"


def test_the_service_of_a_mount_keeps_its_arguments_and_is_hidden_from_another_home(machine, monkeypatch):
    monkeypatch.setenv("DFS_CONNECT", "nas:7420")
    plan = plan_for(machine / '100% "$of" a\\', "-- it's ü", ("--operator-dir", "/a b"))
    mount_service(plan.directory).install(plan)
    assert installed_mounts() == {plan.directory: plan} and ("DFS_CONNECT", "nas:7420") in plan.variables
    monkeypatch.setenv("DFS_HOME", str(machine / "other"))
    assert not installed_mounts()


def test_a_mount_service_that_fails_is_reported_and_a_new_one_is_not_kept(machine, monkeypatch):
    monkeypatch.setattr(mount_point, "missing_fuse", lambda: "")
    (machine / "state").write_text("ActiveState=activating\nExecMainStatus=3\nStatusText=no such key: typo/\n")
    refused = run("mount", "cluster", "typo", "--at-login")
    assert refused.return_value == 3 and "no such key: typo/" in refused.output and not installed_mounts()

    plan = plan_for(machine / "cluster", "photos", ())
    mount_service(plan.directory).install(plan)
    assert run("mount", "cluster", "typo", "--at-login").return_value == 3
    assert installed_mounts() == {plan.directory: plan}
    assert run("service", "restart").return_value == 13
    monkeypatch.setattr(mount_point, "missing_fuse", lambda: "install fuse3")
    fuse, failing = (line for line in run("doctor").output.splitlines() if line.split()[1] == "mounts")
    assert fuse.startswith("WRONG") and "install fuse3" in fuse
    assert failing.startswith("WRONG") and "exit code 3: no such key" in failing
    assert "dfs-core mount" in run("service", "remove").output and not installed_mounts()


@pytest.fixture
def mount_for_services(machine, monkeypatch):
    """Return a function that runs `mount --system` as root, on a machine where every service exists and starts."""
    monkeypatch.setattr(mount_point, "missing_fuse", lambda: "")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(os, "umask", lambda mask: mask)
    (machine / "state").write_text("ActiveState=active\nLoadState=loaded\n")
    return lambda *options: run("mount", "srv", "films", "--allow-other", "--system", *options)


def bound_services(machine: Path) -> list[str]:
    return sorted(path.parent.name for path in machine.glob("etc/systemd/system/*.d/*"))


def test_named_services_depend_on_a_system_mount_until_they_are_replaced_or_it_is_forgotten(
    machine, mount_for_services
):
    assert mount_for_services("--required-by", "minidlna", "--required-by", "smbd.service").return_value == 0
    unit = mount_service(machine / "srv", system=True).path
    (drop_in,) = machine.glob("etc/systemd/system/minidlna.service.d/*")
    assert {f"BindsTo={unit.name}", f"After={unit.name}"} <= set(drop_in.read_text().splitlines())
    assert "--allow-other" in unit.read_text() and "systemctl start --no-block smbd.service" in unit.read_text()
    assert "comes back at boot" in run("doctor").output
    assert "another service mounts" in str(run("mount", "srv", "--at-login").exception)
    run("service", "remove")
    mount_for_services("--cache-size", "2G")
    assert bound_services(machine) == ["minidlna.service.d", "smbd.service.d"]
    assert "smbd.service is stopped" in mount_for_services("--required-by", "minidlna").output
    assert bound_services(machine) == ["minidlna.service.d"]
    assert run("unmount", "srv", "--forget").exception is None
    assert not installed_mounts() and not bound_services(machine)


def test_a_system_mount_that_is_refused_or_fails_leaves_other_services_alone(machine, mount_for_services):
    for name in ("a; reboot", "../smbd", "dfs"):
        assert isinstance(mount_for_services("--required-by", name).exception, InvalidInput)
    assert "needs a FOLDER" in str(run("mount", "srv", "/", "--allow-other").exception)
    assert "needs --allow-other" in str(run("mount", "srv", "films", "--system").exception)
    assert "needs --system" in str(run("mount", "srv", "films", "--required-by", "smbd").exception)
    (machine / "state").write_text("LoadState=not-found\n")
    assert "no system service 'smb'" in str(mount_for_services("--required-by", "smb").exception)
    (machine / "state").write_text("LoadState=loaded\nActiveState=activating\nExecMainStatus=3\n")
    assert mount_for_services("--required-by", "smbd").return_value == 3
    assert not installed_mounts() and not bound_services(machine)


async def test_a_system_node_invites_with_the_command_for_a_system_node(world, machine):
    assert "run 'dfs-core join INVITATION'" in (await world.run("invite"))[1]
    give_system_service(Path((await world.client.status()).data_dir), str(os.getuid()))
    assert "run 'sudo dfs-core join INVITATION --system'" in (await world.run("invite"))[1]
    assert "run 'dfs-core join INVITATION'" in (await world.run("invite", "--role", "operator"))[1]


@pytest.mark.parametrize(
    ("cause", "state"),
    [("stop", State.STOPPED), ("removal", State.REMOVED), ("force-quorum", State.REMOVED), ("loss", State.MISSING)],
)
async def test_a_member_learns_from_the_service_what_root_sees_in_the_directory(machine, monkeypatch, cause, state):
    data_dir, report = machine / "node", "ActiveState=inactive\nExecMainStatus=0"
    give_system_service(data_dir, "root")
    if cause == "loss":
        (data_dir / "marker").unlink()
    elif cause != "stop":
        mark_rejected(data_dir, GIVEN_UP if cause == "force-quorum" else WAS_REMOVED)
    if cause != "stop":
        with pytest.raises(DfsError) as ended:
            DataDir.open(data_dir)
        report = f"ActiveState=failed\nExecMainStatus={1 if cause == 'loss' else 15}\nStatusText={ended.value}"
    (machine / "state").write_text(f"UnitFileState=enabled\n{report}\n")
    for_root = await machine_state.examine(data_dir)
    monkeypatch.setattr(machine_state, "state_on_disk", lambda *_: None)  # no permission keeps the tests' root out
    for_member = await machine_state.examine(data_dir)
    assert (for_root.state, for_root.is_left_out, for_root.is_certain) == (state, cause == "force-quorum", True)
    assert (for_member.state, for_member.is_left_out, for_member.is_certain) == (state, for_root.is_left_out, False)


async def test_giving_up_a_setup_removes_only_a_node_that_has_never_run(machine):
    old, new = machine / "node", machine / "new"
    begun_setup.begin_setup(begun_setup.BegunSetup(str(new), is_system=False, way="join", replaces=str(old)))
    DataDir.create(new).close()
    assert await machine_state.examine() == machine_state.Machine(State.UNFINISHED, str(new))
    files = sorted(old.rglob("*"))
    for directory in (new, old):
        begun_setup.give_up_setup(directory)
    assert (list(new.iterdir()), sorted(old.rglob("*"))) == ([], files)
    assert await machine_state.examine() == machine_state.Machine(State.STOPPED, str(old))


def test_restart_without_any_service_says_so(machine):
    result = run("service", "restart")
    assert result.return_value == 13 and "there is no service dfs for this user" in result.output


def test_root_restarts_the_clients_of_all_users_although_there_is_no_node(machine, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    running = [RunningService("mount.service", None, "mount"), RunningService("s3.service", None, "serve")]
    monkeypatch.setattr(service_commands, "running_services", lambda: running)
    result = run("service", "restart", "--system")
    assert (result.return_value, result.output) == (0, "restarting mount.service of the system\n")


@pytest.mark.parametrize("option", ["--system", "--all"])
@pytest.mark.parametrize("command", ["mount", "folder run"])
def test_a_refused_restart_fails_although_the_service_still_runs(machine, monkeypatch, option, command):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    running = [RunningService(f"{name}.service", None, command) for name in ("refusing", "other")]
    monkeypatch.setattr(service_commands, "running_services", lambda: running)
    (machine / "systemctl").write_text(
        '#!/bin/sh\ncase "$*" in try-restart*refusing*) exit 1;; *) echo ActiveState=active;; esac\n'
    )
    result = run("service", "restart", option)
    assert result.return_value == 13 and "refusing.service of the system could not be restarted" in result.output
    assert "restarting other.service" in result.output


@pytest.mark.parametrize(("state", "code"), [("active", 0), ("activating", 13)])
def test_restart_all_names_the_services_that_have_not_started(machine, monkeypatch, state, code):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(service_commands, "running_services", lambda: [RunningService("s3.service", None, "serve")])
    monkeypatch.setattr(service_commands, "RESTART_ALL_S", 0)
    (machine / "state").write_text(f"ActiveState={state}\n")
    result = run("service", "restart", "--all")
    assert (result.return_value, "has not started yet" in result.output) == (code, code != 0)
