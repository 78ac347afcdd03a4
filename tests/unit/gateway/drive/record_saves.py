"""Record the requests with which real programs save a document on a mounted drive, for `saves.py`.

    sudo python -m tests.unit.gateway.drive.record_saves

writes `recorded_saves.txt` again. It needs Linux, davfs2, rclone, vim and LibreOffice Writer, and takes a minute.
"""

import asyncio
import hashlib
import os
import subprocess
import tempfile
from collections import defaultdict
from itertools import groupby
from pathlib import Path
from unittest.mock import patch

from dfs_core.gateway.drive.if_header import parse_if
from dfs_core.gateway.drive.paths import path_of
from dfs_core.gateway.drive.server import Drive
from tests.support.drive import serving
from tests.world import World

RECORDED = Path(__file__).with_name("recorded_saves.txt")
HEADING = "# Written by record_saves.py. saves.py explains the notation.\n"
# Each program saves `doc.txt` in its working directory. $LOCAL is a directory outside the mount.
PROGRAMS = {
    "LibreOffice": "soffice --headless -env:UserInstallation=file://$LOCAL/office $LOCAL/start.txt"
    ' "macro:///Standard.Module1.Save($PWD/doc.txt)"',
    # -u NONE and -es turn off the defaults that are set again here.
    "vim": "vim -u NONE -i NONE -N -es -c 'set backupskip= writebackup uc=200' -c 'e doc.txt' -c s/old/newer/ -c wq",
    "sed -i": "sed -i s/old/newer/ doc.txt",
    "cp": "echo newer > $LOCAL/new; cp $LOCAL/new doc.txt",
    "mv": "echo newer > $LOCAL/new; mv $LOCAL/new doc.txt",
    "cp and mv": "echo newer > $LOCAL/new; cp $LOCAL/new new.txt; mv new.txt doc.txt",
}
# These open it for writing, and change nothing.
READERS = {
    "closing LibreOffice": PROGRAMS["LibreOffice"].replace("Module1.Save", "Module1.Look"),
    "closing a shell": "exec 3<>doc.txt; cat <&3 >/dev/null; exec 3>&-",
}
MACRO = """<script:module xmlns:script="http://openoffice.org/2000/script" script:name="Module1"
script:language="StarBasic">
Sub Save(path)
  document = StarDesktop.loadComponentFromURL("file://" + path, "_blank", 0, Array())
  document.Text.String = "newer"
  document.store()
  document.close(True)
  StarDesktop.terminate()
End Sub
Sub Look(path)
  StarDesktop.loadComponentFromURL("file://" + path, "_blank", 0, Array()).close(True)
  StarDesktop.terminate()
End Sub
</script:module>"""
DAVFS = 'echo "$NAME\n$SECRET" | mount.davfs $URL $MOUNT -o conf=$LOCAL/davfs2.conf'
RCLONE = (
    "rclone mount :webdav: $MOUNT --daemon --vfs-cache-mode writes --cache-dir $LOCAL/cache --webdav-vendor owncloud"
    ' --webdav-url $URL --webdav-user $NAME --webdav-pass $(rclone obscure -- "$SECRET")'
)
MOUNTS = {  # the command, and further options of davfs2
    "davfs2": (DAVFS, ""),
    "davfs2 with delay_upload 0": (DAVFS, "delay_upload 0\n"),
    "rclone mount": (RCLONE, ""),
}
OLD = b"old\n"
UPLOADED_S = 25  # by default, davfs2 uploads ten seconds after a file was closed, and rclone five


def line_of(request, response):
    """Return the words of a request, with the ETag in place of the content of an upload."""
    path, headers = path_of(request.raw_path), request.headers
    method = "REFRESH" if request.method == "LOCK" and not request.body_exists else request.method
    words = [method, name_of(path)]
    if "destination" in headers:
        words.append(name_of(path_of(headers["destination"])))
    if method == "PUT":
        words.append(response.headers.get("etag", "") if request.content_length != 0 else "EMPTY")
    if method != "REFRESH":
        words += [f"token:{name_of(each.path)}" for each in parse_if(headers.get("if", ""), path)]
    return words + [name for name in ("if-match", "if-none-match") if name in headers]


def name_of(path):
    return path.split("/", 2)[2]


def prepare_office(local):
    (local / "start.txt").write_text("")
    profile = f"-env:UserInstallation=file://{local}/office"
    subprocess.run(["soffice", "--headless", "--terminate_after_init", profile], check=True)
    (local / "office/user/basic/Standard/Module1.xba").write_text(MACRO)


async def run_programs(local, mount, folders, environment):
    """Run each program in its folder. The mount has a namespace, which ends it even after an error."""
    command, options = MOUNTS[mount]
    (local / "davfs2.conf").write_text(f"buf_size 64\ncache_dir /run/cache\n{options}")
    steps = ["mount -t tmpfs tmpfs /run", "mkdir -m 777 /run/cache", "mkdir -p $MOUNT", command]
    # rclone cannot set a file's mode, for which some programs exit with an error. `record` checks the result.
    steps += [f"cd $MOUNT/{folder}; {(PROGRAMS | READERS)[program]} || true" for program, folder in folders.items()]
    shell = ("unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-ec")
    script = "\n".join([*steps, f"sleep {UPLOADED_S}"])
    await asyncio.to_thread(subprocess.run, [*shell, script], env=environment, stdin=subprocess.DEVNULL, check=True)


async def record(local):
    requests, handle = defaultdict(list), Drive.handle

    async def recording(drive, request):
        response = await handle(drive, request)
        is_listing = request.method in ("OPTIONS", "PROPFIND")
        if not is_listing and response.status != 401 and request.path.strip("/").count("/") > 1:
            requests["/".join(request.path.split("/")[1:3])].append(line_of(request, response))
        return response

    prepare_office(local)
    text = HEADING
    with patch.object(Drive, "handle", recording):
        async with World.running(local) as world, serving(world.client) as url:
            key = await world.client.create_access("editor", all_buckets=True)
            environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin", "HOME": str(local), "LOCAL": str(local)}
            environment |= {"URL": url, "NAME": key.name, "SECRET": key.secret_access_key, "MOUNT": f"{local}/mount"}
            for number, mount in enumerate(MOUNTS):
                folders = {program: f"box/{number}-{at}" for at, program in enumerate(PROGRAMS | READERS)}
                for folder in folders.values():
                    await world.client.store(f"{folder}/doc.txt", OLD)
                await run_programs(local, mount, folders, environment)
                for program, folder in folders.items():
                    content = await world.client.retrieve(f"{folder}/doc.txt")
                    assert content == OLD if program in READERS else b"newer" in content, (mount, program)
                    saved = (await world.client.find(f"{folder}/doc.txt"))[0]
                    if saved.attributes:  # rclone does not upload an unchanged file
                        text += f"\n[{program} on {mount}]\n{written(requests[folder], saved.attributes['etag'])}"
    return text


def written(requests, new_etag):
    contents = {new_etag: "NEW", hashlib.md5(OLD).hexdigest(): "OLD"}

    def named(word):
        return contents.get(word.strip('"'), "OTHER") if word.startswith('"') else word

    return "".join(f"{line}\n" for line, _ in groupby(" ".join(map(named, words)) for words in requests))


if __name__ == "__main__":
    os.environ["DFS_MDNS"] = "off"
    with tempfile.TemporaryDirectory() as directory:
        RECORDED.write_text(asyncio.run(record(Path(directory))))
