"""Reads the arguments that the scenarios pass to the CLI and the chart from their source code."""

import ast
import importlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[1]


# Stands for a value that only a running scenario has, such as the name of a site or a bucket, or a token.
UNKNOWN = "xyz"


@dataclass(frozen=True)
class Use:
    """A node of a function's syntax tree."""

    module: str
    function: ast.FunctionDef
    node: ast.AST

    def __str__(self) -> str:
        return f"{self.module.replace('.', '/')}.py:{getattr(self.node, 'lineno', 0)}"

    def evaluate(self, node: ast.expr | None) -> Any:
        """Evaluates literals, the module's constants and the function's variables. Nothing is ever called."""
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                return self._variable(name)
            case ast.Attribute(value, name):
                return getattr(self.evaluate(value), name, UNKNOWN) if name.isupper() else UNKNOWN
            case ast.JoinedStr(parts):
                return "".join(str(self.evaluate(part)) for part in parts)
            case ast.FormattedValue(value):
                return self.evaluate(value)
            case ast.List(items) | ast.Tuple(items):
                return self.evaluate_all(items)
            case ast.Dict(keys, values):
                return {self.evaluate(key): self.evaluate(value) for key, value in zip(keys, values, strict=True)}
        return UNKNOWN

    def evaluate_all(self, nodes: list[ast.expr]) -> list[Any]:
        values: list[Any] = []
        for node in nodes:
            values += self.evaluate(node.value) if isinstance(node, ast.Starred) else [self.evaluate(node)]
        return values

    def _variable(self, name: str) -> Any:
        for node in ast.walk(self.function):
            match node:
                case ast.Assign([ast.Name(target)], value) if target == name:
                    return self.evaluate(value)
        if any(parameter.arg == name for parameter in self.function.args.args):
            return UNKNOWN
        return getattr(importlib.import_module(self.module), name, UNKNOWN)


def uses() -> Iterator[Use]:
    for file in sorted([*ROOT.glob("harness/[!_]*.py"), *ROOT.glob("scenarios/*.py")]):
        for top in ast.parse(file.read_text()).body:
            for function in top.body if isinstance(top, ast.ClassDef) else [top]:
                if isinstance(function, ast.FunctionDef):
                    yield from (Use(f"{file.parent.name}.{file.stem}", function, node) for node in ast.walk(function))


def commands() -> Iterator[tuple[Use, list[str]]]:
    """Yields the arguments of every call of a method or function `isthmus`."""
    for use in uses():
        match use.node:
            case ast.Call(ast.Attribute(attr="isthmus") | ast.Name("isthmus"), arguments):
                yield use, use.evaluate_all(arguments)


def chart_values() -> Iterator[tuple[Use, dict[str, Any]]]:
    """Yields what is added to `helm_values`, or passed under that name."""
    for use in uses():
        match use.node:
            case ast.AugAssign(ast.Attribute(attr="helm_values"), _, value) | ast.keyword("helm_values", value):
                yield use, use.evaluate(value)


def chart_settings() -> Iterator[tuple[Use, str]]:
    """Yields every text that is one of Helm's options `--set=` and `--set-string=`."""
    for use in uses():
        match use.node:
            case ast.Call(args=arguments):
                texts = (use.evaluate(argument) for argument in arguments)
                yield from ((use, text) for text in texts if isinstance(text, str) and text.startswith("--set"))
