"""Message templates that tell the user how to fix a problem, shared by `health`, `doctor`, errors and the dashboard.

Following advice must never lose a copy of any data. The first suggestion is the cheapest step that fixes the cause:
start the node, plug in the disk, wait. A step is only suggested in a situation in which it works. For each piece of
advice, `tests/cluster/problems/test_advice.py` creates that situation, follows the advice, and compares the copies
before and after.

Errors and findings keep their problem and their advice apart, in an `Explanation`; only their message joins them.
Fill in a node with its short id, never with its name: `with_labels` shows the name where that is safe.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

from dfs_core.natural_order import sorted_naturally

STILL_READABLE = ", but files with a reachable copy can be read"  # part of the error of a node without a majority
ARROW = " → "
INVITE = "dfs-core invite"  # the command that adds a node, except in a local cluster
# For advice that cannot know the machine's role. An invitation without one would give a vault the cluster's secrets.
SAME_ROLE = "with its --role if the machine is a vault or a witness"
_ID = r"(?<![0-9a-zA-Z])[0-9a-f]{12}(?:[0-9a-f]{52})?(?![0-9a-zA-Z])"
_COMMAND_OR_IDS = re.compile(rf"'(?:sudo )?dfs-core [^']*'|--destroyed \w+|(?P<ids>{_ID}(?:, {_ID})*)")


class Advice:
    """A message template that tells the user what to do. Call it to fill in the placeholders: `START(it="them")`."""

    def __init__(self, template: str, **defaults: str) -> None:
        self.template, self.defaults = template, defaults

    def __call__(self, **names: object) -> str:
        return self.template.format(**self.defaults | names)


# there is no node, or it is not running
MAKE_NODE = Advice("create one with 'dfs-core init' or 'dfs-core join'")
FINISH_NODE = Advice("run 'dfs-core join', 'dfs-core init' or 'dfs-core recovery restore' again")
START_NODE = Advice("start it with 'dfs-core {command}'")
START_SERVICE = Advice(
    "'dfs-core service status{options}' shows why, and '{sudo}dfs-core service {verb}{options}' starts it",
    verb="restart",
)
MOUNT_NODE_DISK = Advice(
    "mount its disk; if the node no longer exists, run '{sudo}dfs-core service remove{options}', which makes dfs forget"
    " the node, so that this machine can get a new one"
)

# a node is unreachable, or too few voters are reachable
START = Advice("start {it}, or check the network between the machines")
START_OR_REMOVE = Advice("start {it}; if you cannot bring {it} back, use 'dfs-core remove'")
REPLACE = Advice("if you cannot bring {it} back, add another node: '{add}'", add=INVITE)
REMOVE_REPLACED = Advice("then run 'dfs-core remove {node}'{each}", each="")
STAY_INTERMITTENT = Advice("give 'dfs-core join' the option --away {away}")
AWAIT_LEADER = Advice("wait a moment, then try again: a leader is being elected, or the nodes are overloaded")
# Do not reword: this is part of `errors.MAYBE_STALE`, which clients of other releases look for in errors.
SEE_HEALTH = Advice("'dfs-core health' shows why; try again, or use another full node")
FORCE_NOW = Advice("stop {node} and run 'dfs-core recovery force-quorum' there")
FORCE = Advice(f"if you cannot bring {{it}} back, {FORCE_NOW(node='a remaining full node')}")
FORCE_THERE = Advice(
    "if {node} has no majority either, leave this node running, stop {node}, run 'dfs-core recovery force-quorum' there"
    " and start it again. This node then rejoins by itself; if it exits instead, use 'dfs-core recovery rejoin'"
)
FORCE_ON = Advice("if you cannot bring {it} back, stop {node} and run 'dfs-core recovery force-quorum {options}' there")
CHECK_VOTERS = Advice("run 'dfs-core doctor' on each node, and check the network between them")
SEE_TWO_HISTORIES = Advice("keep all data directories, and follow 'Two histories' in emergencies.md")
RESTORE = Advice("if no full node is left, run 'dfs-core recovery restore' on a new machine to restore from the vaults")
ALLOW_OFFLINE = Advice("let the node be offline for days: 'dfs-core layout set {node} --away 3d'")

# a link of the drive is paused
RESUME_LINK = Advice("to share what is there now, run 'dfs-core access resume {link}'")
END_LINK = Advice("to end the link, run 'dfs-core access revoke {link}'")

# a node is locked, or autolock leaves a gap
UNLOCK = Advice(
    "if the machine is in your hands, run 'dfs-core unlock {node}'; if it was stolen, 'dfs-core remove {node}'"
)
UNLOCK_EACH = Advice("'dfs-core autolock status' lists them; unlock those in your hands, and remove stolen ones")
UNLOCK_HERE = Advice("run 'dfs-core unlock', and give the recovery sheet, or a passphrase if the node has one")
TURN_ON_AUTOLOCK = Advice("run 'dfs-core autolock on' there")
FIND_KEEPER = Advice("add a node on another machine, or start the others, which then become keepers")
LOCK = Advice("run 'dfs-core lock'")
LOCK_LATER = Advice("lock the cluster once it qualifies; 'dfs-core autolock status' says what it lacks")
START_KEEPERS = Advice("start the other machines of its network")
ADD_KEEPERS = Advice("add full nodes on its network with 'dfs-core invite', which join under the lock")
LEAVE_LOCK = Advice("first add a full node on its network, or run 'dfs-core autolock off' on {node}")
ENCRYPT_SWAP = Advice("encrypt the swap space, or turn it off")

# a gateway needs its owner
KILL_GATEWAY = Advice("end its process with 'sudo kill -KILL {pid}' on that machine; {then}")
SHARE_ADDRESS = Advice("run it on each full node, and give them one address: 'dfs-core shared-address set ADDRESS'")
INSTALL_ADDRESS = Advice("on each machine, run a gateway and 'sudo dfs-core shared-address install'")
REINSTALL_ADDRESS = Advice("run 'sudo dfs-core shared-address install' on that machine, to use its other interface")
CONNECT_INTERFACE = Advice(
    "connect {interface} to the address's network, or run 'sudo dfs-core shared-address uninstall' on that machine"
)
ALLOW_VRRP = Advice("let their firewalls pass VRRP (IP protocol 112), and keep the address out of any network settings")
MATCH_GATEWAYS = Advice("give all machines the same port in '{setting}', and the same '{setting}_certificate' or none")
RENEW_CERTIFICATE = Advice("replace {file} with a renewed certificate; the gateway needs no restart")

# a node was rejected or removed, or runs another version of dfs
REJOIN = Advice(
    "let that machine rejoin with its data ('{invite}' on a full node{remark}, 'dfs-core recovery rejoin' on the"
    " stopped node), then run 'dfs-core remove {node}'",
    invite=INVITE,
    remark="",
)
CHOOSE_RESTORE = Advice(
    "if that restore was a rehearsal or a mistake, stop the restored node, let the vault rejoin this cluster"
    " ({invite} on a full node, 'dfs-core recovery rejoin' on the stopped vault), then run 'dfs-core remove {node}'."
    f" If it was a real restore, let this node rejoin ('dfs-core invite' on the restored node, {SAME_ROLE}; 'dfs-core"
    " recovery rejoin' on this node once it is stopped)"
)
REJOIN_HERE = Advice(
    f"to make it a new member that keeps its chunks, run 'dfs-core invite' on a full node ({SAME_ROLE}),"
    " then 'dfs-core recovery rejoin INVITATION{option}' here"
)
FIND_LOST_FILES = Advice(
    "if a forced recovery removed it, it may have files that the cluster lacks: 'dfs-core recovery files SHEET --from"
    " {folder} --from NODE', with the address of a running node as NODE, shows them"
)
REJOIN_AGAIN = Advice("run 'dfs-core recovery rejoin INVITATION{option}' again, with the same invitation or a new one")
FORCE_FIRST = Advice(
    "first stop the other full node, run 'dfs-core recovery force-quorum --destroyed {node}' there and start it again"
)
REJOIN_AS_NEW_NODE = Advice(
    f"let this machine join again with an empty data directory ('dfs-core invite' on another full node, {SAME_ROLE};"
    " 'dfs-core join' here), copy the old chunks into the cluster ('dfs-core recovery import OLD_DIRECTORY'), then"
    " 'dfs-core remove' the old node. Keep the old directory until 'dfs-core health' says HEALTHY"
)
FORCE_AGAIN = Advice("run 'dfs-core recovery force-quorum' again, then start the node")
RESTORE_SECRETS = Advice(
    "print the recovery sheet on another full node ('dfs-core recovery show'), then run 'dfs-core recovery restore"
    " SHEET --data-dir {folder}' here, with that sheet as SHEET"
)
RESTORE_LOST_SECRET = Advice(
    "stop the node, and run 'dfs-core recovery restore SHEET' there with a recovery sheet that has this version"
)
RESTORE_KEY_FILE = Advice("bring the file back, or set another: 'dfs-core autolock on --key-file FILE'")
REACH_INVITER = Advice("check that the inviting node runs and that its firewall allows TCP port {port}, then try again")
GET_NEW_INVITATION = Advice(
    "ask for a new invitation: 'dfs-core invite' on a node of the cluster, with the same options as before"
)
UPGRADE = Advice("upgrade {it}")
UPGRADE_MACHINE = Advice("upgrade dfs on {machine} and restart dfs there, which keeps all data", machine="that machine")
USE_GROUPS = Advice("'dfs-core layout groups' shows how much data the switch would move, and asks before it starts")

# too few copies or votes
ADD = Advice("add a node: '{add}'", add=INVITE)
ADD_OR_FEWER = Advice("add a node, or keep fewer copies ('dfs-core settings copies {copies}')")
ADD_OR_FEWER_IN = Advice("add a node, or keep fewer copies of the folder ('dfs-core copies FOLDER {copies}')")
MORE_COPIES = Advice("keep more copies: 'dfs-core settings copies {copies}'")
SHARE_ZONE = Advice("run 'dfs-core layout set {node} --zone {zone}'")
ADD_TWO = Advice("add two more nodes: 'dfs-core invite --count 2'")
ADD_VAULT = Advice("'dfs-core invite --role vault' adds one")
ADD_WITNESS = Advice("add a witness as an extra voter: 'dfs-core invite --role witness'")
LET_VOTE = Advice("let the vault vote: 'dfs-core layout set {vault} --witness'")
LET_ANOTHER_VOTE = Advice(
    "to let another witness vote, run 'dfs-core layout set {node} --no-witness' on a full node, then 'dfs-core invite"
    " --role witness'"
)
STOP_CLONE = Advice("stop the copy, and never start it again")
FOLLOW_HEALTH = Advice("do what 'dfs-core health' says, then try again")
DRAIN = Advice("first run 'dfs-core drain {node}'")
UNDO_DRAIN = Advice("or cancel the drain: 'dfs-core drain {node} --undo'")
FORCE_REMOVE = Advice("if you cannot bring {it} back, these files are already lost; --force removes the node anyway")
REPLACE_OR_GIVE_UP = Advice(
    "store the originals again, or give the files up with 'dfs-core lost --give-up-all'."
    " 'dfs-core lost' lists all of them, and other ways to repair them"
)
REMOVE_AFTERWARDS = Advice("then run 'dfs-core remove {node}' (with --force, it ignores these files)")
RETRY_SOON = Advice("try again in a moment")
SEE_HEALTH_ITEMS = Advice("'dfs-core health --items' lists the files")
SEE_STATUS = Advice("go to that node: 'dfs-core status' there says why")
FIND_DISK = Advice("reconnect any disk that you removed, or store the originals again; 'dfs-core lost' lists the files")
IMPORT_CHUNKS = Advice(
    "if you have the data directory of a former or rejected node, or the original of one that was copied, run"
    " 'dfs-core recovery import DIR'"
)
SAVE_CHUNKS = Advice(
    "before you remove the failed disk, save them with 'dfs-core recovery import DISK'; if no other disk works, first"
    " add one with 'dfs-core disk add PATH'"
)
RESTORE_LOST = Advice(
    "reconnect any disk that you removed, or store an intact original again ('dfs-core put'); 'dfs-core lost KEY"
    " --version N --from FILE' repairs an older version from a local copy; if you have no copy, 'dfs-core lost"
    " --give-up-all' deletes what cannot be read"
)
LIFT = Advice("if no files are missing, 'dfs-core recovery lift' resumes deleting")
RECOVER_FILES = Advice(
    "on {node}, 'dfs-core recovery files SHEET --from {folder} --from NODE', with the address of a running node as"
    " NODE, shows how to get them back; store them again, or give them up with 'dfs-core recovery lift'"
)
GIVE_UP_FILES = Advice(
    "start the machines that are off, or store your own copies; 'dfs-core recovery lift' gives them up"
)
AWAIT_REJOIN = Advice("the node rejoins by itself when it reaches a full node of that generation")
RESUME = Advice("'dfs-core workers resume {name}' resumes it")
ALLOW = Advice("'dfs-core peers allow {node}' lifts the ban")
TURN_ON_COMPRESSION = Advice("'dfs-core settings compress on' turns it on")
TEST_ALERTS = Advice("'dfs-core alerts test {receiver}' tries it from each full node")
UNMUTE = Advice("to end that, run 'dfs-core alerts unmute {kind}'")
ADD_ALERTS = Advice("'dfs-core alerts add' sends alerts through ntfy, a webhook or mail")
ADD_HEARTBEAT = Advice("'dfs-core alerts add heartbeat URL' lets a service such as healthchecks.io tell you")
FINISH_LOCKING = Advice(
    "run 'dfs-core lock' with the sheet that the locking began with; if that sheet is lost, run 'dfs-core autolock off'"
    " before a machine restarts"
)
PROVE_NEW_SHEET = Advice("run 'dfs-core lock', and type or scan the code from your copy of the new sheet")
PROVE_SHEET = Advice(
    "run 'dfs-core lock', and type or scan the code from your sheet; if it is lost, print it with 'dfs-core recovery"
    " show'"
)
KEEP_SHEET = Advice("print the sheet ('dfs-core recovery show'), then run 'dfs-core recovery confirm'")

# the steps after a theft or a recovery
REVIEW_THEFT = Advice(
    "read 'dfs-core peers', 'dfs-core access list', 'dfs-core settings', 'dfs-core alerts' and 'dfs-core recovery"
    " missing', and then run 'dfs-core dismiss theft_review'"
)
ROTATE = Advice("run 'dfs-core rotate' on a full node")
END_THEFT = Advice("if the machine is back in your hands, 'dfs-core dismiss theft' ends these steps")
REVOKE_KEY = Advice("run 'dfs-core access revoke --by id -- {id}'")
REPLACE_AUTHORITY = Advice("run 'dfs-core shared-address replace-authority'")
REPORT_LOST = Advice(
    "if so, run 'dfs-core remove --stolen {node}', which covers them all; otherwise 'dfs-core dismiss lost_machines'"
)
REPEAT_CHANGES = Advice("repeat what is undone")
RESTART_GATEWAYS = Advice(
    "set 's3' and 'drive' in node.toml of a full node again, with their other settings, and give each device that"
    " machine's address and authority"
)
REPLACE_LOST = Advice("let a machine join in place of each lost one: 'dfs-core invite'")
RECONNECT_OPERATORS = Advice(
    "on each of their machines, run 'dfs-core status --connect VAULT' with a vault's address, then 'dfs-core status';"
    " if that fails, delete its operator directory and let it join again"
)
UPLOAD_NEWER = Advice("most synced folders upload them by themselves; upload the others with 'sync' or 'put -r'")
END_STEP = Advice("then 'dfs-core recovery lift' or 'dfs-core dismiss {kind}' ends this step")
SKIP_STEP = Advice("'dfs-core dismiss {kind}' skips this step")

# access from other machines and programs
GET_CERTIFICATE = Advice("an operator certificate is needed: ask for 'dfs-core invite --role operator'")
JOIN_AS_OPERATOR_AGAIN = Advice(
    "if you cannot repair {folder}, delete it, and join with a new invitation ('dfs-core invite --role operator')"
)

# disks and files of this machine
FREE_SPACE = Advice(
    "'dfs-core free' shows what can be deleted; or add a disk ('dfs-core disk add PATH'), or a node ('dfs-core invite')"
)
ADD_DISK = Advice("first add another disk with 'dfs-core disk add PATH'")
LOWER_DISK_CAPACITY = Advice("lower it with 'dfs-core disk add {path} --capacity SIZE'")
MOUNT_DISK = Advice(
    "{steps}; to do without it, run 'dfs-core disk remove {path}'{where}",
    steps="mount or repair it, and the node uses it again",
    where="",
)
MAKE_SPACE = Advice(
    "delete other data on that disk or enlarge it; or purge files ('dfs-core rm --purge'), then run 'dfs-core free'"
)
MAKE_VAULT_SPACE = Advice("make space on that vault, or add another ('dfs-core invite --role vault')")
FREE_COPIES = Advice("'dfs-core free copies' deletes them now")
KEEP_COPIES = Advice("to keep {copies}, run 'dfs-core copies {path} {copies}'")
FINISH_MOVE = Advice(
    "finish it with 'dfs-core mv -r {folders}', or leave the files where they are: 'dfs-core mv -r --give-up {folders}'"
)
CHECK_BACKUP = Advice("check the machine that makes it; if you have ended this backup, {removal}")
FREE_DISK = Advice("delete other files on {disk}; the node then resumes by itself", disk="this node's disk")
USE_ANOTHER_NODE = Advice("use another full node, or delete files and run 'dfs-core free'")
FIT_CAPACITY = Advice("correct the layout: 'dfs-core layout set {node} --capacity {mib}M'")
SEE_HELD = Advice(
    "add a vault ('dfs-core invite --role vault'), so that the backup continues; this one has space again when its"
    " deletion hold ends ('dfs-core held' shows when)"
)
CHECK_DELETION = Advice(
    "if you ordered that, do nothing: this ends within a day. Otherwise, 'dfs-core held' on the vault shows what it"
    " still keeps; see 'If a machine is stolen or taken over' in emergencies.md"
)
HOLD = Advice('set hold = "30d" in {file}, then restart the node')
REPAIR_STORAGE = Advice("repair its disk or bucket (a running node then returns by itself), or replace the node")
REPLACE_DISK = Advice("if more damaged copies are found, replace the disk")
SCRUB_AGAIN = Advice("check the disk, then run 'dfs-core scrub --now'")
SEE_WORKERS = Advice("'dfs-core workers' shows whether it is paused or throttled")
MOUNT_WRITABLE = Advice("Linux makes a disk read-only after errors: check it with fsck, then mount it writable")
MOVE_NODE = Advice(
    "if the disk cannot be repaired, copy the data directory to another one, and start the node there: see 'Moving a"
    " node to another disk' in troubleshooting.md"
)
CONNECT_DISK = Advice("check whether its disk is connected")
WRITABLE = Advice("free up space there, or give your user write access, then try again")
RUN_AS = Advice("run this command as {user}")
STOP_AS = Advice("as {user}, run 'dfs-core local down --root {root}', then as root 'chown -R {me} {root}'")
FASTER_DISK = Advice("a slow disk delays every upload: use an SSD, and check for other programs that write a lot")
INSTALL_APSW = Advice("install apsw from a wheel: {how}")
USE_NEWER_PYTHON = Advice("install dfs with Python 3.13 or newer, then run 'dfs-core service install' again")
REMOVE_PASSWORD = Advice("use a copy without the password; create it with 'openssl pkey -in {key} -out NEW.pem'")

# clock, network and service of this machine
SET_CLOCK = Advice("sync the clock with a time server: sudo timedatectl set-ntp true")
OPEN_PORT = Advice(
    "no action is needed behind a home router; for a more direct route, open TCP port {port} in the router and"
    " firewall, or set the right 'advertise' in {file}"
)
USE_DYNAMIC_DNS = Advice("also give this node a dynamic DNS name: see 'A port that the router opens' in multi-site.md")
INSTALL_SERVICE = Advice(
    "'{sudo}dfs-core service install{options}' makes the system start the node", sudo="", options=""
)
KEEP_RUNNING = Advice("to keep it running, run 'sudo loginctl enable-linger {account}'")
REPAIR_SERVICE = Advice(
    "put the file back, or run '{install}' again; '--without environment' drops an environment file",
    install="dfs-core service install",
)
SEE_SERVICE = Advice("see 'dfs-core service status'")
MOUNT_AGAIN = Advice("run 'dfs-core unmount {directory}', then mount it again")
START_MOUNT = Advice(
    "'{systemctl} restart {unit}' mounts it now; '{sudo}dfs-core unmount --forget {directory}' ends it",
    systemctl="systemctl --user",
    sudo="",
)
RENEW_SYNC = Advice("'dfs-core folder resume {folder}' restarts it")
FORGET_FOLDERS = Advice("if that machine is gone, run 'dfs-core folder forget {machine}'")
SEE_FOLDERS = Advice("'dfs-core folder list' on {which} machine shows which command to run")
FIX_FOLDER = Advice("if no node responds, start the nodes or check the network; syncing resumes once the cause is gone")
SEE_UNSYNCED_FILES = Advice("'dfs-core folder list' shows why; each file is synced once the cause is gone")
STORE_AGAIN = Advice("fix the cause and run that command again, or drop the job: 'dfs-core queue remove {job}'")


class Explanation(NamedTuple):  # importing dataclasses would slow the start of every command
    """A problem and the advice on it, as fields. `str` joins them into the message. It is false if it is empty.

    `public_problem`, if given, replaces `problem` for the users of a gateway, who may not list the cluster's files and
    cannot read them without a majority.
    """

    problem: str = ""
    advice: str = ""
    separator: str = ARROW
    public_problem: str = ""
    # "unreachable" if it explains a missing leader, and starting nodes would help. For a synced folder, the name of the
    # advised step, which the dashboard words with its own keys.
    kind: str = ""
    summary: str = ""  # `problem` in plain words, for the dashboard

    def __str__(self) -> str:
        return self.separator.join(filter(None, (self.problem, self.advice)))

    def __bool__(self) -> bool:
        return bool(self.problem or self.advice)

    @property
    def public(self) -> Explanation:
        """The explanation for the users of a gateway."""
        return self._replace(problem=self.public_problem or self.problem, public_problem="")

    def map(self, change: Callable[[str], str]) -> Explanation:
        """Return the explanation with `change` applied to each of its texts."""
        public = change(self.public_problem)
        return self._replace(
            problem=change(self.problem),
            advice=change(self.advice),
            public_problem=public,
            summary=change(self.summary),
        )

    def within(self, before: str = "", after: str = "") -> Explanation:
        """Return the explanation with the texts `before` and `after` around its problem."""
        public = self.public_problem and f"{before}{self.public_problem}{after}"
        summary = self.summary and f"{before}{self.summary}{after}"
        return self._replace(problem=f"{before}{self.problem}{after}", public_problem=public, summary=summary)


def explained(problem: str, *steps: str, public_problem: str = "", kind: str = "", summary: str = "") -> Explanation:
    """Return the explanation that reads "problem → step; step"."""
    return Explanation(
        problem, "; ".join(filter(None, steps)), public_problem=public_problem, kind=kind, summary=summary
    )


def as_explanation(message: str | Explanation) -> Explanation:
    """Return `message` as an explanation. A text is a problem without advice."""
    return message if isinstance(message, Explanation) else Explanation(message)


def with_advice(problem: str, *steps: str) -> str:
    """Return the message "problem → step; step", to be displayed. Errors and findings take `explained` instead."""
    return str(explained(problem, *steps))


def with_labels(text: str, label: Callable[[str], str | None]) -> str:
    """Return `text` with member ids replaced by their labels, except in the commands that it suggests.

    The user may run a command much later, when the node has another name, or its name belongs to another node.

    `label` maps a short id to a label, or to None if it is not a member's id (a chunk address, for example). A list
    of members is put into the natural order of their labels.
    """

    def labelled(found: re.Match[str]) -> str:
        if not found["ids"]:
            return found[0]
        ids = found["ids"].split(", ")
        labels = [label(each[:12]) or each for each in ids]
        return ", ".join(labels if labels == ids else sorted_naturally(labels))

    return _COMMAND_OR_IDS.sub(labelled, text)


def invitation_role(role: str, capacity: int) -> str:
    """Return the role of the invitation for a machine that takes the place of a member with this role and capacity."""
    return "witness" if role == "vault" and not capacity else role


def invite_command(role: str, capacity: int, add_command: str = INVITE) -> str:
    """Return the command that adds a node like one with this role and capacity. `add_command` adds a full node."""
    return add_command if role == "full" else f"{INVITE} --role {invitation_role(role, capacity)}"


def no_majority_summary(missing: str) -> str:
    """Return in plain words that there is no majority without the nodes `missing`."""
    return f"too few nodes can be reached ({missing} missing), so nothing can be stored or changed{STILL_READABLE}"


def it(count: int) -> str:
    """Return the pronoun for `count` nodes: "it" or "them"."""
    return "it" if count == 1 else "them"
