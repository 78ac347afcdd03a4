"""Join the modules of the page into one script. Over HTTP/1.1, a browser would fetch only six of them at a time.

Each module becomes a function that returns its exports. That covers what the page uses: imports without cycles, each on
one line, and `export` before a declaration of one name. Any other form remains, and is a syntax error in the browser.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

_IMPORT = re.compile(r'^import (?:\* as (?P<all>\w+)|\{ (?P<some>[\w, ]+) \}) from "\./(?P<module>\w+\.js)";$', re.M)
_EXPORT = re.compile(r"^export (?=(?P<kind>async function|function|class|const|let) (?P<name>\w+))", re.M)


def join_modules(sources: Mapping[str, str], main: str) -> str:
    """Return a module that runs `main` and what it imports, in the order in which a browser would."""
    functions: dict[str, str] = {}

    def add(name: str) -> None:
        if name in functions:
            return
        for imported in _IMPORT.finditer(sources[name]):
            _check_names(imported, sources[imported["module"]])
            add(imported["module"])
        functions[name] = _as_function(name, sources[name])

    add(main)
    return "\n".join(("const $modules = {};", *functions.values()))


def _check_names(imported: re.Match[str], source: str) -> None:
    """Raise ValueError unless `source` exports each name as a constant, because an import only copies its value."""
    constants = {found["name"] for found in _EXPORT.finditer(source) if found["kind"] != "let"}
    if imported["some"] and not constants.issuperset(imported["some"].split(", ")):
        raise ValueError(f"not all of these names are exported constants: {imported[0]}")


def _as_function(name: str, source: str) -> str:
    def declaration(imported: re.Match[str]) -> str:
        target = imported["all"] or f"{{ {imported['some']} }}"
        return f'const {target} = $modules["{imported["module"]}"];'

    getters = ", ".join(f"get {found['name']}() {{ return {found['name']}; }}" for found in _EXPORT.finditer(source))
    body = _EXPORT.sub("", _IMPORT.sub(declaration, source))
    return f'$modules["{name}"] = (() => {{\n{body}\nreturn {{ {getters} }};\n}})();\n'
