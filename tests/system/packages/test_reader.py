"""The reader runs outside the checkout, in an environment with only the libraries that it declares."""

import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from importlib.metadata import distribution
from pathlib import Path

from packaging.requirements import Requirement

from dfs_core.reader import read_dfs
from tests.released.archives import HERE
from tests.released.client_workload import content
from tests.released.program import extract


def install(requirements: list[str], packages: Path) -> None:
    """Copy libraries, with those that they need, from the environment of the tests."""
    for wanted in map(Requirement, requirements):
        if wanted.marker is None or wanted.marker.evaluate({"extra": ""}):
            library = distribution(wanted.name)
            for file in (each for each in library.files if ".." not in each.parts and each.suffix != ".pyc"):
                (packages / file).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(file.locate(), packages / file)
            install(library.requires or [], packages)


def test_the_reader_names_its_libraries_and_needs_no_others(tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    script = Path(shutil.copy(read_dfs.__file__, tmp_path))
    with tarfile.open(HERE / "held.tar.xz") as archive:
        extract(archive, tmp_path)
    command = [tmp_path / "venv/bin/python", script, "held/vault", "--to", "back"]
    sheet = (tmp_path / "held/local/recovery-sheet.txt").read_text()

    def run() -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, input=sheet, env={}, cwd=tmp_path, capture_output=True, text=True, check=False)

    (block,) = re.findall(r"(?ms)^# /// script\n(.*?)^# ///$", script.read_text(encoding="utf-8"))
    declared = tomllib.loads(re.sub("(?m)^# ", "", block))["dependencies"]
    names = [each.name for each in map(Requirement, declared) if each.marker is None or each.marker.evaluate()]
    done = run()
    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    assert line.endswith(f"README-dfs.txt: pip install {' '.join(names)}")
    install(declared, next(tmp_path.glob("venv/lib/*/site-packages")))
    done = run()
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "back/kept/of-5000").read_bytes() == content("kept/of-5000")
