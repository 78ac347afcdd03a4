"""Mutation operators for `tests/mutants.py`: find the places that can be mutated, and relocate recorded mutants."""

import ast
import random
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).parents[2]
PACKAGES = ("dfs_core", "dfs_tui")
SEED = 36

# A mutant must not be able to connect to or listen on another address, or to install a service.
_NOT_CHANGED = re.compile(
    r"dfs_core/(testing|transport/(discovery|listener|sockets|mesh|data_lanes|fd_passing|control_socket|relay|hello)"
    r"|model/members/member"
    r"|server/(config|s3_process|members/(addresses|apply_listener|port_mapping)|maintenance/alert\w*)"
    r"|server/(creation/cluster_join|status/metrics)"
    r"|gateway/(s3/(notifications|server)|run|share_links|http/urls)|store/objects|catalog/apply_cluster"
    r"|client/connections/(connection|operator_connection)"
    r"|cli/commands/(alerts|import_s3|serve|service)|local/(service|state))\b|dfs_tui/(web|cluster/connect)\b"
)
_ADDRESS = (
    r"(?i)(?<!g)host|(\b|_)ports?\b|\bport_|url|endpoint|listen|\bdial|getaddr|multicast|mdns|webhook|receiver|\bips?\b"
)
_HAS_CHUNK_ADDRESSES = re.compile(r"dfs_core/(store|replication|catalog|model|encoding|crypto)/")

_LOGS = re.compile(r"(self\.)?_?log\.\w+(\(|$)")
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_BOUNDS = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}


def _name(module: str, function: str, operator: str, place: int) -> str:
    return f"{module}: {function}: {operator} {place}"


@dataclass(frozen=True)
class Mutant:
    module: str
    function: str
    operator: str
    place: int  # index among the function's nodes that this operator can change
    code: str
    test: str | None = None  # the test that detects it; empty if none does, None if not known yet

    @property
    def name(self) -> str:
        return _name(self.module, self.function, self.operator, self.place)


class Place(NamedTuple):
    module: str
    function: str
    operator: str
    number: int
    node: ast.AST
    changed: ast.AST
    around: ast.AST

    def mutant(self) -> Mutant:
        shown = self.around if isinstance(self.node, ast.Constant) else self.node  # show a constant in its context
        return Mutant(*self[:4], code=ast.unparse(shown).split("\n")[0][:100])


def changes(node: ast.AST) -> Iterator[tuple[str, ast.AST]]:
    """Yield the name of each operator that applies to `node`, with the replacement node."""
    match node:
        case ast.Compare():
            yield "opposite", ast.UnaryOp(ast.Not(), node)
            if len(node.ops) == 1 and (other := _BOUNDS.get(type(node.ops[0]))):
                yield "bound", ast.Compare(node.left, [other()], node.comparators)
        case ast.BoolOp():
            yield "and/or", ast.BoolOp(ast.Or() if isinstance(node.op, ast.And) else ast.And(), node.values)
            for operand in node.values:
                others = [each for each in node.values if each is not operand]
                yield "without operand", ast.BoolOp(node.op, others) if len(others) > 1 else others[0]
        case ast.UnaryOp(op=ast.Not()):
            yield "without not", node.operand
        case ast.Constant(value=bool()):
            yield "opposite", ast.Constant(not node.value)
        case ast.Constant(value=int() | float()):
            yield "one more", ast.Constant(node.value + 1)
        case ast.Call(func=ast.Name(id="min" | "max" as name)):
            other_name = "max" if name == "min" else "min"
            yield "min/max", ast.Call(ast.Name(other_name, ast.Load()), node.args, node.keywords)
        case ast.Call(func=ast.Attribute(attr="to_bytes" | "token_bytes" | "generate_key" | "digest")):
            # A constant nonce, salt or key survives every round trip.
            length = ast.Call(ast.Name("len", ast.Load()), [node], [])
            yield "zeros", ast.Call(ast.Name("bytes", ast.Load()), [length], [])
        case ast.Return(value=ast.expr() as value) if not isinstance(value, ast.Constant):
            yield "returns None", ast.Return(ast.Constant(None))
        case ast.Break() | ast.Continue():
            yield "break/continue", ast.Continue() if isinstance(node, ast.Break) else ast.Break()
        case ast.Expr(value=ast.Call() | ast.Await()) | ast.Raise() | ast.AugAssign():
            yield "left out", ast.Pass()
        case ast.Assign(targets=[ast.Attribute() | ast.Subscript()]):
            yield "left out", ast.Pass()


