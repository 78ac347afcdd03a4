"""dfs and its packages on hosts with a policy, a low limit or missing programs. Scripts stand in for those programs."""

import os
import resource
import runpy
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from dfs_core.errors import ConfigError
from dfs_core.local import keepalived
from dfs_core.local.service import has_service_manager
from dfs_core.mount import mount_point
from tools.packages import formats, project


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that writes a shell script below the root of an otherwise empty system."""
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(tmp_path))
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setattr(sys, "platform", "linux")
    monkeypatch.setattr("platform.system", lambda: "Linux")
    monkeypatch.setattr("platform.machine", lambda: "x86_64")

    def install(path: str, script: str = "") -> None:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / path).chmod(0o755)

    return install


@pytest.mark.parametrize(
    ("policy", "restarts"), [(None, True), ("exit 0", True), ("test $2 = stop || exit 101", False)]
)
def test_an_upgrade_restarts_nothing_if_policy_rc_d_forbids_it(install, monkeypatch, policy, restarts):
    if policy:
        install("usr/sbin/policy-rc.d", policy)
    started = []
    monkeypatch.setattr(os, "execv", lambda _, words: started.append(words[1:]))
    monkeypatch.setattr(sys, "argv", ["services.py", "restart"])
    runpy.run_path(str(project.ROOT / "tools/packages/debian/services.py"), run_name="__main__")
    assert started == ([["service", "restart", "--all"]] if restarts else [])


@pytest.mark.needs("keepalived", "curl")
@pytest.mark.parametrize("runs", [True, False])
def test_an_upgrade_renews_the_files_of_the_shared_address_and_starts_no_stopped_service(install, tmp_path, runs):
    install("bin/systemctl", f'echo "$1" >>{tmp_path}/calls; [ "$1" != is-active ] || exit {0 if runs else 3}')
    keepalived.install(keepalived.AddressPlan("5e" * 16, "192.0.2.100", "eth0.7"))
    current = {path: path.read_text() for path in (keepalived.config_path(), keepalived.unit_path())}
    for path, text in current.items():
        path.write_text(f"{text}# from an older release\n")
    (tmp_path / "calls").unlink()
    keepalived.renew()
    assert {path: path.read_text() for path in current} == current
    assert (tmp_path / "calls").read_text().split() == ["is-active", "stop", "daemon-reload", *["start"] * runs]


@pytest.mark.needs("keepalived", "curl")
def test_each_edit_of_keepaliveds_configuration_is_kept_and_named_when_the_file_is_replaced(install):
    install("bin/systemctl")
    plan, config, lines = keepalived.AddressPlan("5e" * 16, "192.0.2.100", "eth0"), keepalived.config_path(), []
    keepalived.install(plan._replace(address="192.0.2.99", interface="eth1"), lines.append)
    keepalived.install(plan, lines.append)
    keepalived.renew(lines.append)
    assert lines == [] and list(config.parent.iterdir()) == [config]

    written = config.read_bytes()
    reinstall = partial(keepalived.install, plan)
    edits = [
        (".old", keepalived.renew, b"priority 100", b"priority 120  # f\xfcr das NAS"),
        (".old.1", keepalived.renew, b"dev eth0\n", b"dev eth0\n        192.0.2.7/32 dev eth1\n"),
        (".old.2", reinstall, b"192.0.2.100", b"192.0.2.1000"),
    ]
    for suffix, replace_file, before, after in edits:
        config.write_bytes(written.replace(before, after))
        replace_file(lines.append)
        assert lines.pop().endswith(f"kept as {config}{suffix}") and not lines
        assert config.read_bytes() == written
    for suffix, _, before, after in edits:
        assert config.with_name(config.name + suffix).read_bytes() == written.replace(before, after)


def test_the_build_needs_only_strip_for_its_own_architecture(install, tmp_path, monkeypatch):
    install("bin/strip")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    amd64, arm64 = project.ARCHITECTURES
    assert project.strip_program(amd64) == "strip"
    with pytest.raises(project.BuildError, match="binutils-aarch64-linux-gnu"):
        project.strip_program(arm64)


@pytest.mark.parametrize(("target", "content"), [("", "amd64"), ("amd64", "amd64"), ("arm64", "arm64")])
def test_the_containerfile_finds_its_archive_with_and_without_targetarch(install, tmp_path, target, content):
    install("bin/tar", 'while [ "$1" != -cf ]; do shift; done; echo "$2" > "$2"')
    (tmp_path / "dist").mkdir()
    for architecture in project.ARCHITECTURES:
        formats.archive(tmp_path / "dfs", architecture, tmp_path / "dist", fast=True)
    source = (project.ROOT / "Containerfile").read_text().partition("\nADD ")[2].split()[0]
    added = subprocess.check_output(["sh", "-c", f"TARGETARCH={target}; cat {source}"], cwd=tmp_path, text=True)
    assert added.endswith(f"-linux-{content}.tar.gz\n")


def test_the_container_raises_its_limit_of_open_files_as_far_as_the_host_allows(install, tmp_path):
    install("bin/dfs-core", "ulimit -S -n")
    hard = min(2000, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    script = f'ulimit -S -n 100; ulimit -H -n {hard}; DFS_HOME=. exec "$0" status'
    entrypoint = project.ROOT / "tools/container/entrypoint"
    assert subprocess.check_output(["sh", "-c", script, entrypoint], cwd=tmp_path, text=True) == f"{hard}\n"


@pytest.mark.parametrize(("state", "expected"), [("offline", False), ("degraded", True)])
def test_systemctl_without_a_running_systemd_is_no_service_manager(install, state, expected):
    install("bin/systemctl", f"echo {state}; exit 1")
    assert has_service_manager() == expected


@pytest.mark.parametrize("has_profile", [False, True])
def test_a_refused_mount_names_apparmor_if_it_has_a_profile(install, tmp_path, has_profile):
    install("bin/fusermount3", "echo 'fusermount3: mount failed: Permission denied' >&2; exit 1")
    if has_profile:
        install("etc/apparmor.d/fusermount3")
    with pytest.raises(ConfigError, match="Permission denied") as raised:
        mount_point.mount(Path(tmp_path, "data"), "dfs:")
    assert ("AppArmor" in str(raised.value)) == has_profile
