"""Give each unchanged file of a new checkout the modification time that it had in the previous one.

Cargo compares only these times, so it would otherwise compile every crate again.
The argument is the file that records them.
"""

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path


def restore(files: Iterable[Path], record: Path) -> None:
    previous = json.loads(record.read_text()) if record.exists() else {}
    current = {}
    for file in files:
        content = f"{hashlib.sha256(file.read_bytes()).hexdigest()} {file}"
        if content in previous:
            os.utime(file, ns=(previous[content], previous[content]))
        else:
            file.touch()
        current[content] = file.stat().st_mtime_ns
    partial = record.with_suffix(".partial")
    partial.write_text(json.dumps(current))
    partial.replace(record)


if __name__ == "__main__":
    tracked = map(Path, subprocess.check_output(["git", "ls-files", "-z"], text=True).split("\0"))
    restore((file for file in tracked if file.is_file() and not file.is_symlink()), Path(sys.argv[1]))
