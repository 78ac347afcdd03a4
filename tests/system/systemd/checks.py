"""Actions and assertions on the dfs of a test machine that several scenarios share."""

import re
import shutil
import uuid
from pathlib import Path

from . import manual
from .images import output_of
from .machines import ADMIN, SHARE, Machine, eventually

PICTURES = f"/home/{ADMIN}/Pictures"


def invitations(output: str) -> list[str]:
    return re.findall(r"dfs1-[\w-]{20,}", output)


def install(machine: Machine, command: str = manual.INSTALL, directory: str = SHARE) -> None:
    machine.login(f"cd {directory}\n{command}")


def newer_package(package: Path, directory: Path) -> None:
    """Write a copy of `package` with a higher version to `directory`. Only its control files are packed again."""
    control = directory / "control.d"
    control.mkdir(parents=True)
    output_of("dpkg-deb", "--control", package, control)
    fields = (control / "control").read_text()
    (control / "control").write_text(re.sub(r"^Version: .*", r"\g<0>+1", fields, flags=re.M))
    (member,) = (name for name in output_of("ar", "t", package).split() if name.startswith("control"))
    output_of("tar", "--create", "--auto-compress", "--file", directory / member, "--directory", control, ".")
    output_of("ar", "r", shutil.copy(package, directory), directory / member)


def process_of(machine: Machine, unit: str, user: str = "root") -> int:
    """Return the ID of the main process of a service of the system or of `user`, or 0 if it has none."""
    systemctl = "systemctl" if user == "root" else "XDG_RUNTIME_DIR=/run/user/$UID systemctl --user"
    return int(machine.run(f"{systemctl} show --property=MainPID --value {unit}", user))


def checksums(machine: Machine, directory: str = PICTURES) -> str:
    return machine.run(f"cd {directory}; sha256sum -- *.jpg")


def assert_synced(source: Machine, *others: Machine) -> None:
    """Add a picture on `source` without a login, and wait until `others` have the same pictures."""
    source.run(f"head -c 300000 /dev/urandom >new; mv new {PICTURES}/{uuid.uuid4().hex}.jpg", ADMIN)
    expected = checksums(source)

    def compare() -> None:
        for other in others:
            found = checksums(other)
            assert found == expected, f"{other} has\n{found}\nbut {source} has\n{expected}"

    eventually(compare)
