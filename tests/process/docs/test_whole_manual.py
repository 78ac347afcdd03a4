"""Follow the guides one after another on one cluster, with their printed names, so that no guide undoes another.

Only placeholders and addresses are filled in. Each file that a user writes contains its own name.
"""

import json
import re
from pathlib import Path

import pytest

from tests.support.emergencies import PROCEDURES, Machine, await_connected
from tests.support.manual import DOCS, blocks, blocks_under, documented
from tests.support.programs import found
from tests.support.waiting import TEST_TIMEOUT_S, eventually_sync
from tests.system.systemd.manual import section, settings

from .test_guides import add_vault, follow, stop_sync_service

SYNCED = ("Pictures/holiday.jpg", "Documents/letter.txt")
FROM_PHONE = ("home/one/camera.jpg", "family/plan.txt")
PHOTO = "photos/2024/a.jpg"
CURL = "curl --silent --show-error --fail"


def write(directory: Path, *names: str) -> None:
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(name)


def user_home(machine: Machine) -> Path:
    return Path(machine.environment["HOME"])


def credentials_in(output: str) -> dict[str, str]:
    """Return what `access create` has printed, as the variables ID and SECRET."""
    key_id, secret = re.findall(r"^(?:access|secret).* (\S+)$", output, re.MULTILINE)
    return {"ID": key_id, "SECRET": secret}


def restart_with(machine: Machine, lines: str) -> None:
    """Restart the node with `lines` in its settings, in place of those that an earlier call has added."""
    file, mark = machine.data_dir / "node.toml", "\n# added\n"
    file.touch()
    file.write_text(file.read_text().partition(mark)[0] + mark + lines)
    machine.stop()
    machine.start()
    machine.await_leader()


def follow_quick_start(nas: Machine, desk: Machine, laptop: Machine) -> None:
    """Leave out the cluster lock, which would rule out autolock. test_lock_guides.py takes that step."""
    create, join, *_, add_folder = blocks_under("command-line.md", "Commands on three machines")
    invitations = re.findall(r"dfs1-\w\S+", follow(nas, create))
    nas.run("dfs-core recovery show > sheet.txt && dfs-core recovery confirm")
    for machine, invitation in zip((desk, laptop), invitations, strict=True):
        follow(machine, join, invitation)
    await_connected(nas, desk, laptop)
    eventually_sync(lambda: len(nas.status()["voters"]) == 3)
    for machine in (laptop, desk):
        follow(machine, add_folder)


def start_backup(laptop: Machine) -> None:
    (user_home(laptop) / ".dfsignore").write_text(blocks("home-backup.md", ".dfsignore"))
    follow(laptop, documented("home-backup.md", "run to back up").splitlines())


def pass_night(laptop: Machine) -> None:
    cron_line = blocks("home-backup.md", "crontab").split(maxsplit=5)[5]
    assert laptop.run(f"exec < /dev/null\n{cron_line}") == ""


def sync_documents(laptop: Machine, desk: Machine) -> None:
    for machine in (laptop, desk):
        follow(machine, documented("folders.md", "run with a sync service").splitlines())
    eventually_sync(lambda: all((user_home(desk) / name).exists() for name in SYNCED))


def start_drive(machine: Machine) -> str:
    """Return the address of the drive."""
    address = machine.site.free_address()
    lines = [settings(section(DOCS / "drive.md", title)) for title in ("With commands", "Links from outside")]
    restart_with(machine, "".join(lines).replace("0.0.0.0:7443", address))
    machine.await_output(f"{CURL} --write-out '%{{http_code}}' --output /dev/null {address}", "^200")
    return address


def use_drive(desk: Machine) -> str:
    """Upload a private and a shared file as a phone does, and return a link to the shared folder."""
    ((*create_family, _serve),) = blocks_under("drive.md", "With commands")
    follow(desk, create_family)
    key = credentials_in(follow(desk, *blocks_under("drive.md", "Private and shared folders")))
    drive = start_drive(desk)
    phone = f"{CURL} --user phone:{key['SECRET']}"
    for name in FROM_PHONE:
        desk.run(f"{phone} --request PUT --data {name} {drive}/{name}")
    return json.loads(desk.run(f"{phone} --request POST --header X-Dfs-Page:1 '{drive}/family/?share=3600'"))["url"]


