"""The documentation matches the code: generated pages, safeguards, file paths and links."""

import ast
import importlib
import re
from pathlib import Path

import pytest

from dfs_core import __version__
from dfs_core.catalog.schema import NEWEST_VERSION
from dfs_core.encoding.marker_format import FORMAT
from dfs_core.transport.hello import PROTOCOL_MAX
from tests import ablations
from tools.manual import cli, json_page, permissions, problems, settings

from .source_tree import ROOT, sources_with, tracked_files

DOCUMENTS = [
    "CONTRIBUTING.md",
    "DEVELOPERS.md",
    "bench/README.md",
    *sorted(path.relative_to(ROOT).as_posix() for path in (ROOT / "docs").rglob("*.md")),
]


def text_of(name: str) -> str:
    return (ROOT / name).read_text(encoding="utf-8")


@pytest.mark.parametrize(
    "generator", [settings, permissions, problems, cli, json_page], ids=lambda generator: generator.PLACE.name
)
def test_generated_pages_are_up_to_date(generator):
    assert generator.PLACE.read_text(encoding="utf-8") == generator.document(), "run `make refresh`"


def test_the_manual_has_the_commands_that_make_systemd_runs():
    manual = importlib.import_module("tests.system.systemd.manual")
    assert manual.INVITATION in manual.OTHER_MACHINE


def test_every_safeguard_names_the_test_that_removes_it():
    tests = re.findall(r"^(\S+)::(\w+)$", ablations.table(), re.MULTILINE)
    assert len(tests) > 40
    assert [(file, name) for file, name in tests if f"def {name}(" not in text_of(file)] == []


def test_files_named_in_documents_exist():
    """Paths such as `chunks/chunk_manager.py` may be relative to the root, to a package or to docs/."""
    wrong = []
    for name in DOCUMENTS:
        for path in re.findall(r"`((?:[a-z_]+/)+[a-z_]+\.(?:py|md|json|toml))`", text_of(name)):
            places = (ROOT / path, ROOT / "dfs_core" / path, ROOT / "dfs_tui" / path, ROOT / "docs" / path)
            if not any(place.exists() for place in places):
                wrong.append(f"{name}: {path}")
    assert not wrong, "\n".join(wrong)


def test_the_diagrams_of_the_design_name_existing_modules_and_messages():
    diagrams = re.findall(r"^```mermaid\n(.*?)^```", text_of("docs/internals/design.md"), re.MULTILINE | re.DOTALL)
    assert len(diagrams) >= 2, "the write path and the read path"
    sources = [file for file in tracked_files() if file.startswith("dfs_core/") and file.endswith(".py")]
    classes = {name for file in sources for name in re.findall(r"^class (\w+)", text_of(file), re.MULTILINE)}
    for diagram in diagrams:
        modules = {f"dfs_core/{path}" for path in re.findall(r"[\w/]+\.py", diagram)}
        assert modules
        assert modules - {*sources} == set()
        assert {*re.findall(r"\b(?:[A-Z][a-z]+){2,}\b", diagram)} - classes == set()


def functions_in(module: str) -> set[str]:
    """Return the names of a module's functions, and those of its methods as `Class.method`."""
    top = ast.parse(text_of(module)).body
    scopes = [("", top), *((f"{node.name}.", node.body) for node in top if isinstance(node, ast.ClassDef))]
    kinds = (ast.FunctionDef, ast.AsyncFunctionDef)
    return {prefix + node.name for prefix, body in scopes for node in body if isinstance(node, kinds)}


@pytest.mark.parametrize("transfer", ["an upload", "a download"])
def test_the_design_names_existing_functions_of(transfer):
    section = text_of("docs/internals/design.md").partition(f"\n### The functions of {transfer}\n")[2]
    rows = re.findall(r"\| `([\w/]+\.py)` \| (.*?) \|", section.partition("\n## ")[0])
    assert len(rows) > 10
    for module, cell in rows:
        defined = functions_in(module if module.startswith("dfs_tui/") else f"dfs_core/{module}")
        assert set(cell.replace("`", "").split(", ")) - defined == set(), module


def test_the_table_of_features_names_existing_modules_and_packages():
    table = text_of("docs/internals/design.md").partition("\n## Where each feature is\n")[2].partition("\n## ")[0]
    paths = re.findall(r"`([\w/]+(?:/|\.py))`", table)
    assert len(paths) > 50
    files = {file.removeprefix("dfs_core/") for file in tracked_files()}
    assert [path for path in paths if path not in files and f"{path}__init__.py" not in files] == []


