"""The advice for a missing library fits the way in which dfs was installed."""

import runpy
import sys

import pytest

from dfs_core.errors import ConfigError
from dfs_core.util import zstd
from dfs_core.util.installation import how_to_install

UV = {"pyvenv.cfg": "home = /usr/bin\nuv = 0.9.0\n"}


@pytest.mark.parametrize(
    ("program", "files", "expected"),
    [
        ("python", {"pyvenv.cfg": "home = /usr/bin\n"}, "'{python}' -m pip install 'obstore>=0.11'"),
        ("python", {}, "'{python}' -m pip install 'obstore>=0.11'"),
        ("python", UV, "uv pip install --python '{python}' 'obstore>=0.11'"),
        ("python", {**UV, "pipx_metadata.json": "{}"}, "pipx inject --force 'my dfs' 'obstore>=0.11'"),
        ("dfs-python", {}, "install the package or archive of dfs again, which contains it"),
    ],
    ids=["venv", "no venv", "uv", "pipx", "package"],
)
def test_the_advice_fits_the_installation(program, files, expected, tmp_path, monkeypatch):
    prefix = tmp_path / "my dfs"
    prefix.mkdir()
    for name, text in files.items():
        (prefix / name).write_text(text)
    monkeypatch.setattr(sys, "prefix", str(prefix))
    monkeypatch.setattr(sys, "executable", str(prefix / "bin" / program))
    assert how_to_install("obstore>=0.11") == expected.format(python=sys.executable)


def test_a_python_without_zstd_gets_advice_instead_of_a_traceback(monkeypatch):
    monkeypatch.setattr(sys, "version_info", (3, 14))
    monkeypatch.setitem(sys.modules, "compression", None)
    with pytest.raises(ConfigError, match=r"built without zstd.*libzstd-dev"):
        runpy.run_path(zstd.__file__)
