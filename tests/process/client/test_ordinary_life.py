"""Real programs use a home directory for four days. It is backed up each night, and synced with a second machine.

No command may ask a question or fail. The commands for backup and restore are those of docs/home-backup.md.
"""

import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.home_directory import Home
from tests.support.manual import blocks, documented, shell_environment
from tests.support.programs import found
from tests.system.browser.chromium import Browser, chromium

NODES = 1
GUIDE = "home-backup.md"
PROFILE = ".config/chromium"
SYNC = "dfs-core sync ~ shared --both --merge --delete --links keep --outside-links"
STORE = "dfs-core store -r ~ --key stored --links keep"

HABITS = r"""
prompt() { git status --short --branch; }
commit() { git add .; git commit -qm "$1"; prompt; }
program() { for i in $(seq 12); do echo "int f$i(void) { return $1; }" > f$i.c; done; }
edit() { vim -u NONE -i NONE -N -es -c 'set backup backupcopy=no' -c "$1" -c 'qa!' $2; }
type_and_autosave() { edit "for i in range(20) | call append('$', '$1') | update | endfor" Documents/thesis.txt; }
log() { for i in $(seq 12); do echo "$1 $i" >> logs/$i.log; done; }
rotate() { "$LOGROTATE" --force --state logs/state logs/rotation; }
"""

MONDAY = r"""
mkdir -p .cache .ssh/sockets code/tool code/sketch dotfiles logs Documents/notes Downloads/trip Pictures Templates
chmod 700 .ssh
echo 'Downloads/*' >> .dfsignore
echo thumbnail > .cache/thumbnail
echo 'alias l=ls' > dotfiles/bashrc
ln -s dotfiles/bashrc .bashrc
"$PYTHON" -c 'import socket; socket.socket(socket.AF_UNIX).bind(".ssh/sockets/control")'
for i in $(seq 60); do echo "colour $i" > Documents/notes/$i.txt; done
for name in tax.pdf trip/1.jpg; do echo $name > Downloads/$name; done
type_and_autosave monday
printf '"~/logs/*.log" {\n rotate 2\n compress\n create\n}\n' | sed "s|~|$HOME|" > logs/rotation
log monday

"$PYTHON" -m venv --without-pip venv
echo 'print("hello")' > "$(echo venv/lib/*/site-packages)/hello.py"
venv/bin/python -m hello

git config --global user.name test
git config --global user.email test@example.invalid
cd ~/code/sketch
git init -qb main
echo idea > Cargo.lock
commit sketch
cd ~/code/tool
git init -qb main
printf '*.o\nmain\n' > .gitignore
printf 'CC = gcc\nmain: $(patsubst %%.c,%%.o,$(wildcard *.c))\n' > Makefile
printf '#include <stdio.h>\nint f1(void);\nint main(void) { printf("%%d\\n", f1()); }\n' > main.c
program 1
make -s
commit first
"""

TUESDAY = """
type_and_autosave tuesday
edit 'argdo %s/colour/color/ | update' 'Documents/notes/[12]?.txt'
mv Downloads/tax.pdf Documents
mv Downloads/trip Pictures
rotate
cd code/tool
git checkout -qb feature
program 2
make -s
commit feature
"""

WEDNESDAY = """
edit 'argdo %s/color/colour/ | update' 'Documents/notes/[12]?.txt'
echo 2 > Pictures/trip/2.jpg
rm Documents/notes/1.txt
log wednesday
mv code/sketch code/plan
cd code/tool
echo '/* unfinished */' >> main.c
git stash -q
git checkout -q main
make -s
prompt
"""

WEDNESDAY_OFFLINE = """
echo milk > Documents/shopping.txt
rm Documents/notes/2.txt
cd code/tool
prompt
"""

THURSDAY_ON_THE_DESKTOP = """
type_and_autosave thursday
cd code/tool
echo 'A tool' > README
commit readme
git gc -q
"""

THURSDAY = """
rotate
rm -rf code/plan Documents/notes/*~
mv Documents/notes Documents/archive
cd code/tool
prompt
"""

