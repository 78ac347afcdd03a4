"""The errors of the drive: an HTTP status, and one sentence that a person can act on."""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.client import DfsError, QuotaExceeded, Refused, VersionChanged
from dfs_core.gateway.s3.errors import FULL_HEADER, S3Error
from dfs_core.gateway.s3.request import s3_error

QUOTA_HEADER = "x-dfs-quota"
_TEXTS = {
    401: "Sign in with the name and the secret of an access key.",
    403: "This access key may not do that here.",
    404: "There is no such file or folder.",
    412: "The file has changed in the meantime, or its name is taken. Nothing was changed.",
    423: "Another program has locked this file. Close it there, or wait ten minutes.",
    507: (
        "The cluster has no room for this, so nothing was changed. Ask its owner to add space, or to run"
        " `dfs-core free`: deleted files keep their space until then, or until they expire."
    ),
}
_NODE_FULL = (
    "One machine has no room for this, so nothing was changed. Try again in a minute, or ask its owner to run"
    " `dfs-core health`, which names the machine."
)
_INTERRUPTED = "The upload was interrupted, so nothing was changed. Send the file again."
_NOT_CURRENT = ("changed", "exists", "moved", "source")  # reasons for which a conditional move or copy is refused


class DriveError(Exception):
    """An error that is returned to the client as plain text. Common statuses have a default `text`."""

    def __init__(self, status: int, text: str = "", headers: Mapping[str, str] | None = None) -> None:
        self.status, self.text, self.headers = status, text or _TEXTS[status], headers or {}
        super().__init__(self.text)


def is_failed_condition(error: Exception) -> bool:
    return isinstance(error, DriveError | S3Error | DfsError) and drive_error(error).status == 412


def drive_error(error: DriveError | S3Error | DfsError) -> DriveError:
    """Convert an error of the S3 layer or of the cluster."""
    if isinstance(error, DriveError):
        return error
    if isinstance(error, VersionChanged) or (isinstance(error, Refused) and error.reason in _NOT_CURRENT):
        return DriveError(412)
    known = error if isinstance(error, S3Error) else s3_error(error)
    if isinstance(error, Refused) and known.status == 500:
        return DriveError(409, known.text)
    if known.code == "QuotaExceeded":  # the header tells the page what would make room
        is_for_history = isinstance(error, QuotaExceeded) and error.is_for_history
        return DriveError(507, known.text, {QUOTA_HEADER: "history" if is_for_history else "exceeded"})
    if known.code == "KeyTooLongError":  # a person would take "key" for the access key
        return DriveError(400, "This name is too long, together with the names of its folders. Choose a shorter one.")
    if FULL_HEADER in known.headers:
        return DriveError(507, _NODE_FULL, known.headers)
    if known.code in ("IncompleteBody", "RequestTimeout"):
        return DriveError(400, _INTERRUPTED, {"retry-after": "1"})
    if known.code in ("NoSuchUpload", "InvalidPart"):
        return DriveError(410, "The parts of this upload are no longer here. Send the file again.")
    return DriveError(known.status, _TEXTS.get(known.status, known.text), known.headers)