def use_s3(nas: Machine) -> None:
    """Make one backup with restic over HTTP, and one over HTTPS."""
    port = nas.site.free_address().partition(":")[2]

    def with_own_addresses(text: str) -> str:
        text = text.replace("7480", port).replace("0.0.0.0", "127.0.0.1")
        return re.sub(r"\bnas\b", "localhost", text)

    def script(marker: str) -> str:
        return with_own_addresses(documented("gateways.md", marker))

    def start_gateway(protocol: str) -> None:
        restart_with(nas, with_own_addresses(blocks("gateways.md", f"node.toml for {protocol}")))
        nas.await_output(documented("reference/s3-gateway.md", "run to share"), f"{protocol.lower()}://.*Signature")

    write(nas.home, PHOTO)
    nas.run("dfs-core put -r photos")
    key = credentials_in(nas.run(script("run to create a key")))
    use_key = "set -e\n" + script("run to use a key").replace("=ID", "=$ID").replace("=SECRET", "=$SECRET")
    start_gateway("HTTP")
    nas.run(f"{use_key}\n{script('run with restic')}", **key)
    start_gateway("HTTPS")
    get_authority = with_own_addresses(documented("certificates.md", "run to get the authority"))
    fingerprint = nas.run(get_authority).rpartition("=")[2].strip()
    assert fingerprint in (nas.home / "log.dfs.service").read_text()
    nas.run(f"{use_key}\n{script('run with restic over HTTPS')}", **key)


def turn_on_autolock(nas: Machine, *others: Machine) -> None:
    """Take the guide's way for scripts, rotate the secret, and replace the sheet."""
    turn_on = documented("security.md", "autolock key file").splitlines()
    for machine in (nas, *others):
        follow(machine, turn_on, SHARE=str(machine.home), SHEET=str(nas.home / "sheet.txt"))
        await_connected(nas, *others)
    nas.await_leader()
    rotate, show, status = documented("security.md", "autolock check").splitlines()
    follow(nas, [rotate, f"{show} > sheet.txt", "dfs-core recovery confirm < sheet.txt", status])


def await_restore_point(nas: Machine) -> None:
    newest_ms = max(json.loads(line)["stored_ms"] for line in nas.run("dfs-core ls --json").splitlines())

    def is_current() -> bool:
        vaults = nas.status()["vaults"]
        return vaults["restorable"] and vaults["receipts"] and not vaults["newer"] and vaults["until_ms"] >= newest_ms

    nas.run("dfs-core recovery snapshot")
    eventually_sync(is_current)


def restore(new: Machine, vault: Machine, sheet: str) -> None:
    (new.home / "sheet.txt").write_text(sheet)
    ((command,),) = PROCEDURES["Every full node is lost"].blocks
    new.run(f"{command} --autolock", VAULT=vault.address)


def check_restic_backups(machine: Machine) -> None:
    for marker in ("run with restic", "run with restic over HTTPS"):
        folder, password = re.search(r":7480/(\S+) (\S+)", documented("gateways.md", marker)).groups()
        machine.run(f"dfs-core get -r {folder} -o {folder}")
        assert machine.run(f"{password} restic --quiet --no-cache --repo {folder} dump latest /{PHOTO}") == PHOTO


@pytest.mark.needs("linux", "sqlite3mc", "tmpfs", "restic", "openssl", "curl")
@pytest.mark.timeout(2 * TEST_TIMEOUT_S)
def test_every_file_of_every_guide_survives_the_others_and_a_disaster(site):
    (site.folder / "bin/restic").symlink_to(found("restic"))
    nas, desk, laptop, vault, new = map(site.machine, ("nas", "desk", "laptop", "vault", "new"))
    for machine in site.machines:
        machine.environment["HOME"] = str(machine.home / "user")  # without the test's logs, which keep changing
        machine.environment |= {"DFS_TEST_MACHINE": machine.name, "AWS_EC2_METADATA_DISABLED": "true"}
        user_home(machine).mkdir()
    write(user_home(laptop), *SYNCED, ".ssh/id_ed25519", "notes/deleted", "notes/edited")
    try:
        follow_quick_start(nas, desk, laptop)
        start_backup(laptop)
        pass_night(laptop)
        sync_documents(laptop, desk)
        link = use_drive(desk)
        use_s3(nas)
        add_vault(vault, nas)
        turn_on_autolock(nas, desk, laptop)
        laptop.run("cd ~/notes && rm deleted && echo more >> edited && head -c 100000 /dev/urandom > new")
        pass_night(laptop)
    finally:
        stop_sync_service(laptop)
        stop_sync_service(desk)
    show_last_backup = documented("home-backup.md", "run to see the last backup")
    last_backup = nas.run(show_last_backup)
    await_restore_point(nas)
    for machine in (nas, desk, laptop):
        machine.crash()

    restore(new, vault, (nas.home / "sheet.txt").read_text())
    drive = start_drive(new)
    await_connected(new, vault)
    for key in (*SYNCED, *FROM_PHONE, PHOTO):
        assert new.run(f"dfs-core cat {key}") == key
    assert new.run(show_last_backup) == last_backup
    new.run(documented("home-backup.md", "run to restore"))
    new.run(f"diff -r {user_home(laptop)} ~")
    check_restic_backups(new)
    address, secret = link.replace("https://files.example.org", drive).split("#")
    assert new.run(f"{CURL} --cookie dfs-link={secret} {address}family/plan.txt") == "family/plan.txt"
