"""Runs the check of a released version's data, and moves its sites to a new pool halfway through.

usage: fixture_pools.py CHECK BINARY

CHECK is a fixture's check-fixture.sh. Those scripts never change, so this one loads their Python code and adds a step
before their `new_work`, which completes the open uploads, tries to delete locked versions and replicates new writes.
"""

import pathlib
import shutil
import subprocess
import sys
from typing import Any

check, binary = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
if (module := check.with_name("check_fixture.py")).exists():
    sys.path.insert(0, str(check.parent))
    sys.dont_write_bytecode = True
    code = module.read_text()
    main = code.index("\nif __name__ ")
else:
    code = check.read_text().split("<<'PYTHON'\n")[1].rsplit("\nPYTHON", 1)[0]
    main = code.index("\nroot = ")
sys.argv[1:] = [str(check.parent), str(binary)]
script: dict[str, Any] = {"__name__": "__main__"}
exec(code[:main], script)
new_work = script["new_work"]


def contents(site: Any) -> Any:
    if "contents" in script:
        return script["contents"](site)
    return {name.text: script["describe"](site.s3, name.text) for name in site.s3.xml("GET", "/").iter("Name")}


def move_to_new_pool(site: Any) -> None:
    before = contents(site)
    environment = getattr(site, "environment", None)
    for command in ("add --drives pool2/{0...3}", "drain 1 --wait", "remove 1"):
        subprocess.run(
            [binary, "storage", "pool", *command.split()], cwd=site.dir, env=environment, check=True, timeout=300
        )
    site.stop()
    shutil.rmtree(site.dir / "drives")
    site.start()
    assert contents(site) == before, f"{site.name} has changed in the drain"


def new_work_in_new_pools(*arguments: Any) -> Any:
    for site in script["sites"]:
        move_to_new_pool(site)
    if "rules_hold" in script:
        script["rules_hold"](script["sites"][0])
    return new_work(*arguments)


# Reading from half of the drives, or without indexes, happens before the move, and the plain check has done it.
script.update(new_work=new_work_in_new_pools, by_halves=lambda *_: None, from_logs=lambda *_: None)
exec(code[main:], script)
