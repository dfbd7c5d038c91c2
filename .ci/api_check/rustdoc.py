"""Runs rustdoc on the crates of a workspace, and joins their JSON so that references lead from one into another."""

import hashlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from . import Json

# `--examples` gives the dependencies the features that they have in tests, so Cargo reuses what clippy has checked.
CHECK = "cargo check --workspace --lib --examples --locked --message-format json-render-diagnostics"
METADATA = "cargo metadata --locked --format-version 1 --filter-platform host-tuple"
RUSTDOC = "rustdoc -Z unstable-options --output-format json --document-hidden-items --cap-lints allow"
PACKAGE_KEYS = ("name", "version", "description", "license")


@dataclass(eq=False)
class Item:
    """A definition. It is the same object by whichever path it is reached."""

    crate: "Crate"
    json: Json

    def __post_init__(self) -> None:
        self.name: str = self.json["name"]
        self.kind: str = next(iter(self.json["inner"]))
        self.inner: Json = self.json["inner"][self.kind]

    def children(self, ids: Iterable[int | None]) -> list["Item"]:
        """Return the public ones of these items."""
        return [self.crate.items[each] for each in ids if each in self.crate.items]


class Crate:
    def __init__(self, document: Json) -> None:
        self.items: dict[int | None, Item] = {item["id"]: Item(self, item) for item in document["index"].values()}
        self.root = self.items[document["root"]]
        self.paths = {int(key): (each["kind"], *each["path"]) for key, each in document["paths"].items()}


class Workspace:
    def __init__(self, documents: Iterable[Json]) -> None:
        self.crates = {crate.root.name: crate for crate in map(Crate, documents)}
        self._definitions = {
            path: crate.items[key]
            for crate in self.crates.values()
            for key, path in crate.paths.items()
            if key in crate.items
        }

    def resolve(self, crate: Crate, key: int) -> Item | str:
        """Return the definition behind an ID, or its path if it is private or belongs to a dependency."""
        if key in crate.items:
            return crate.items[key]
        if key not in crate.paths:
            return "(private)"
        if crate.paths[key] in self._definitions:
            return self._definitions[crate.paths[key]]
        _, owner, *path = crate.paths[key]
        if owner in self.crates:
            return "(private)"
        # The private modules of the standard library differ between compilers.
        return "::".join(["std", *path[:-1][:1], *path[-1:]] if owner in ("std", "core", "alloc") else [owner, *path])

    def exports(self, module: Item, globbing: tuple[Item, ...] = ()) -> dict[tuple[str, str], Item | str]:
        """Return what a module or an enum exports, by name and namespace."""
        named: dict[tuple[str, str], Item | str] = {}
        globbed: dict[tuple[str, str], Item | str] = {}
        for item in module.children(module.inner["variants" if module.kind == "enum" else "items"]):
            if item.kind != "use":
                if item.json["visibility"] == "public" or item.kind == "variant":
                    named[item.name, namespace(item)] = item
                continue
            target = self.resolve(item.crate, item.inner["id"])
            if not item.inner["is_glob"]:
                named[item.inner["name"], namespace(target)] = target
            elif isinstance(target, str):
                named["*", target] = target
            elif target not in globbing:
                globbed |= self.exports(target, (*globbing, module))
        return globbed | named

    def walk(self, path: str, item: Item | str, parents: tuple[Item, ...] = ()) -> Iterator[tuple[str, Item | str]]:
        """Yield an item and everything below it, under every public path."""
        yield path, item
        if isinstance(item, Item) and item.kind == "module" and item not in parents:
            for (name, _), child in self.exports(item).items():
                yield from self.walk(f"{path}::{name}", child, (*parents, item))


def namespace(item: Item | str) -> str:
    if isinstance(item, str):
        return "type"
    return {"function": "value", "constant": "value", "static": "value", "macro": "macro"}.get(item.kind, "type")


