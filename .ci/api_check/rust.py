"""Describes a Rust API as a set of facts, each a line "SUBJECT: STATEMENT", and compares two such sets.

A type or trait is named by one of its public paths, never by the place of its definition, so it may move to another
crate. One that appears in signatures but has no public path is named `?Name`.
"""

import re
from collections.abc import Collection, Iterator, Set
from dataclasses import replace

from . import Json
from .rustdoc import Item, Workspace
from .signatures import Printer, variant

NAMED_KINDS = ("struct", "enum", "union", "trait")
UNSTABLE_TRAITS = ("Freeze", "UnsafeUnpin", "TrivialClone")
# The one statement that breaks users by appearing.
REQUIRES = "requires "


class Description:
    def __init__(self, workspace: Workspace, crates: Collection[str], released: Set[str]) -> None:
        """Describe what these crates export. Types keep the names that they have in the facts `released`."""
        self._workspace = workspace
        self._released_names = {subject for subject, statement in map(split, released) if statement in NAMED_KINDS}
        roots = [crate.root for name, crate in workspace.crates.items() if name in crates]
        self._exports = [export for root in roots for export in workspace.walk(root.name, root)]
        self._paths: dict[Item | str, list[str]] = {}
        for path, item in self._exports:
            self._paths.setdefault(item, []).append(path)
        self._names: dict[Item, str] = {}
        self._undescribed: list[Item] = []

    def facts(self) -> Iterator[str]:
        for path, item in self._exports:
            if isinstance(item, str) or item.kind in NAMED_KINDS:
                name = item if isinstance(item, str) else self._name(item)
                yield from [f"{path}: is {name}"] if name != path else []
            else:
                yield from self._member(path, item, self._printer(item))
        items = (item for crate in self._workspace.crates.values() for item in crate.items.values())
        impls = {item: self._subjects(item) for item in items if item.kind == "impl"}
        # Each round can reach types without a path, whose members can reach more.
        while self._undescribed:
            while self._undescribed:
                yield from self._definition(self._undescribed.pop())
            for item in [item for item, subjects in impls.items() if subjects <= self._names.keys()]:
                del impls[item]
                yield from self._impl(item)

    def _name(self, item: Item) -> str:
        if item not in self._names:
            names = [*sorted(self._paths.get(item, []), key=lambda path: (path.count(":"), path)), f"?{item.name}"]
            self._names[item] = next((name for name in names if name in self._released_names), names[0])
            self._undescribed.append(item)
        return self._names[item]

    def _printer(self, item: Item) -> Printer:
        return Printer(self._workspace, item.crate, self._name)

    def _subjects(self, impl: Item) -> set[Item]:
        """Return the types and traits that a user must reach to use this impl."""
        found = set()

        def note(item: Item) -> str:
            found.add(item)
            return ""

        printer = Printer(self._workspace, impl.crate, note)
        printer.type(impl.inner["for"])
        if impl.inner["trait"]:
            printer.path(impl.inner["trait"])
        return found

    def _definition(self, item: Item) -> Iterator[str]:
        name, printer = self._name(item), self._printer(item)
        yield f"{name}: {item.kind}"
        yield f"{name}: parameters {printer.generics(item.inner['generics']) or '<>'}"
        if item.kind == "trait":
            yield f"{name}: supertraits ({printer.bounds(item.inner['bounds'])}){' unsafe' * item.inner['is_unsafe']}"
            yield from [f"{name}: dyn-compatible"] * item.inner["is_dyn_compatible"]
            for member in item.children(item.inner["items"]):
                yield from self._member(f"{name}::{member.name}", member, printer)
                default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
                if not member.inner[default]:
                    yield f"{name}: {REQUIRES}{member.name}"
        elif item.kind == "enum":
            yield from self._variants(name, item)
        else:
            yield from self._fields(name, item, item.inner.get("kind", {"plain": item.inner}))

    def _variants(self, name: str, item: Item) -> Iterator[str]:
        variants = item.children(item.inner["variants"])
        can_be_cast = all(each.inner["kind"] == "plain" for each in variants)
        number = -1
        for each in variants:
            yield f"{name}::{each.name}: variant"
            yield from self._fields(f"{name}::{each.name}", each, each.inner["kind"])
            number = int(each.inner["discriminant"]["value"]) if each.inner["discriminant"] else number + 1
            if can_be_cast and is_exhaustive(item):
                yield f"{name}::{each.name}: number {number}"
        if is_exhaustive(item):
            yield f"{name}: exactly {' | '.join(sorted(each.name for each in variants))}"

    def _fields(self, name: str, item: Item, shape: Json) -> Iterator[str]:
        kind, inner = variant(shape)
        if inner is None:
            fields, is_open, form = [], True, "no fields"
        elif kind == "tuple":
            fields, is_open, form = item.children(inner), None not in inner, "({})"
        else:
            fields, is_open, form = item.children(inner["fields"]), not inner["has_stripped_fields"], "{{{}}}"
        for each in fields:
            yield f"{name}.{each.name}: field {self._printer(item).type(each.inner)}"
        if is_open and is_exhaustive(item):
            yield f"{name}: exactly {form.format(', '.join(sorted(each.name for each in fields)))}"

    def _impl(self, item: Item) -> Iterator[str]:
        name = self._printer(item).type(item.inner["for"])
        printer = replace(self._printer(item), bindings={"Self": name})
        generics = printer.generics(item.inner["generics"])
        condition = generics and f" for {generics}"
        members = item.children(item.inner["items"])
        if item.inner["trait"]:
            trait = printer.path(item.inner["trait"])
            if item.inner["is_negative"] or trait.endswith(UNSTABLE_TRAITS) or "(private)" in name + trait:
                return
            if trait.endswith("StructuralPartialEq"):
                # The releases were recorded with a compiler whose derive did not add this bound.
                condition = re.sub(r", where \w+: std::cmp::PartialEq", "", condition)
            yield f"{name}: implements {trait}{condition}"
            name, members = f"<{name} as {trait}>", [each for each in members if each.kind == "assoc_type"]
        for member in members:
            yield from (fact + condition for fact in self._member(f"{name}::{member.name}", member, printer))

    def _member(self, path: str, item: Item, printer: Printer) -> Iterator[str]:
        inner = item.inner
        match item.kind:
            case "function":
                yield f"{path}: {printer.function(inner)}"
                yield from [f"{path}: callable in constants"] * inner["header"]["is_const"]
            case "constant" | "assoc_const":
                yield f"{path}: const {printer.type(inner['type'])}"
            case "static":
                yield f"{path}: static {'mut ' * inner['is_mutable']}{printer.type(inner['type'])}"
            case "type_alias" | "assoc_type":
                bounds = f" impl {printer.bounds(inner['bounds'])}" if inner.get("bounds") else ""
                value = f" = {printer.type(inner['type'])}" if inner["type"] else ""
                yield f"{path}: type{printer.generics(inner['generics'])}{bounds}{value}"
            case _:
                yield f"{path}: {item.kind}"


def is_exhaustive(item: Item) -> bool:
    return "non_exhaustive" not in item.json["attrs"]


def split(fact: str) -> tuple[str, str]:
    subject, _, statement = fact.partition(": ")
    return subject, statement


def describe(workspace: Workspace, crates: Collection[str], released: Set[str] = frozenset()) -> set[str]:
    return set(Description(workspace, crates, released).facts())


def breaks(released: Set[str], current: Set[str]) -> Iterator[str]:
    """Yield each break. Any further lines of one show what is new about its subject."""
    added: dict[str, str] = {}
    for subject, statement in map(split, sorted(current - released)):
        added[subject] = f"{added.get(subject, '')}\n    now {statement}"
        if statement.startswith(REQUIRES) and f"{subject}: trait" in released:
            yield f"{subject}: now {statement}"
    for subject, statement in map(split, sorted(released - current)):
        if not statement.startswith(REQUIRES):
            yield f"{subject}: no longer {statement}{added.get(subject, '')}"
