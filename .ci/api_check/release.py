"""Reads the manual and the manifests of the working tree, and those of the last release.

The release's files are kept in an archive that is named after its commit, because a checkout may have no history.
"""

import io
import lzma
import re
import subprocess
import tarfile
from pathlib import Path

from . import ROOT, Files

RECORDS = ROOT / "tests/released/promised"
SHOWN = ("README.md", "SECURITY.md", "docs", "manifests", "crds")
# Pages for contributors, pictures, and files that only copy or query others.
LEFT_OUT = re.compile(r"^docs/(design|decisions)/|^manifests/chart/files/|/dashboards/|\.png$")


def working_tree() -> Files:
    paths = (path for top in SHOWN for path in (ROOT / top, *(ROOT / top).rglob("*")) if path.is_file())
    names = (str(path.relative_to(ROOT)) for path in paths)
    return {name: (ROOT / name).read_text(errors="replace") for name in names if not LEFT_OUT.search(name)}


def unpack(archive: bytes) -> Files:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        members = (member for member in tar if member.isfile() and not LEFT_OUT.search(member.name))
        return {member.name: file.read().decode() for member in members if (file := tar.extractfile(member))}


def from_git(commit: str) -> Files | None:
    """Return the files of a commit, or None if this checkout lacks it."""
    try:
        archived = subprocess.run(["git", "archive", commit, *SHOWN], cwd=ROOT, capture_output=True)
    except FileNotFoundError:
        return None
    return unpack(archived.stdout) if archived.returncode == 0 else None


def recorded() -> tuple[str, Files]:
    """Return the commit of the last release, and its files."""
    (archive,) = RECORDS.glob("*.tar.xz")
    return archive.name.removesuffix(".tar.xz"), unpack(archive.read_bytes())


def record(commit: str, files: Files) -> Path:
    """Replace the archive. The same files always give the same bytes."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in sorted(files.items()):
            member = tarfile.TarInfo(name)
            member.size = len(text.encode())
            tar.addfile(member, io.BytesIO(text.encode()))

    for earlier in RECORDS.glob("*.tar.xz"):
        earlier.unlink()
    archive = RECORDS / f"{commit}.tar.xz"
    archive.write_bytes(lzma.compress(buffer.getvalue()))
    return archive


def version(files: Files) -> str:
    return str(re.findall(r"^version: (\S+)", files["manifests/chart/Chart.yaml"], re.MULTILINE)[0])
