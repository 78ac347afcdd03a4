"""The code that transfers directory trees reaches the disk only through `confined_disk`."""

import ast
from pathlib import Path

CLIENT = Path(__file__).parents[2] / "dfs_core/client"
MODULES = """exclusions/excludes local_files/atomic_file_swap local_files/local_writer local_files/symlink_following
transfers/delta_download transfers/delta_upload transfers/download transfers/upload tree
sync_service/conflicts units/git/download units/git/rescue units/git/state units/git/upload"""

_OS = """access chmod chown getxattr lchown link listdir listxattr lstat makedirs mkdir open readlink remove
removedirs removexattr rename renames replace rmdir scandir setxattr stat symlink truncate unlink utime walk
path.exists path.getmtime path.getsize path.isdir path.isfile path.islink path.lexists path.samefile"""
FUNCTIONS = {f"os.{name}" for name in _OS.split()} | {"open", "shutil", "tempfile"}
_PATH = """chmod exists glob hardlink_to is_dir is_file is_symlink iterdir lstat mkdir open read_bytes read_text
readlink rename rglob rmdir stat symlink_to touch unlink write_bytes write_text"""
METHODS = set(_PATH.split())
NOT_PATHS = ("disk", "client", "link", "PartialFile")  # the last names of objects with methods of the same names

# These keep the client's own state, which is not in the tree.
STATE_MODULES = ("state_db.py", "transfer_base.py")
ALLOWED = {
    ("folders/inotify.py", "folder.stat"),  # the root, which the user has named
    ("local_files/local_writer.py", "Path('/proc/self/status').open"),
    ("transfers/download.py", "path.open"),  # a device that the user has named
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
    paths = [path for path in (CLIENT / "folders").rglob("*.py") if path.name not in STATE_MODULES]
    paths += [CLIENT / f"{name}.py" for name in MODULES.split()]
    assert {(str(path.relative_to(CLIENT)), name) for path in paths for name in _direct_calls(path)} == ALLOWED
