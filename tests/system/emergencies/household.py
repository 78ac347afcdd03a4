"""A laptop that uses a cluster all the time: with a sync service, restic, a WebDAV client and a shared link."""

import json
import os
import re
import signal
from dataclasses import dataclass

from tests.support.emergencies import FILM, Machine, content, invitation_in
from tests.support.waiting import eventually_sync

_RESTIC = "restic --cacert s3.crt"
_RCLONE = "rclone --ca-cert drive.crt --retries 1"
_CURL = "curl --silent --show-error --fail --noproxy '*'"


@dataclass(frozen=True)
class Gateways:
    """The addresses of S3 and the drive."""

    s3: str
    drive: str

    def serve_on(self, machine: Machine) -> None:
        """Add the settings to the node of `machine`, and restart it. With names, they use HTTPS also on 127.0.0.1."""
        with (machine.data_dir / "node.toml").open("a") as settings:
            for name, address in (("s3", self.s3), ("drive", self.drive)):
                settings.write(f'{name} = "{address}"\n{name}_names = ["127.0.0.1"]\n')
        machine.stop()
        machine.start()
        machine.await_leader()


class Household:
    """The programs of `laptop`. Each keeps its address, access key and authority until the owner changes them."""

    def __init__(self, laptop: Machine, server: Machine, gateways: Gateways) -> None:
        self.laptop = laptop
        self._rounds = 0
        laptop.environment |= {"RESTIC_PASSWORD": "secret", "RESTIC_CACHE_DIR": str(laptop.home / "cache")}
        laptop.environment |= {"AWS_EC2_METADATA_DISABLED": "true", "AWS_DEFAULT_REGION": "us-east-1"}
        laptop.run(f"dfs-core join {invitation_in(server.run('dfs-core invite --role operator'))}")
        laptop.run("mkdir Documents && dfs-core folder add Documents")
        self.give_access_key(server)
        self.give_addresses(gateways)
        self.install_authorities()
        self.share_link(server)
        laptop.run(f"{_RESTIC} init")

    def give_access_key(self, server: Machine) -> None:
        key = json.loads(server.run("dfs-core access create laptop --all-buckets --json 2> /dev/null"))
        self.laptop.environment |= {
            "AWS_ACCESS_KEY_ID": key["access_key_id"],
            "AWS_SECRET_ACCESS_KEY": key["secret_access_key"],
            "RCLONE_WEBDAV_USER": "laptop",
            "RCLONE_WEBDAV_PASS": self.laptop.run(f"rclone obscure -- {key['secret_access_key']}").strip(),
        }

    def give_addresses(self, gateways: Gateways) -> None:
        self._gateways = gateways
        self.laptop.environment["RESTIC_REPOSITORY"] = f"s3:https://{gateways.s3}/restic/laptop"
        self.laptop.environment["RCLONE_WEBDAV_URL"] = f"https://{gateways.drive}"

    def install_authorities(self) -> None:
        for name, address in (("s3", self._gateways.s3), ("drive", self._gateways.drive)):
            download = f"{_CURL} --insecure --output {name}.crt https://{address}/.authority.crt"
            eventually_sync(lambda download=download: self.laptop.attempt(download)[0] == 0)

    def share_link(self, server: Machine) -> None:
        self._link = re.search(r"https://\S+#\S+", server.await_output(f"dfs-core share {FILM}", "#"))[0]

    def sync_service_pid(self) -> int:
        (pid_file,) = self.laptop.home.glob("pid.dfs-folders*")
        return int(pid_file.read_text())

    def write(self, key: str) -> None:
        """Write a file into the synced folder."""
        (self.laptop.home / key).write_bytes(content(key))

    def assert_everything_works(self, server: Machine) -> None:
        self._rounds += 1
        self._assert_syncs(server)
        self._assert_backs_up()
        self._assert_webdav_works(server)
        self._assert_link_works()

    def _assert_syncs(self, server: Machine) -> None:
        uploaded, downloaded = f"Documents/up-{self._rounds}", f"Documents/down-{self._rounds}"
        self.write(uploaded)
        server.store(downloaded)
        eventually_sync(lambda: server.reads(uploaded))
        eventually_sync(lambda: (self.laptop.home / downloaded).exists())
        assert self.laptop.has(downloaded, downloaded)

    def _assert_backs_up(self) -> None:
        self.laptop.run(f"{_RESTIC} backup Documents")
        self.laptop.run(f"{_RESTIC} dump latest Documents/up-1 > restored")  # its data is from the first backup
        assert self.laptop.has("restored", "Documents/up-1")

    def check_repository(self) -> None:
        self.laptop.run(f"{_RESTIC} check --read-data")

    def _assert_webdav_works(self, server: Machine) -> None:
        key = f"photos/webdav-{self._rounds}"
        (self.laptop.home / "photo").write_bytes(content(key))
        self.laptop.run(f"{_RCLONE} copyto photo :webdav:{key} && {_RCLONE} cat :webdav:{FILM} > film")
        assert server.reads(key) and self.laptop.has("film", FILM)

    def _assert_link_works(self) -> None:
        url, secret = self._link.split("#")
        visit = f"{_CURL} --cacert drive.crt --cookie-jar cookies --cookie cookies --header 'X-Dfs-Page: 1'"
        self.laptop.run(
            f"rm -f cookies && {visit} --request POST --header 'Authorization: Bearer {secret}' '{url}?login'"
        )
        self.laptop.run(f"{visit} --output shared {url}{FILM.rpartition('/')[2]}")
        assert self.laptop.has("shared", FILM)


def stop_sync_service(laptop: Machine) -> None:
    for pid_file in laptop.home.glob("pid.dfs-folders*"):
        os.kill(int(pid_file.read_text()), signal.SIGTERM)
