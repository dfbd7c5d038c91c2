"""Compare the Rust API, the OpenAPI document and the CRDs with every release in tests/released/api.

Exits with 0 if nothing that was released has broken.
"""

import argparse
import gc
import json
import lzma
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import yaml

from . import Json, rust, rustdoc, schemas

PACKAGES = ("isthmus", "storage-engine", "storage-cluster", "storage-consensus", "storage-drive", "storage-model")
CRATES = [package.replace("-", "_") for package in PACKAGES]
ROOT = Path(__file__).resolve().parents[2]
RECORDS = ROOT / "tests/released/api"


def read_schemas(source: Path) -> Json:
    crds = [yaml.safe_load(file.read_text())["spec"] for file in source.glob("crds/*.yaml")]
    return {
        "openapi": json.loads((source / "docs/reference/openapi.json").read_text()),
        "crds": {crd["names"]["kind"]: crd for crd in crds},
    }


def breaks(record: Json, current: Json, workspace: rustdoc.Workspace | None) -> Iterator[str]:
    yield from schemas.openapi_breaks(record["openapi"], current["openapi"])
    yield from schemas.crd_breaks(record["crds"], current["crds"])
    if workspace:
        released = set(record["rust"])
        yield from rust.breaks(released, rust.describe(workspace, CRATES, released))


def check(records: dict[str, Json], current: Json, workspace: rustdoc.Workspace | None) -> bool:
    accepted = tomllib.loads((RECORDS / "accepted.toml").read_text())
    found = list(schemas.numbered_names([record["openapi"] for record in records.values()], current["openapi"]))
    for release, record in records.items():
        differences = {each.partition("\n")[0]: each for each in breaks(record, current, workspace)}
        found += [f"{release}  {text}" for line, text in differences.items() if line not in accepted.get(release, [])]
    compared = f"{'the Rust API, ' if workspace else ''}the OpenAPI document and the CRDs"
    print(*found, f"{'FAILED' if found else 'COMPATIBLE'}  compared {compared} with {', '.join(records)}", sep="\n")
    return not found


def main() -> int:
    files = {file.name.removesuffix(".json.xz"): file for file in sorted(RECORDS.glob("*.json.xz"))}
    parser = argparse.ArgumentParser(prog="bin/api-check", description=__doc__)
    parser.add_argument("--source", type=Path, default=ROOT, help="Read this checkout instead of the working tree.")
    parser.add_argument("--build", type=Path, help="Read Cargo's JSON messages from this file instead of compiling.")
    add = parser.add_mutually_exclusive_group().add_argument
    add("--schemas", action="store_true", help="Leave out the Rust API, so that nothing is compiled.")
    add("--new", choices=files, help="List what the Rust API has gained since this release.")
    add("--record", metavar="RELEASE", help="Save the interfaces as those of this release.")
    options = parser.parse_args()
    if not files and not options.record:
        parser.error(f"{RECORDS} has no release to compare with")

    records = {release: json.loads(lzma.decompress(file.read_bytes())) for release, file in files.items()}
    current = read_schemas(options.source)
    if options.schemas:
        return 0 if check(records, current, None) else 1
    workspace = rustdoc.Workspace(rustdoc.document(options.source, PACKAGES, options.build))
    if options.record:
        text = json.dumps(current | {"rust": sorted(rust.describe(workspace, CRATES))}, indent=1, sort_keys=True)
        (RECORDS / f"{options.record}.json.xz").write_bytes(lzma.compress(text.encode()))
    elif options.new:
        released = set(records[options.new]["rust"])
        print(*sorted(rust.describe(workspace, CRATES, released) - released), sep="\n")
    elif not check(records, current, workspace):
        return 1
    return 0


if __name__ == "__main__":
    # Collections would walk rustdoc's millions of objects again and again.
    gc.disable()
    sys.exit(main())
