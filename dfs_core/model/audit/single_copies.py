"""Name the files that have one copy. More nodes make them less safe, because their chunks are spread over all."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.second_copy import keeps_only_copy_on_one_node
from dfs_core.problems.advice import MORE_COPIES
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import SINGLE_COPIES, SINGLE_COPY_FOLDERS

_NAMES_MAX = 5
_USUAL_COPIES = 3


def single_copy_suggestions(layout: Layout, folder_copies: Mapping[str, int]) -> Iterator[Problem]:
    """Yield the reasons for `health`. `folder_copies` has the folders with their own number of copies."""
    roles = _storing_roles(layout)
    if layout.copies == 1 and len(roles) > 1:
        yield _about_setting("is", roles, folder_copies)
    if names := _single_copy_folders(folder_copies):
        risk = "are set to 1 copy, so a disk failure loses files"
        yield SINGLE_COPY_FOLDERS(f"some folders {risk}", details=f"these folders {risk}: {names}")


def warnings_before_join(layout: Layout, folder_copies: Mapping[str, int], role: str) -> Iterator[str]:
    """Yield what the owner must know before one more node with this role stores chunks."""
    if layout.copies == 1 and layout.possible_holders and not keeps_only_copy_on_one_node(layout):
        yield _about_setting("will be", [*_storing_roles(layout), role], folder_copies).text
    if names := _single_copy_folders(folder_copies):
        yield f"these folders are set to 1 copy, and will also depend on the disk of the new node: {names}"


def _storing_roles(layout: Layout) -> list[str]:
    return [member.role for member in layout.without_intermittent.storing()]


def _about_setting(verb: str, roles: Sequence[str], folder_copies: Mapping[str, int]) -> Problem:
    unless = " (unless its folder has more)" if max(folder_copies.values(), default=1) > 1 else ""
    if "vault" in roles:  # placement gives the vaults the first copy
        place = "on a vault and not on a full node, so losing a vault"
    else:
        place = f"spread over {len(roles)} nodes, so losing any of them"
    problem = f"each file has 1 copy{unless}, which {verb} {place} loses files"
    copies = min(len(roles), _USUAL_COPIES)
    return SINGLE_COPIES(problem, MORE_COPIES(copies=copies), arguments=[copies])


def _single_copy_folders(folder_copies: Mapping[str, int]) -> str:
    folders = [path for path, copies in folder_copies.items() if copies == 1]
    return ", ".join(folders[:_NAMES_MAX]) + (" and others" if len(folders) > _NAMES_MAX else "")
