"""The unit files and property lists of services, and the calls to systemd and launchd that run them."""

import os
import plistlib
import pwd
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from dfs_core.cli.main import dfs_core_command
from dfs_core.cli.run import EXIT_CODES
from dfs_core.errors import ConfigError, InvalidInput, NodeFailed
from dfs_core.local import folder_service, launchd
from dfs_core.local.running_services import running_services
from dfs_core.local.service import FINAL_CODES, MADE_BY, FoldersPlan, ServicePlan, program, service
from dfs_core.local.service_plan import MountPlan
from dfs_core.local.system_account import chown_command, prepare_directory
from dfs_core.sync.service.config import daemon_is_outdated, daemon_lock


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with programs that record their arguments and succeed."""
    for name in ("systemctl", "loginctl", "launchctl"):
        (tmp_path / name).write_text(f'#!/bin/sh\necho "{name} $*" >> {tmp_path}/calls\n')
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin:/usr/bin")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(tmp_path))
    return tmp_path


def test_a_node_that_must_not_start_again_is_not_started_again(machine):
    assert {EXIT_CODES["expelled"], EXIT_CODES["invalid"]} == set(FINAL_CODES)
    text = service("dfs", system=False, folder=machine).text(ServicePlan(machine, executable=Path("/usr/bin/dfs-core")))
    assert "RestartPreventExitStatus=2 15 203" in text.splitlines()


@pytest.mark.parametrize("plan", [ServicePlan(Path("/n")), FoldersPlan(Path("/h")), MountPlan(Path("/m"), "", (), ())])
def test_a_unit_without_its_program_is_retried_only_while_the_programs_disk_is_missing(machine, monkeypatch, plan):
    def settings(executable: str) -> tuple[list[str], bool]:
        monkeypatch.setattr("dfs_core.local.service_plan.program", lambda *words: [executable, *words])
        lines = service("dfs", system=False).text(plan).splitlines()
        (final,) = (line for line in lines if line.startswith("RestartPreventExitStatus="))
        return [line for line in lines if line.startswith("Condition")], "203" not in final

    (machine / "etc").mkdir()
    (machine / "etc/fstab").write_text(f"LABEL=late /late ext4 nofail\nLABEL=home {machine} ext4 defaults\n")
    assert settings("/usr/100% a/dfs-core") == (["ConditionFileIsExecutable=/usr/100%% a/dfs-core"], False)
    assert settings(f"{machine}/dfs-core") == ([f"ConditionFileIsExecutable={machine}/dfs-core"], False)
    either = ["ConditionFileIsExecutable=|/late/dfs-core", "ConditionPathIsMountPoint=|!/late"]
    assert settings("/late/dfs-core") == (either, True)


def test_a_system_unit_may_write_only_to_the_nodes_directories(machine):
    plan = ServicePlan(machine / "a b", user="dfs", writes=(Path("/srv/100%"),))
    lines = service("dfs", system=True, folder=machine).text(plan).splitlines()
    assert f'ReadWritePaths="{machine}/a b" "/srv/100%%"' in lines
    assert {"User=dfs", "ProtectSystem=strict", "NoNewPrivileges=yes", "WantedBy=multi-user.target"} <= set(lines)


def test_a_system_unit_may_write_to_added_disks_but_starts_without_them(machine):
    found, plan = service("dfs", system=True, folder=machine), ServicePlan(machine / "node", user="dfs")
    found.prepare(replace(plan, disks=(Path("/srv/a b"),)))
    assert 'ReadWritePaths="-/srv/a b"' in (machine / "dfs.service.d/20-disks.conf").read_text().splitlines()
    assert found.installed_plan() == plan and "/srv/a b" not in found.path.read_text()
    found.allow_disks([])
    assert not (machine / "dfs.service.d").exists()


def test_the_installed_plan_includes_the_chunk_directory(machine):
    """A change after which the node does not start is undone by installing that plan again."""
    plan = ServicePlan(machine / "a b", user="dfs", writes=(Path("/srv/100% $full"),))
    found = service("dfs", system=True, folder=machine)
    found.path.write_text(found.text(plan))
    assert found.installed_plan() == plan


def test_a_service_not_written_by_dfs_is_neither_replaced_nor_deleted(machine):
    found = service("dfs", system=False, folder=machine)
    found.path.write_text("[Service]\nExecStart=/opt/dfs/bin/dfs-core node\n")
    for act in (lambda: found.install(ServicePlan(machine)), found.remove):
        with pytest.raises(InvalidInput, match="not written by dfs"):
            act()
    assert found.path.read_text().startswith("[Service]") and not (machine / "calls").exists()


def test_on_macos_a_job_is_loaded_and_ends_with_0_where_it_must_not_start_again(machine, monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    (machine / "variables").write_text("# keys\nAWS_REGION='eu'\n")
    found = service("dfs", system=False)
    found.install(ServicePlan(machine / "data", ("--metrics", "7421"), environment=machine / "variables"))
    assert found.path == machine / "Library/LaunchAgents/dfs.node.plist"
    assert found.path.stat().st_mode & 0o077 == 0, "it may contain keys"
    job = plistlib.loads(found.path.read_bytes())
    assert job["ProgramArguments"][-6:] == [
        "node", "--data-dir", str(machine / "data"), "--metrics", "7421", "--launchd",
    ]  # fmt: skip
    assert (job["KeepAlive"], job["EnvironmentVariables"]["AWS_REGION"]) == ({"SuccessfulExit": False}, "eu")
    assert found.installed_plan() == ServicePlan(machine / "data", ("--metrics", "7421"), "", machine / "variables")
    options = f"--data-dir {machine}/data --environment {machine}/variables -- --metrics 7421"
    assert found.by_hand() == f"dfs-core service remove && sudo dfs-core service install --system {options}"
    assert MADE_BY in found.path.read_text()
    assert "launchctl bootstrap gui/" in (machine / "calls").read_text()
    assert found.remove() and not found.path.exists()


@pytest.mark.parametrize(
    ("code", "status", "said"),
    [
        (2, 15, "ended by Terminated"),
        (2, 9, "ended by Killed"),
        (1, 15, "this node was removed"),
        (1, 0, ""),
        (1, 203, "cannot run the program"),
        (1, 243, "cannot set up"),
    ],
)
def test_a_signal_is_not_taken_for_an_exit_code(machine, code, status, said):
    found = service("dfs", system=False, folder=machine)
    found.install(ServicePlan(machine))
    facts = f"ActiveState=inactive\\nMainPID=0\\nExecMainCode={code}\\nExecMainStatus={status}\\n"
    (machine / "systemctl").write_text(f"#!/bin/sh\nprintf '{facts}'\n")
    words = ["service", "status", "--unit-dir", str(machine)]
    shown = CliRunner().invoke(dfs_core_command, words, standalone_mode=False)
    assert shown.return_value == EXIT_CODES["not_running"]
    assert (said or "inactive") in shown.output
    assert ("removed" in shown.output) == ("removed" in said)


def test_on_macos_a_job_is_loaded_again_only_when_the_old_one_has_ended(machine, monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    (machine / "launchctl").write_text(
        f"""#!/bin/sh
        echo "$1" >> {machine}/calls
        case "$1" in
            print) [ "$(grep -c print {machine}/calls)" -lt 3 ] && echo "state = running" ;;
            bootstrap) [ "$(grep -c print {machine}/calls)" -ge 3 ] ;;
        esac
        """
    )
    service("dfs", system=False).install(ServicePlan(machine / "data"))
    assert (machine / "calls").read_text().split() == ["bootout", *["print"] * 3, "bootstrap"]


def test_on_macos_a_job_of_the_system_can_write_its_log(machine, monkeypatch):
    """launchd opens it as the node's user, who may make no files in the folder of logs. Not tried on macOS."""
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(launchd, "SYSTEM_LOGS", machine)
    found = service("dfs", system=True, folder=machine)
    owners: dict[int, int] = {}  # only root can give files away
    monkeypatch.setattr(os, "fchown", lambda file, owner, _: owners.update({os.fstat(file).st_ino: owner}))
    found.install(ServicePlan(machine, user="nobody"))
    job = plistlib.loads(found.path.read_bytes())
    assert job["UserName"] == "nobody"
    assert owners == {Path(job["StandardErrorPath"]).stat().st_ino: pwd.getpwnam("nobody").pw_uid}
    with pytest.raises(InvalidInput, match="no user"):
        found.install(ServicePlan(machine, user="nobody-has-this-name"))


