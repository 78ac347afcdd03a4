"""The code that transfers directory trees reaches the disk only through `confined_disk`."""

import ast
from pathlib import Path

CORE = Path(__file__).parents[2] / "dfs_core"
PACKAGES = ("sync", "client/local_files", "client/transfers", "client/units/git")
SERVICE = CORE / "sync/service"  # only one of its modules works on the user's files
MODULES = ("client/exclusions/excludes.py", "client/tree.py", "sync/service/conflicts.py")

_OS = """access chmod chown getxattr lchown link listdir listxattr lstat makedirs mkdir open readlink remove
removedirs removexattr rename renames replace rmdir scandir setxattr stat symlink truncate unlink utime walk
path.exists path.getmtime path.getsize path.isdir path.isfile path.islink path.lexists path.samefile"""
FUNCTIONS = {f"os.{name}" for name in _OS.split()} | {"open", "shutil", "tempfile"}
_PATH = """chmod exists glob hardlink_to is_dir is_file is_symlink iterdir lstat mkdir open read_bytes read_text
readlink rename rglob rmdir stat symlink_to touch unlink write_bytes write_text"""
METHODS = set(_PATH.split())
NOT_PATHS = ("disk", "client", "link", "PartialFile")  # the last names of objects with methods of the same names

# Besides `confined_disk` itself, these use only descriptors, /proc or the client's own state.
EXEMPT = (
    "confined_disk.py",
    "local_attributes.py",
    "open_files.py",
    "state_file.py",
    "sync_base.py",
    "upload_journal.py",
)
ALLOWED = {
    ("sync/inotify.py", "folder.stat"),  # the root, which the user has named
    ("client/local_files/file_metadata.py", "Path('/proc/self/status').open"),
    ("client/transfers/download.py", "path.open"),  # a device that the user has named
}


def _takes_descriptor(call: ast.Call) -> bool:
    return bool(call.args) and ast.unparse(call.args[0]).endswith("descriptor")


def _direct_calls(path: Path) -> set[str]:
    nodes = list(ast.walk(ast.parse(path.read_text())))
    calls = [node for node in nodes if isinstance(node, ast.Call)]
    harmless = {call.func for call in calls if _takes_descriptor(call)}
    # A method is used if it is called or passed to a call, as in `asyncio.to_thread(path.unlink)`.
    used = {call.func for call in calls}
    used |= {call.args[0] for call in calls if ast.unparse(call.func).endswith("to_thread")}
    renames = {call.func for call in calls if len(call.args) == 1 and not call.keywords}  # `str.replace` takes two
    found = set()
    for node in nodes:
        if isinstance(node, ast.Name | ast.Attribute) and node not in harmless:
            name = ast.unparse(node)
            owner, _, method = name.rpartition(".")
            is_method = node in used and (method in METHODS or (method == "replace" and node in renames))
            if name in FUNCTIONS or (is_method and owner and not owner.endswith(NOT_PATHS)):
                found.add(name)
    return found


def test_no_module_of_folder_transfers_calls_the_disk_directly():
    paths = [path for name in PACKAGES for path in (CORE / name).rglob("*.py") if path.name not in EXEMPT]
    paths = [path for path in paths if path.parent != SERVICE]
    paths += [CORE / name for name in MODULES]
    assert {(str(path.relative_to(CORE)), name) for path in paths for name in _direct_calls(path)} == ALLOWED