@cache
def places(module: str) -> list[Place]:
    """Return every possible mutation in the functions of `module`, except in f-strings and logging calls."""
    found: list[Place] = []
    counted: Counter[tuple[str, str]] = Counter()

    def walk(node: ast.AST, around: ast.AST, prefix: str, function: str) -> None:
        match node:
            case ast.JoinedStr():
                return
            case ast.Expr(value=ast.Call(func=called)) if _LOGS.match(ast.unparse(called)):
                return
        inside: list[Any] = list(ast.iter_child_nodes(node))
        if isinstance(node, ast.ClassDef):
            prefix, function, inside = f"{prefix}{node.name}.", "", node.body
        elif isinstance(node, _FUNCTIONS):
            prefix, function, inside = f"{prefix}{node.name}.<locals>.", prefix + node.name, node.body
        elif function:
            for operator, changed in changes(node):
                found.append(Place(module, function, operator, counted[function, operator], node, changed, around))
                counted[function, operator] += 1
        for each in inside:
            walk(each, node, prefix, function)

    walk(parse(module), parse(module), "", "")
    return found


class _Switching(ast.NodeTransformer):
    """Replaces each mutated node with a run-time switch between the mutant and the original."""

    def __init__(self, found: list[tuple[Place, int]]) -> None:
        self._found: dict[ast.AST, list[tuple[ast.AST, int]]] = defaultdict(list)
        for place, number in found:
            self._found[place.node].append((place.changed, number))

    def visit(self, node: ast.AST) -> Any:
        if isinstance(node, ast.pattern):  # a match pattern cannot contain a conditional
            return node
        result = self.generic_visit(node)
        for changed, number in self._found.get(node, ()):
            is_on = ast.parse(f"_is_on({number})", mode="eval").body
            if isinstance(node, ast.stmt):
                result = ast.If(is_on, [changed], [result])
            else:
                result = ast.IfExp(is_on, changed, result)
        return result


def switchable(module: str, numbers: dict[str, int]) -> str:
    """Return the source of `module` with a switch for each mutant in `numbers`.

    Call it only once per module, because it modifies the cached syntax tree.
    """
    found = [(place, numbers[name]) for place in places(module) if (name := _name(*place[:4])) in numbers]
    changed = _Switching(found).visit(parse(module))
    is_head = [isinstance(each, ast.Expr) or getattr(each, "module", "") == "__future__" for each in changed.body]
    changed.body.insert(is_head.index(False), ast.parse("from tests.support.switch import is_on as _is_on").body[0])
    return ast.unparse(ast.fix_missing_locations(changed))


# -- sampling and relocating mutants


@cache
def modules() -> list[str]:
    return sorted(str(path.relative_to(ROOT)) for package in PACKAGES for path in (ROOT / package).rglob("*.py"))


@cache
def parse(module: str) -> ast.Module:
    return ast.parse((ROOT / module).read_text(encoding="utf-8"))


def draw(count: int, known: int) -> list[Mutant]:
    """Draw `count` mutants, evenly spread over the source, so that each package gets a share that matches its size.

    `known`, the number of mutants recorded so far, varies the seed, so that a later call draws different ones.
    """
    found: list[Place] = []
    for module in (each for each in modules() if not _NOT_CHANGED.match(each)):
        address = re.compile(_ADDRESS if _HAS_CHUNK_ADDRESSES.match(module) else f"{_ADDRESS}|address")
        texts = {node.name: ast.unparse(node) for node in ast.walk(parse(module)) if isinstance(node, _FUNCTIONS)}
        calling = {name for name, text in texts.items() if address.search(text)}
        found += [place for place in places(module) if calling.isdisjoint(place.function.split("."))]
    chance, step = random.Random(SEED + known), len(found) / count
    return [found[int((number + chance.random()) * step)].mutant() for number in range(count)]


def find(mutant: Mutant) -> Mutant | None:
    """Locate a recorded mutant in the current source. Returns None if it no longer exists.

    Its function may have moved to another module. A place with the same code is preferred.
    """
    name = re.compile(rf"def {re.escape(mutant.function.split('.')[-1])}\b")
    for module in sorted(modules(), key=lambda module: module != mutant.module):
        if not name.search((ROOT / module).read_text(encoding="utf-8")):
            continue
        alike = [each.mutant() for each in places(module) if each[1:3] == (mutant.function, mutant.operator)]
        same = [each for each in alike if each.code == mutant.code]
        if same or (alike and module == mutant.module):
            nearest = min(same or alike, key=lambda each: abs(each.place - mutant.place))
            return replace(nearest, test=mutant.test)
    return None
