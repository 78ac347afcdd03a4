"""Write dfs_core/client/blocking.pyi from `Client`: `python docs/make_sync.py`. A test says when it is due."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from dfs_core.client.client import Client

ROOT = Path(__file__).parent.parent
PLACE = ROOT / "dfs_core/client/blocking.pyi"
HEAD = '''"""The types of `SyncClient`. Made by docs/make_sync.py from `Client`."""

from __future__ import annotations

'''
OWN = """
Result = TypeVar("Result")

class SyncRetrieval:
    entry: KeyEntry
    stale: bool
    start: int
    length: int
    def __iter__(self) -> Iterator[bytes]: ...
    def read_into(self, buffer: memoryview) -> int: ...

def run(work: Coroutine[Any, Any, Result]) -> Result: ...

class SyncClient:
    @property
    def client(self) -> Client: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...
"""
ALSO = (
    "from collections.abc import Iterable, Iterator\n",
    "from contextlib import AbstractContextManager\n",
    "from collections.abc import Coroutine\n",
    "from typing import Any, TypeVar\n",
)
WITHOUT_ASYNC = (
    (r"\bAsyncIterator\[Retrieval\]", "AbstractContextManager[SyncRetrieval]"),
    (r"\bAsyncIterable\[", "Iterable["),
    (r"\bAsyncIterator\[", "Iterator["),
    (r"\bAsyncGenerator\[(.*), None\]", r"Iterator[\1]"),
    (r"\bConnecting\[Self\]", "Self"),
)


def modules() -> dict[str, ast.Module]:
    """The modules of Client and of the classes it is made of."""
    names = dict.fromkeys(kind.__module__ for kind in Client.__mro__ if kind.__module__.startswith("dfs_core."))
    return {name: ast.parse(Path(ROOT, *name.split(".")).with_suffix(".py").read_text("utf-8")) for name in names}


def methods(tree: ast.Module, names: set[str]) -> Iterator[str]:
    for node in ast.walk(tree):
        if not isinstance(node, ast.ClassDef) or node.name not in names:
            continue
        for method in node.body:
            if isinstance(method, ast.FunctionDef | ast.AsyncFunctionDef) and not method.name.startswith("_"):
                kind = "    @classmethod\n" if "classmethod" in map(ast.unparse, method.decorator_list) else ""
                result = ast.unparse(method.returns) if method.returns else "None"
                text = f"{kind}    def {method.name}({ast.unparse(method.args)}) -> {result}: ...\n"
                for pattern, replacement in WITHOUT_ASYNC:
                    text = re.sub(pattern, replacement, text)
                yield text


def imports(module: str, tree: ast.Module, text: str) -> Iterator[str]:
    """Those that the signatures need."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module != "__future__":
            for name in node.names:
                if re.search(rf"\b{name.asname or name.name}\b", text):
                    yield f"from {node.module} import {ast.unparse(name)}\n"
        elif isinstance(node, ast.Import):
            yield from (f"import {name.name}\n" for name in node.names if f"{name.name}." in text)
        elif isinstance(node, ast.ClassDef) and re.search(rf"\b{node.name}\b", text):
            yield f"from {module} import {node.name}\n"


def formatted(text: str) -> str:
    for how in (("check", "--fix", "--quiet", "--select", "I,F401"), ("format",)):
        command = [sys.executable, "-m", "ruff", *how, "--stdin-filename", PLACE, "-"]
        text = subprocess.run(command, input=text, capture_output=True, text=True, encoding="utf-8", check=True).stdout
    return text


def stub() -> str:
    """The whole file."""
    names = {kind.__name__ for kind in Client.__mro__}
    found = modules()
    body = OWN + "".join(text for tree in found.values() for text in methods(tree, names))
    needed = {line for name, tree in found.items() for line in imports(name, tree, body)}
    return formatted(HEAD + "".join(sorted(needed | set(ALSO))) + body)


if __name__ == "__main__":
    PLACE.write_text(stub(), encoding="utf-8")
