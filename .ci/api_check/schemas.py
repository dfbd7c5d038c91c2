"""Compares OpenAPI documents, CRDs and chart values. A difference is a break unless it is known to be harmless."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass

import yaml

from . import Files, Json

PROSE = {"description", "title", "summary", "examples", "message", "messageExpression"}
UPPER_BOUNDS = {"maximum", "maxLength", "maxItems", "maxProperties"}
LOWER_BOUNDS = {"minimum", "minLength", "minItems", "minProperties"}
RULES = "x-kubernetes-validations"


def show(value: Json) -> str:
    return json.dumps(value, sort_keys=True)


def kept(place: str, old: Json, new: Json) -> Iterator[str]:
    """Check that `new` has all that `old` has."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in sorted(old.keys() - PROSE):
            yield from kept(f"{place}.{key}", old[key], new.get(key))
    elif isinstance(old, list) and isinstance(new, list):
        yield from (f"{place}: lost {show(one)}" for one in old if all(any(kept("", one, other)) for other in new))
    elif old != new:
        yield f"{place}: removed" if new is None else f"{place}: changed from {show(old)} to {show(new)}"


@dataclass(frozen=True)
class Use:
    """Whether clients write a value, read it, or both. That decides which changes to its schema they notice."""

    is_written: bool
    is_read: bool

    def compare(self, place: str, old: Json, new: Json) -> Iterator[str]:
        if not isinstance(old, dict) or not isinstance(new, dict):
            yield from kept(place, old, new)
            return
        for key in sorted((old.keys() | new.keys()) - PROSE):
            if old.get(key) != new.get(key):
                yield from self._keyword(place, key, old.get(key), new.get(key))

    def _keyword(self, place: str, key: str, old: Json, new: Json) -> Iterator[str]:
        in_both = old is not None and new is not None
        if key in ("properties", "definitions"):
            for name in old or {}:
                yield from self.compare(f"{place}.{name}", old[name], (new or {}).get(name))
        elif key == "required":
            before, after = set(old or []), set(new or [])
            yield from (f"{place}.{name}: now required" for name in sorted(after - before) if self.is_written)
            yield from (f"{place}.{name}: may now be absent" for name in sorted(before - after) if self.is_read)
        elif key in ("items", "additionalProperties") and in_both:
            yield from self.compare(f"{place}[]", old, new)
        elif key in ("oneOf", "anyOf") and in_both:
            for one in old:
                yield from min((list(self.compare(place, one, other)) for other in new), key=len)
        elif key == RULES:
            added = {each["rule"] for each in new or []} - {each["rule"] for each in old or []}
            yield from (f"{place}: new rule {' '.join(rule.split())}" for rule in sorted(added))
        elif key in ("enum", "default") and in_both:
            yield from kept(f"{place} {key}", old, new)
        elif not is_relaxed(key, old, new):
            yield f"{place} {key}: changed from {show(old)} to {show(new)}"


def is_relaxed(key: str, old: Json, new: Json) -> bool:
    if key in UPPER_BOUNDS | LOWER_BOUNDS and old is not None:
        return bool(new is None or (new > old) == (key in UPPER_BOUNDS))
    return key == "pattern" and new is None


def crd_breaks(released: Json, current: Json) -> Iterator[str]:
    """Compare the `spec`s of CRDs, given by kind."""
    for kind, old in released.items():
        new = current.get(kind)
        yield from kept(kind, old | {"versions": []}, new)
        versions = {version["name"]: version for version in new["versions"]} if new else {}
        for before in old["versions"]:
            place, after = f"{kind}/{before['name']}", versions.get(before["name"])
            yield from kept(place, {key: before[key] for key in before.keys() - {"schema", "storage"}}, after)
            if after:
                schemas = (version["schema"]["openAPIV3Schema"] for version in (before, after))
                yield from Use(is_written=True, is_read=False).compare(place, *schemas)


def operations(document: Json) -> dict[str, Json]:
    paths = document["paths"].items()
    return {f"{method.upper()} {path}": each for path, methods in paths for method, each in methods.items()}


def reachable(start: Json, schemas: Json) -> set[str]:
    names: set[str] = set()
    while found := set(re.findall(r'"#/components/schemas/([^"]+)"', show(start))) - names:
        names |= found
        start = [schemas[name] for name in found]
    return names


def messages(operation: Json) -> tuple[Json, Json]:
    """Return an operation's request and its responses, each as the schema of an object."""
    inputs = {f"{each['in']}.{each['name']}": each for each in operation["parameters"]}
    inputs |= {"body": operation["requestBody"]} if "requestBody" in operation else {}
    return as_object(inputs), as_object(operation["responses"])


def as_object(parts: Json) -> Json:
    contents = {name: part.get("content", {}).get("application/json", part) for name, part in parts.items()}
    return {
        "properties": {name: content.get("schema", content) for name, content in contents.items()},
        "required": [name for name, part in parts.items() if part.get("required")],
    }


def openapi_breaks(released: Json, current: Json) -> Iterator[str]:
    """Compare operations and schemas. Their names count too, because generated clients use them."""
    yield from kept(
        "openapi", released | {"paths": {}, "components": released["components"] | {"schemas": {}}}, current
    )
    old_schemas, new_schemas = released["components"]["schemas"], current["components"]["schemas"]
    new_operations = operations(current)
    written: set[str] = set()
    read = reachable(released["components"]["responses"], old_schemas)
    for place, old in operations(released).items():
        request, responses = messages(old)
        written |= reachable(request, old_schemas)
        read |= reachable(responses, old_schemas)
        new = new_operations.get(place)
        yield from kept(place, {"operationId": old["operationId"]}, new)
        if new:
            yield from Use(is_written=True, is_read=False).compare(place, request, messages(new)[0])
            yield from Use(is_written=False, is_read=True).compare(place, responses, messages(new)[1])
    for name, old in old_schemas.items():
        new = new_schemas.get(name)
        if new and "$ref" in new and "$ref" not in old:
            new = new_schemas.get(new["$ref"].rpartition("/")[2])
        yield from Use(name in written, name in read).compare(f"schema {name}", old, new)


def numbered_names(released: Json, current: Json) -> Iterator[str]:
    """Find types of the same name. The generator numbers them as it meets them, so any new field can swap them."""
    names = current["components"]["schemas"].keys()
    for name in sorted(names - released["components"]["schemas"].keys()):
        if name[-1].isdigit() and (stem := name.rstrip("0123456789")) in names:
            yield f"schema {name}: two types are named {stem}; give the new one #[schemars(rename)]"


def read(files: Files) -> Json:
    crds = [yaml.safe_load(text)["spec"] for path, text in files.items() if re.fullmatch(r"crds/.*\.yaml", path)]
    return {
        "openapi": json.loads(files["docs/reference/openapi.json"]),
        "crds": {crd["names"]["kind"]: crd for crd in crds},
        "values": json.loads(files["manifests/chart/values.schema.json"]),
    }


def breaks(released: Json, current: Json) -> Iterator[str]:
    yield from openapi_breaks(released["openapi"], current["openapi"])
    yield from numbered_names(released["openapi"], current["openapi"])
    yield from crd_breaks(released["crds"], current["crds"])
    yield from Use(is_written=True, is_read=False).compare("values", released["values"], current["values"])
