"""Prints rustdoc's types and signatures in a form that does not depend on imports, aliases or parameter names."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from . import Json
from .rustdoc import Crate, Item, Workspace


def variant(value: Json) -> tuple[str, Json]:
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return text and f"<{text}>"


@dataclass(frozen=True)
class Printer:
    workspace: Workspace
    crate: Crate
    name_of: Callable[[Item], str]
    # What `Self` and the parameters of an alias stand for.
    bindings: dict[str, str] = field(default_factory=dict)

    def type(self, value: Json) -> str:
        kind, inner = variant(value)
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive" | "lifetime" | "outlives" | "param":
                return self.bindings.get(inner, str(inner))
            case "type" | "equality":
                return self.type(inner)
            case "const" | "constant":
                return self.bindings.get(inner["expr"], str(inner["expr"]))
            case "tuple":
                return f"({self.types(inner)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = self.bindings.get(inner["lifetime"], inner["lifetime"])
                lifetime = "" if lifetime in (None, "'_") else f"{lifetime} "
                return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait" | "constraint":
                return f"impl {self.bounds(inner)}"
            case "trait_bound":
                return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
            case "use":
                return f"use<{self.types(inner)}>"
            case "dyn_trait":
                parts = sorted(self.path(each["trait"]) for each in inner["traits"])
                parts += [self.type({"lifetime": inner["lifetime"]})] if inner["lifetime"] else []
                return f"dyn {' + '.join(parts)}"
            case "function_pointer":
                return self.function(inner)
            case "qualified_path":
                trait = f" as {self.path(inner['trait'])}" if inner["trait"] else ""
                return f"<{self.type(inner['self_type'])}{trait}>::{inner['name']}{self.arguments(inner['args'])}"
        raise ValueError(f"rustdoc wrote an unknown kind of type: {value}")

    def types(self, values: Json) -> str:
        return ", ".join(map(self.type, values))

    def bounds(self, values: Json) -> str:
        return " + ".join(sorted(map(self.type, values)))

    def path(self, path: Json) -> str:
        target = self.workspace.resolve(self.crate, path["id"])
        if isinstance(target, Item) and target.kind == "type_alias":
            return self._expand(target, path["args"]["angle_bracketed"]["args"] if path["args"] else [])
        return (target if isinstance(target, str) else self.name_of(target)) + self.arguments(path["args"])

    def _expand(self, alias: Item, arguments: Json) -> str:
        inside = replace(self, crate=alias.crate, bindings={})
        lifetimes = (self.type(each) for each in arguments if "lifetime" in each)
        others = (self.type(each) for each in arguments if "lifetime" not in each)
        for parameter in alias.inner["generics"]["params"]:
            kind, inner = variant(parameter["kind"])
            given = next(lifetimes, "'_") if kind == "lifetime" else next(others, None)
            inside.bindings[parameter["name"]] = given or inside._default(kind, inner)
        return inside.type(alias.inner["type"])

    def _default(self, kind: str, parameter: Json) -> str:
        return self.type(parameter["default"]) if kind == "type" else str(parameter["default"])

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, inner = variant(arguments)
        if kind == "parenthesized":
            return f"({self.types(inner['inputs'])}){self._result(inner)}"
        constraints = [f"{each['name']} = {self.type(each['binding'])}" for each in inner["constraints"]]
        return angled([text for text in map(self.type, inner["args"]) if text != "'_"] + sorted(constraints))

    def _result(self, signature: Json) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def generics(self, generics: Json) -> str:
        """Print the parameters and then all bounds, wherever the source has put them."""
        names = []
        bounds: set[str] = set()
        for parameter in generics["params"]:
            kind, inner = variant(parameter["kind"])
            name = parameter["name"]
            if not inner.get("is_synthetic"):
                text = f"const {name}: {self.type(inner['type'])}" if kind == "const" else name
                names.append(f"{text} = {self._default(kind, inner)}" if inner.get("default") else text)
                bounds |= self._bounds_of(name, inner)
        for _, inner in map(variant, generics["where_predicates"]):
            bounds |= self._bounds_of(inner.get("lifetime") or self.type(inner["type"]), inner)
        return angled(names + [f"where {bound}" for bound in sorted(bounds)])

    def _bounds_of(self, name: str, inner: Json) -> set[str]:
        return {f"{name}: {each}" for each in [*map(self.type, inner.get("bounds", [])), *inner.get("outlives", [])]}

    def function(self, function: Json) -> str:
        header, signature = function["header"], function["sig"]
        qualifiers = "unsafe " * header["is_unsafe"]
        qualifiers += "" if header["abi"] == "Rust" else f"extern {variant(header['abi'])[0]} "
        generics = self.generics(function["generics"]) if "generics" in function else ""
        inputs = ", ".join("self: " * (name == "self") + self.type(value) for name, value in signature["inputs"])
        result = self._result(signature)
        if header["is_async"]:
            result = f" -> impl std::future::Future<Output = {result.removeprefix(' -> ') or '()'}>"
        return f"{qualifiers}fn{generics}({inputs}){result}"