def test_on_macos_without_a_desktop_login_the_error_suggests_a_system_job(machine, monkeypatch):
    """The domain of the user's desktop is missing then. Not tried on macOS."""
    monkeypatch.setattr(sys, "platform", "darwin")
    said = "Bootstrap failed: 125: Domain does not support specified action"
    (machine / "launchctl").write_text(f"#!/bin/sh\necho '{said}' >&2\nexit 125\n")
    found = service("dfs", system=False)
    with pytest.raises(NodeFailed, match="--system"):
        found.install(ServicePlan(machine / "data"))
    assert not found.path.exists(), "it would start a second node after the next login"


def test_a_machine_without_a_known_service_manager_says_so(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ConfigError, match="no systemd"):
        service("dfs", system=False)


def test_folders_are_synced_even_if_no_service_can_be_installed(machine, monkeypatch):
    """As after su, where systemd does not answer: the process then runs until the machine restarts."""
    monkeypatch.setenv("DFS_HOME", str(machine / "dfs"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(machine / "config"))
    started: list[str] = []
    monkeypatch.setattr(folder_service, "daemon_pid", lambda: len(started))
    processes = SimpleNamespace(Popen=lambda _, cwd, **options: started.append(cwd), DEVNULL=subprocess.DEVNULL)
    monkeypatch.setattr(folder_service, "subprocess", processes)
    (machine / "systemctl").write_text("#!/bin/sh\necho 'Failed to connect to bus' >&2\nexit 1\n")
    said = folder_service.ensure_running()
    assert "runs in the background" in said and "after each reboot" in said and "log in directly" in said
    assert "--system" not in said, "only the service of a node has this option"
    assert started == ["/"], "in the user's folder, Python would import files such as click.py"
    assert not [*(machine / "config").rglob("*.service")]
    assert folder_service.ensure_running() == "", "it runs already"


def test_an_upgrade_finds_only_the_daemons_of_this_installation(machine):
    ours, checked = " ".join(program()), "UnitFileState=enabled\nConditionTimestampMonotonic=7\nConditionResult"
    units = {
        "dfs": (f"{ours} node --data-dir /var/lib/dfs", "active"),
        "failing": (f"{ours} folder run", "activating"),
        "stopped": (f"{ours} node", f"inactive\n{checked}=yes"),
        "skipped": (f"{ours} mount /a", f"inactive\n{checked}=no"),
        "gave up": (f"{ours} node", f"failed\n{checked}=yes\nExecMainStatus=203"),
        "never started": (f"{ours} node", f"inactive\n{checked}=no\nConditionTimestampMonotonic=0"),
        "disabled": (f"{ours} node", f"inactive\n{checked}=no\nUnitFileState=disabled"),
        "backup": (f"{ours} store -r /srv", "activating"),
        "other": ("/opt/other/bin/dfs-core node", "active"),
    }
    (machine / "shown").write_text(
        "\n".join(
            f"ExecStart={{ path={line.split()[0]} ; argv[]={line} ; ignore_errors=no }}\n"
            f"Id={name}\nActiveState={state}\n"
            for name, (line, state) in units.items()
        )
    )
    (machine / "systemctl").write_text(f"#!/bin/sh\ncat {machine}/shown\n")
    assert [(found.unit, found.command, found.lacked_program) for found in running_services()] == [
        ("dfs", "node", False),
        ("failing", "folder run", False),
        ("skipped", "mount", True),
        ("gave up", "node", True),
    ]


def test_a_sync_daemon_is_outdated_once_its_installation_is_replaced(machine, monkeypatch):
    for name in ("installed", "new"):
        (machine / name).touch()
    monkeypatch.setattr("dfs_core.__file__", str(machine / "installed"))
    with daemon_lock(machine):
        assert not daemon_is_outdated(machine)
        (machine / "new").replace(machine / "installed")
        assert daemon_is_outdated(machine)
    assert not daemon_is_outdated(machine)


def test_only_the_files_of_a_node_change_their_owner(machine, monkeypatch):
    """Only root can give files away, so both the function and the program chown only name the files."""
    disk, changed = machine / "disk", []
    (disk / "lost+found").mkdir(parents=True)
    for name in ("lost+found/#12", ".DS_Store", "node.toml"):
        (disk / name).touch()
    monkeypatch.setattr(os, "chown", lambda path, *_, **__: changed.append(path))
    prepare_directory(disk, pwd.struct_passwd(("dfs", "", os.getuid() + 1, 1, "", "", "")))
    assert changed == [disk / "node.toml", disk]
    (machine / "chown").symlink_to("/bin/echo")
    named = subprocess.check_output(chown_command("dfs", disk).removeprefix("sudo "), shell=True, text=True)
    assert f"{disk}/node.toml" in named and "lost+found" not in named