GO_ON_WORKING = """
[ "$(ls code)" = tool ]
[ "$(ls Documents/archive | wc -l)" = 58 ]
[ "$(uniq Documents/thesis.txt | xargs)" = "monday tuesday thursday" ]
[ "$(cat Documents/shopping.txt)" = milk ]
[ "$(venv/bin/python -m hello)" = hello ]
cd code/tool
git fsck --strict
[ "$(git log --format=%s | xargs)" = "readme first" ]
[ "$(prompt)" = "## main" ]
make --question
git merge -q --no-edit feature
git stash pop -q
make -s
[ "$(./main)" = 2 ]
"""


@pytest.fixture
def new_home(cluster, tmp_path: Path) -> Iterator[Callable[[str], Home]]:
    """`new_home(name)` is the empty home directory of another machine that uses the cluster."""
    with shell_environment(tmp_path) as environment:
        environment["DFS_DATA_DIR"] = str(cluster.root / "n1" / "data")
        environment["PYTHON"] = sys.executable
        environment["LOGROTATE"] = found("logrotate")
        yield lambda name: Home(tmp_path / name, environment)


def nightly_command() -> str:
    """Return the line of the crontab. It must succeed, which `sh -e` does not demand of the left side of `&&`."""
    return blocks(GUIDE, "crontab").split(maxsplit=5)[5].strip() + " || exit"


def back_up(home: Home, commands: str) -> None:
    before = home.change_times()
    home.run(commands)
    home.run(STORE)
    assert home.change_times() == before, "a backup has written into its source"


async def browse(browser: Browser, home: Home) -> None:
    await browser.go((home.path / "Documents/thesis.txt").as_uri())
    await browser.until("document.body?.innerText.includes('monday')")


@pytest.mark.needs("chromium", "gcc", "git", "logrotate", "make", "rsync", "vim")
@pytest.mark.timeout(900)
async def test_a_home_directory_is_backed_up_synced_and_restored(new_home):
    laptop = new_home("laptop")
    desktop = new_home("desktop")
    # After some minutes, the browser changes its GPU caches through a memory mapping, a limit that the guide names.
    (laptop.path / ".dfsignore").write_text(blocks(GUIDE, ".dfsignore") + f"\n/{PROFILE}/Default/*Cache\n")

    # The browser is open each night. It is paused, because the comparisons need files that stand still.
    laptop.run(HABITS + MONDAY)
    async with chromium(laptop.path / PROFILE) as browser:
        await browse(browser, laptop)
        login = {"name": "login", "value": "kept", "url": "http://localhost", "expires": time.time() + 86400}
        await browser.call("Network.setCookie", **login)
        with browser.paused():
            back_up(laptop, documented(GUIDE, "run to back up"))
            laptop.run(SYNC)
            desktop.run(SYNC)
        await browser.quit()

    async with chromium(laptop.path / PROFILE) as browser:
        for day in (TUESDAY, WEDNESDAY):
            await browse(browser, laptop)
            laptop.run(HABITS + day)
            with browser.paused():
                back_up(laptop, nightly_command())
                laptop.run(SYNC)
        desktop.run(HABITS + WEDNESDAY_OFFLINE)
        desktop.run(SYNC)
        desktop.run(HABITS + THURSDAY_ON_THE_DESKTOP)
        desktop.run(SYNC)
        with browser.paused():
            laptop.run(SYNC)
            laptop.run(HABITS + THURSDAY)
            laptop.run(SYNC)
            desktop.run(SYNC)
            back_up(laptop, documented(GUIDE, "run to back up"))
            expected = laptop.contents()
    assert not [name for name in expected if ".conflict-" in name]
    assert desktop.contents() == expected
    desktop.run(HABITS + GO_ON_WORKING)

    # `store -r` also keeps the files that the user has deleted.
    spare = new_home("spare")
    spare.run("dfs-core retrieve -r stored -o ~ --outside-links")
    assert {name: file for name, file in spare.contents().items() if name in expected} == expected

    laptop.path.rename(laptop.path.with_name("lost"))
    successor = new_home("laptop")
    successor.run("echo '# of a new account' > .bashrc")
    successor.run(documented(GUIDE, "run to restore"))
    assert successor.contents() == expected
    successor.run(documented(GUIDE, "run to back up"))
    successor.run(HABITS + "rotate" + GO_ON_WORKING)
    async with chromium(successor.path / PROFILE) as browser:
        reply = await browser.call("Network.getCookies", urls=["http://localhost"])
        assert [cookie["value"] for cookie in reply["cookies"]] == ["kept"]
        await browser.quit()
    successor.run(nightly_command())