def document(source: Path, packages: Collection[str], build: Path | None = None) -> Iterator[Json]:
    """Yield the JSON of these packages and of the workspace's libraries that they use.

    `build` has Cargo's messages of a build of the workspace. `cargo doc` cannot use such a build, and with the variable
    that permits JSON output it would compile most dependencies again.
    """
    messages = build.read_text() if build else subprocess.check_output(CHECK.split(), cwd=source, text=True)
    builds: dict[str, list[Json]] = {}
    for message in map(json.loads, messages.splitlines()):
        is_artifact = message["reason"] == "compiler-artifact" and not message["profile"]["test"]
        if is_artifact and {"lib", "rlib", "proc-macro"} & set(message["target"]["kind"]):
            builds.setdefault(message["package_id"], []).append(message)
    # Cargo gives each library its own directory.
    search_path = {library(each).parent for copies in builds.values() for each in copies}
    metadata = json.loads(subprocess.check_output(METADATA.split(), cwd=source))
    members = {each["id"]: each for each in metadata["packages"] if each["id"] in metadata["workspace_members"]}
    edges = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    pending = [key for key, package in members.items() if package["name"] in packages]
    for key in pending:
        used = {each["name"]: each["pkg"] for each in edges[key] if any(not use["kind"] for use in each["dep_kinds"])}
        pending += [each for each in used.values() if each in members and each not in pending]
        if builds[key][0]["target"]["kind"] != ["proc-macro"]:
            dependencies = {name: builds[each] for name, each in used.items()}
            yield cached_rustdoc(members[key], builds[key][0], dependencies, search_path)


def cached_rustdoc(package: Json, build: Json, dependencies: dict[str, list[Json]], search_path: set[Path]) -> Json:
    """Keep the last result in Cargo's directory. A crate's metadata changes with its sources and its dependencies."""
    key = hashlib.sha256(library(build).read_bytes() + Path(__file__).read_bytes()).hexdigest()
    directory = library(build).parents[1] / "api-check"
    if not (directory / key).exists():
        result = run_rustdoc(package, build, dependencies, search_path)
        # Most of the output repeats blanket impls for every type.
        items = result["index"].items()
        result["index"] = {key: item for key, item in items if not item["inner"].get("impl", {}).get("blanket_impl")}
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        (directory / "partial").write_text(json.dumps(result))
        (directory / "partial").rename(directory / key)
    return json.loads((directory / key).read_text())


def run_rustdoc(package: Json, build: Json, dependencies: dict[str, list[Json]], search_path: set[Path]) -> Json:
    target = build["target"]
    print(f"Reading the API of {package['name']}.", file=sys.stderr, flush=True)
    environment = os.environ | {f"CARGO_PKG_{key.upper()}": package[key] or "" for key in PACKAGE_KEYS}
    environment |= {"CARGO_MANIFEST_DIR": str(Path(package["manifest_path"]).parent), "RUSTC_BOOTSTRAP": "1"}
    command = [*RUSTDOC.split(), target["src_path"], "--crate-name", target["name"], "--edition", target["edition"]]
    command += ["--crate-type=lib", *(f"-Ldependency={directory}" for directory in search_path)]
    command += [f'--cfg=feature="{feature}"' for feature in build["features"]]
    # A dependency that macros use too is built twice, and only the compiled crate knows which copy is its own.
    linked = subprocess.check_output(["rustc", "-Zls=root", library(build)], env=environment, text=True)
    for name, copies in dependencies.items():
        file = max(map(library, copies), key=lambda file: file.stem.removeprefix("lib") in linked)
        command.append(f"--extern={name}={file}")
    return json.loads(subprocess.check_output([*command, "--output=-"], env=environment))


def library(build: Json) -> Path:
    """Return the file that rustc reads. Some crates also build libraries for C, and a macro has only a shared one."""
    files = {file.suffix: file for file in map(Path, build["filenames"])}
    return files.get(".rmeta") or files.get(".rlib") or Path(build["filenames"][0])
