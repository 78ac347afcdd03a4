"""The core of dfs: nodes, clients and the command line. The dashboard is in `dfs_tui`.

Programs use `dfs_core.client` (to control a node), `dfs_core.local` (for clusters on this machine) or `dfs_core.server`
(for a node in the same process). This file imports none of them, so that `dfs-core --version` is fast.
"""

import sys

__version__ = "0.12.0"

# Old path -> new path of each moved module that an earlier release documented, or that defined a public name.
_MOVED = {
    "dfs_core.client.connecting": "dfs_core.client.connection",
    "dfs_core.client.excluding": "dfs_core.client.excludes",
    "dfs_core.client.moments": "dfs_core.client.timespec",
    "dfs_core.client.place": "dfs_core.client.download_destination",
    "dfs_core.client.retrieving": "dfs_core.client.download",
    "dfs_core.client.storing": "dfs_core.client.upload",
    "dfs_core.client.sync": "dfs_core.client.blocking_client",
    "dfs_core.client.writing": "dfs_core.client.local_writer",
    "dfs_core.client.names": "dfs_core.client.filename_key_mapping",
    "dfs_core.client.folders.replace": "dfs_core.client.folders.execute.conflict_copies",
    "dfs_core.client.folders.sync_pass_state": "dfs_core.client.folders.sync_reports",
    "dfs_core.client.folders.folder_transfer": "dfs_core.client.operations.folder_transfer",
    "dfs_core.client.folders.restore": "dfs_core.client.operations.restore",
    "dfs_core.encoding.upkeep_messages": "dfs_core.encoding.admin_messages",
    "dfs_core.encoding.message": "dfs_core.encoding.message_base",
    "dfs_core.model.version": "dfs_core.model.file_version",
    "dfs_core.places": "dfs_core.paths",
    "dfs_core.server.founding": "dfs_core.server.cluster_init",
    "dfs_core.server.joining": "dfs_core.server.cluster_join",
}


class _MovedModules:
    """Import hook that makes each old path in `_MOVED` an alias of the new module."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> object:
        from importlib.machinery import ModuleSpec

        return ModuleSpec(name, self) if name in _MOVED else None  # type: ignore[arg-type]

    def create_module(self, spec: object) -> None:
        return None

    def exec_module(self, module: object) -> None:
        from importlib import import_module

        name = vars(module)["__name__"]
        sys.modules[name] = import_module(_MOVED[name])


sys.meta_path.append(_MovedModules())  # type: ignore[arg-type]
