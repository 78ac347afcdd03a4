"""Collect the licences of everything in the runtime, and write the list of its components."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import Any, NamedTuple

from tools.packages.project import ROOT, SITE_PACKAGES, BuildError, write

DIRECTORY = "share/doc/dfs/licenses"
HEIC_CODECS = ("libde265", "x265")  # conda packages with the texts that the wheel of pillow-heif lacks

_LICENCE_FILE = re.compile(r"licen[cs]e|copying|notice|authors|sboms", re.IGNORECASE)
_APACHE_2 = re.compile(r".*apache.*2(\.0)?", re.IGNORECASE)
_GCC_RUNTIME = "GPL-3.0-only WITH GCC-exception-3.1"
_PUBLIC_DOMAIN = "blessing"  # the SPDX name of SQLite's terms, which need no text


class Component(NamedTuple):
    """Third-party software in the runtime. `texts` maps the relative name of each licence file to its location."""

    name: str
    version: str
    licence: str
    texts: dict[Path, Path]


def collect(tree: Path, prefix: Path, copied: set[str]) -> None:
    """Copy the licences of the wheels in `tree`, and of the conda packages in `prefix` that own a file of `copied`.

    Raises BuildError if a component comes without the text of its licence.
    """
    wheels = list(_wheels(tree))
    wheels.append(_multiple_ciphers(wheels, prefix))
    wheels += _heic_libraries(wheels, prefix)
    components = sorted([*_conda_packages(prefix, copied), *wheels], key=lambda each: each.name.lower())
    if bare := [each.name for each in components if not each.texts and each.licence != _PUBLIC_DOMAIN]:
        raise BuildError(f"these components come without the text of their licence: {', '.join(bare)}")
    for component in components:
        for name, source in component.texts.items():
            target = tree / DIRECTORY / component.name / name
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, target)
    write(tree / DIRECTORY / "INDEX", "".join(f"{each.name} {each.version}: {each.licence}\n" for each in components))


def _conda_records(prefix: Path) -> list[dict[str, Any]]:
    return [json.loads(path.read_text(encoding="utf-8")) for path in (prefix / "conda-meta").glob("*.json")]


def _licence_directories(prefix: Path) -> dict[str, Path]:
    return {each["name"]: Path(each["extracted_package_dir"], "info/licenses") for each in _conda_records(prefix)}


def _conda_packages(prefix: Path, copied: set[str]) -> Iterator[Component]:
    directories = _licence_directories(prefix)
    for record in _conda_records(prefix):
        if copied.intersection(record["files"]):
            directory = directories[record["name"]]
            texts = {text.relative_to(directory): text for text in directory.rglob("*") if text.is_file()}
            if record["license"] == _GCC_RUNTIME:  # it comes with the text of the exception, but not that of the GPL
                exceptions = (Path(name) for name in record["files"] if name.startswith("share/licenses/"))
                texts |= {Path(name.name): prefix / name for name in exceptions}
                texts[Path("COPYING")] = directories["readline"] / "COPYING"
            yield Component(record["name"], record["version"], record["license"], texts)


def _wheels(tree: Path) -> Iterator[Component]:
    for directory in (tree / SITE_PACKAGES).glob("*.dist-info"):
        wheel = metadata.Distribution.at(directory)
        texts = {}
        for file in wheel.files or ():
            location = Path(str(file.locate()))
            if _LICENCE_FILE.search(str(file)) and file.suffix not in (".py", ".pyc") and location.is_file():
                name = str(file).removeprefix(f"{directory.name}/").removeprefix("licenses/")
                texts[Path(name)] = location
        licence = _licence_name(wheel)
        if not texts and _APACHE_2.fullmatch(licence):  # the same text as that of dfs, which names no owner
            texts[Path("LICENSE")] = ROOT / "LICENSE"
        yield Component(wheel.name, wheel.version, licence, texts)


def _multiple_ciphers(wheels: list[Component], scratch: Path) -> Component:
    """Return the library that is compiled into apsw-sqlite3mc, whose wheel has only the licence of APSW."""
    by_name = {each.name.lower().replace("_", "-"): each for each in wheels}
    of_textual = by_name["textual"].texts[Path("LICENSE")].read_text(encoding="utf-8")  # the MIT licence, too
    terms = of_textual[of_textual.index("Permission is hereby granted") :]
    text = scratch / "sqlite3mc-LICENSE"
    write(text, f"MIT License\n\nCopyright (c) Ulrich Telle\n\n{terms}")
    version = f"in apsw-sqlite3mc {by_name['apsw-sqlite3mc'].version}"
    return Component("sqlite3-multiple-ciphers", version, "MIT", {Path("LICENSE"): text})


def _heic_libraries(wheels: list[Component], prefix: Path) -> list[Component]:
    """Return the libraries in the wheel of pillow-heif, if that is among `wheels`. It only links to their licences."""
    wheel = next((each for each in wheels if each.name.lower().replace("_", "-") == "pillow-heif"), None)
    if wheel is None:
        return []
    directories = _licence_directories(prefix)
    lesser_gpl = {Path("COPYING"): directories["libde265"] / "COPYING"}
    version = f"in pillow-heif {wheel.version}"
    return [
        Component("libheif", version, "LGPL-3.0-or-later", lesser_gpl),
        Component("libde265", version, "LGPL-3.0-or-later", lesser_gpl),
        Component("x265", version, "GPL-2.0-or-later", {Path("COPYING"): directories["x265"] / "COPYING"}),
    ]


def _licence_name(wheel: metadata.Distribution) -> str:
    fields = wheel.metadata
    classifiers = [
        line.rpartition(" :: ")[2] for line in fields.get_all("Classifier", []) if line.startswith("License")
    ]
    names = [*fields.get_all("License-Expression", []), *fields.get_all("License", []), *classifiers]
    return next((name for name in names if name and "\n" not in name), "see its directory")
