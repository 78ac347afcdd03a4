"""Choose the permissions that the file of an upload or download gets on each side (see `attribute_merge`)."""

from __future__ import annotations

import stat

from dfs_core.model.history.file_version import stored_mode
from dfs_core.sync.attribute_merge import merge_modes, mode_to_record, with_usual_mode
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import Step, StepModes


def with_upload_mode(seen: Observation, step: Step) -> Step:
    """Return an upload with the mode to store, and the local file's new mode if the cluster has changed that."""
    pair = step.pair
    if pair.found is None or (step.base is None and pair.entry is None and not seen.without_modes):
        return step
    found = with_usual_mode(pair.found, seen.without_modes)
    pair, local = pair._replace(found=found), found.facts.st_mode
    modes = merge_modes(pair, step.base, seen.options.policy.direction)
    stored = modes.stored if seen.without_modes or modes.stored != stored_mode(local) else None
    return step._replace(pair=pair, modes=StepModes(modes.disk if modes.disk != local else 0, stored))


def with_download_mode(seen: Observation, step: Step, old: Step | None = None) -> Step:
    """Return a download with the mode of its file. `old` is the step of that file, if it has another name now."""
    pair, base = (step.pair, step.base) if old is None else (step.pair._replace(found=old.pair.found), old.base)
    assert pair.entry is not None
    direction = seen.options.policy.direction
    mode = merge_modes(pair, base, direction).disk
    if stat.S_ISLNK(mode) or stat.S_ISLNK(pair.entry.mode):
        return step
    return step._replace(modes=StepModes(stored_mode(mode), recorded=mode_to_record(pair, base, direction)))
