"""What a file's extension and first bytes tell: the colour of its name, whether it is text, and its type."""

from __future__ import annotations

import re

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
# Formats that are a ZIP archive or another general container, so that only the extension tells them apart.
_DOCUMENTS = {
    "doc": "Word document",
    "docx": "Word document",
    "xls": "Excel spreadsheet",
    "xlsx": "Excel spreadsheet",
    "ppt": "PowerPoint presentation",
    "pptx": "PowerPoint presentation",
    "odt": "OpenDocument text",
    "ods": "OpenDocument spreadsheet",
    "odp": "OpenDocument presentation",
    "epub": "EPUB book",
}
_CONTAINERS = (b"PK\3\4", b"\xd0\xcf\x11\xe0")
# Patterns for the first bytes of binary formats. The first match counts.
_SIGNATURES = {
    rb"SQLite format 3\0": "SQLite database",
    rb"\x7fELF": "Linux program or library",
    rb"MZ": "Windows program or library",
    rb"[\xce\xcf]\xfa\xed\xfe": "macOS program or library",
    rb"PK\x03\x04": "ZIP archive",
    rb"7z\xbc\xaf": "7-Zip archive",
    rb"Rar!\x1a": "RAR archive",
    rb"\x1f\x8b": "gzip archive",
    rb"\xfd7zXZ": "xz archive",
    rb"BZh": "bzip2 archive",
    rb"\x28\xb5\x2f\xfd": "Zstandard archive",
    rb"....ftyp(hei[cx]|mif1)": "HEIC image",
    rb"....ftypM4[AB]": "MPEG-4 audio",
    rb"....ftypqt": "QuickTime video",
    rb"....ftyp(iso|mp4|avc|M4V)": "MPEG-4 video",
    rb"\x1a\x45\xdf\xa3": "Matroska or WebM video",
    rb"RIFF....AVI ": "AVI video",
    rb"RIFF....WAVE": "WAV audio",
    rb"ID3": "MP3 audio",
    rb"fLaC": "FLAC audio",
    rb"OggS": "Ogg audio or video",
}


def tone_of(row: str) -> Tone:
    """Return the tone for the name of a file, or of a folder if `row` ends in a slash."""
    if row.endswith("/"):
        return "folder"
    _, dot, extension = row.rpartition(".")
    return _KINDS.get(extension.lower(), "") if dot else ""


def is_binary(name: str) -> bool:
    """Return whether the file `name` is known not to be text."""
    return tone_of(name) not in ("", "code") and not name.lower().endswith(_TEXT_FORMATS)


def document_type(name: str, start: bytes) -> str:
    """Return the type of a document that would pass for a text or an archive, or "". `start` is its first bytes."""
    extension = name.rpartition(".")[2].lower()
    # PDF readers accept other bytes before the header.
    if start.startswith(b"%PDF-") or (extension == "pdf" and b"%PDF-" in start[:1024]):
        return "PDF document"
    return _DOCUMENTS.get(extension, "") if start.startswith(_CONTAINERS) else ""


def binary_type(name: str, start: bytes) -> str:
    """Return the type of a file that is not text, by its first bytes or else its extension, or "" if it is unknown."""
    for pattern, description in _SIGNATURES.items():
        if re.match(pattern, start, re.DOTALL):
            return description
    return f"{name.rpartition('.')[2].upper()} {tone_of(name)}" if is_binary(name) else ""