def test_each_invariant_of_the_design_names_its_owner_and_an_existing_test():
    table = text_of("docs/internals/design.md").partition("\n## Invariants\n")[2]
    rows = re.findall(r"^\| [A-Z].*", table, re.MULTILINE)
    assert rows
    for row in rows:
        ((file, name),) = re.findall(r"\| `[\w/]+\.py` \| `(tests/[\w/]+\.py)::(\w+)` \|$", row)
        assert f"def {name}(" in text_of(file), row


def listed_in(index: str) -> set[str]:
    pages = re.findall(r"^\| \[.*?\]\((.*?\.md)\)", text_of(index), re.MULTILINE)
    return {(Path(index).parent / page).as_posix() for page in pages}


def test_each_page_is_in_the_index_for_owners_or_in_that_of_the_internals():
    pages = {name for name in DOCUMENTS if re.fullmatch(r"docs/((reference|internals)/)?[a-z][^/]+", name)}
    internals = {name for name in pages if "/internals/" in name}
    assert listed_in("docs/README.md") == pages - internals - {"docs/reference/older-upgrades.md"}
    assert listed_in("docs/internals/README.md") == internals | {"docs/internals/decisions/README.md"}


def test_the_guides_speak_of_no_older_release():
    guides = {name for name in DOCUMENTS if name.count("/") == 1 and name.startswith("docs/")}
    guides -= {"docs/upgrading.md", "docs/performance.md", "docs/comparison.md"}  # the last two name other programs
    assert [name for name in guides if re.search(r"(?<![\d.])0\.\d+\.0(?!\.?\d)", text_of(name))] == []


def test_pages_and_headings_that_the_source_names_exist():
    pages = {name: Path(name).name for name in DOCUMENTS}
    found = [
        (source.path, heading, page)
        for source in sources_with(r"\.md\b")
        if source.path.startswith("dfs_core/")
        and not source.path.endswith("kinds.py")  # their links are checked in the generated page
        for heading, page in re.findall(r"(?:'([A-Z][^'\n]+)' in[\s\"]+)?([\w/-]+\.md)\b", source.text)
    ]
    assert sum(bool(heading) for _, heading, _ in found) >= 4
    for path, heading, page in found:
        (document,) = [name for name in pages if page in (name, pages[name])] or pytest.fail(f"{path}: no {page}")
        assert not heading or f"# {heading}\n" in text_of(document), f"{path}: {page} has no heading {heading!r}"


def table_cells(text: str) -> set[tuple[str, str, str]]:
    """Return the cells of all tables in `text`, with the first cell of their row and the heading of their column."""
    cells = set()
    for table in re.findall(r"(?:^\|.*\n)+", text, re.MULTILINE):
        head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
        cells |= {(row[0], column, cell) for row in rows for column, cell in zip(head[1:], row[1:], strict=True)}
    return cells


def test_the_figures_of_the_readme_are_those_of_the_performance_page():
    speed = text_of("README.md").partition("\n## Speed\n")[2].partition("\n## ")[0]
    headline = table_cells(speed)
    assert headline
    assert headline <= table_cells(text_of("docs/performance.md"))
    assert not re.search(r"^[^|\n]*(?<!S)\d", speed, re.MULTILINE), "figures outside the tables would not be checked"


def test_the_table_of_formats_has_those_of_this_release():
    assert f"| {__version__} | {PROTOCOL_MAX} | {FORMAT} | {NEWEST_VERSION} |" in text_of("docs/reference/releases.md")


def test_the_index_of_decisions_lists_every_decision():
    listed = re.findall(r"\]\((\d{4}-[^)]+)\)", text_of("docs/internals/decisions/README.md"))
    assert listed == sorted(path.name for path in (ROOT / "docs/internals/decisions").glob("0*.md"))


def test_links_between_documents_resolve():
    wrong = []
    for name in (*DOCUMENTS, *(file for file in tracked_files() if file in ("README.md", "CHANGELOG.md"))):
        for target, heading in re.findall(r"\]\(([^)#:\s]*)(?:#([^)]*))?\)", text_of(name)):
            place = (ROOT / name).parent / target if target else ROOT / name
            if not place.exists() or (heading and heading not in anchors(place.read_text(encoding="utf-8"))):
                wrong.append(f"{name}: {target}#{heading}")
    assert not wrong, "\n".join(wrong)


def test_the_committed_pictures_are_exactly_those_that_the_documents_show():
    shown = {
        ((ROOT / name).parent / target).resolve()
        for name in ("README.md", *DOCUMENTS)
        for target in re.findall(r"!\[[^]]*\]\(([^):]+)\)", text_of(name))
    }
    pictures = [file for file in tracked_files() if file.startswith("screenshots/")]
    assert {(ROOT / file).resolve() for file in pictures} == shown


def anchors(text: str) -> set[str]:
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}
