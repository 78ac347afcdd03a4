"""An upgrade tells the `keepalived.conf` of each release from one that the owner has edited."""

import os

import pytest

from dfs_core.local import keepalived

from .old_programs import is_before, run_script
from .program import RELEASES

pytestmark = [pytest.mark.integration, pytest.mark.needs("history", "keepalived", "curl")]

PLANS = [("5e" * 16, "192.0.2.100", "eth0.7"), ("a1" * 16, "10.0.7.1", "a")]
WRITE = f"""
import shutil, sys
from dfs_core.local import keepalived
which = shutil.which
for missing in ("", "perl"):
    shutil.which = lambda name, path: None if name == missing else which(name, path=path)
    for plan in {PLANS}:
        print(keepalived.config_text(keepalived.AddressPlan(*plan)), end="\\0")
"""


@pytest.mark.parametrize("version", [each for each in RELEASES if not is_before(each, "0.15.0")])
def test_an_upgrade_keeps_a_released_configuration_only_if_it_was_edited(version, tmp_path, monkeypatch):
    output = run_script(version, WRITE)
    (tmp_path / "systemctl").write_text("#!/bin/sh\n")
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(tmp_path))
    config = keepalived.config_path()
    for plan, text in zip(PLANS * 2, output.split("\0")[:-1], strict=True):
        keepalived.install(keepalived.AddressPlan(*plan))
        current, lines = config.read_text(), []
        config.write_text(text)
        keepalived.renew(lines.append)
        assert not lines, "if the configuration has changed, add the former one to _RELEASED_CONFIGS"
        assert config.read_text() == current
        for setting in ("priority ", "virtual_router_id ", "    interface "):
            config.write_text(text.replace(setting, f"{setting}1"))
            keepalived.renew(lines.append)
        assert len(lines) == 3
