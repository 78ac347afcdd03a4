"""The names of the swap and auto-save files that vim, Kate and emacs write beside a document by default."""

from __future__ import annotations

import re

VIM_HEADER_BYTES = 1008  # a swap file's fixed fields, and the path of its document
_VIM_PATH_AT = 108
_VIM_MAGIC = re.compile(rb"b.VIM ")  # the second byte names the encryption
_VIM_NAME_BYTES_MAX = 250

# vim counts down from .swp to .swa, and then from .svz to .saa. It probes the directory with .swx and .swpx.
_VIM = re.compile(r"\.(.+)\.(?:sw[a-px]|swpx)", re.DOTALL)
_VIM_RARE = re.compile(r"\.(.+)\.s[a-v][a-z]", re.DOTALL)
_KATE = re.compile(r"\.(.+)\.kate-swp", re.DOTALL)
_EMACS = re.compile(r"#(.+)#", re.DOTALL)
FIRST_CHARACTERS = ".#"  # of all these names


def documents_of(key: str, *, is_of_vim: bool = False) -> list[str]:
    """Return the keys of the documents whose swap file would have this key.

    vim adds no second dot to a hidden document, so `.notes.swp` may belong to `notes` or to `.notes`. Its rare endings
    include ordinary ones such as .svg and .sql, and count only if the caller knows that the file `is_of_vim`.
    """
    folder, slash, name = key.rpartition("/")
    if found := _VIM.fullmatch(name) or (_VIM_RARE.fullmatch(name) if is_of_vim else None):
        names = [f".{found[1]}"] if found[1].startswith(".") else [found[1], f".{found[1]}"]
    elif found := _KATE.fullmatch(name) or _EMACS.fullmatch(name):
        names = [found[1]]
    else:
        names = []
    return [folder + slash + each for each in names if each not in (".", "..")]


def shortened_by_vim(key: str) -> str:
    """Return `key` with as much of its last component as vim puts into the name of a swap file."""
    folder, slash, name = key.rpartition("/")
    return folder + slash + name.encode()[:_VIM_NAME_BYTES_MAX].decode(errors="ignore")


def name_in_vim_header(header: bytes) -> str | None:
    """Return the document's name from the start of a swap file of vim, or None if it is another kind of file."""
    if not _VIM_MAGIC.match(header):
        return None
    path, _, _ = header[_VIM_PATH_AT:VIM_HEADER_BYTES].partition(b"\0")
    return path.rpartition(b"/")[2].decode(errors="replace")
