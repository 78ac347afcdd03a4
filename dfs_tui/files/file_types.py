"""What a file's extension tells: the colour of its name in lists, and whether a text editor can open it."""

from __future__ import annotations

from dfs_tui.widgets.cells import FileKind, Tone

# `mimetypes` is not used because it reads the machine's own tables, so colours would differ between machines.
_EXTENSIONS: dict[FileKind, str] = {
    "image": "arw avif bmp cr2 cr3 dng gif heic heif ico jpeg jpg jxl nef orf png psd raf raw rw2 svg tif tiff webp",
    "video": "3gp avi flv m2ts m4v mkv mov mp4 mpeg mpg mts webm wmv",
    "audio": "aac aiff flac m4a m4b mid mp3 oga ogg opus wav wma",
    "archive": "7z bz2 deb dmg gz img iso jar lz4 qcow2 rar rpm tar tgz whl xz zip zst",
    "document": "csv doc docx epub md odp ods odt pdf ppt pptx rst rtf tex xls xlsx",
    "code": "c cc cpp cs css go h html ini java js json kt lua php py rb rs sh sql swift toml ts xml yaml yml",
}
_KINDS = {extension: kind for kind, extensions in _EXTENSIONS.items() for extension in extensions.split()}
_TEXT_FORMATS = (".csv", ".md", ".rst", ".rtf", ".svg", ".tex")


def tone_of(row: str) -> Tone:
    """Return the tone for the name of a file, or of a folder if `row` ends in a slash."""
    if row.endswith("/"):
        return "folder"
    _, dot, extension = row.rpartition(".")
    return _KINDS.get(extension.lower(), "") if dot else ""


def is_binary(name: str) -> bool:
    """Return whether the file `name` is known not to be text."""
    return tone_of(name) not in ("", "code") and not name.lower().endswith(_TEXT_FORMATS)
