"""Derives the names that a manual and its manifests promise, each as one line such as `command isthmus rule lag`."""

import re
from collections.abc import Iterator

from . import Files

# Ends the line of something that users must specify. A release may drop such a demand, but not add one.
REQUIRED = " is required"
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")
# What precedes `isthmus` where it is the program, and not the product or a namespace.
INVOCATION = re.compile(r"(?:^\s*(?:\$ )?|\b(?:exec|env|until) |\./|; |&& |\$\()isthmus ([a-z][^`|;#)&]*)")
VARIABLE = re.compile(r"\b(?:ISTHMUS|OTEL)_[A-Z0-9_]+|\bAWS_CA_BUNDLE")
# The routes of the admin API are compared through its OpenAPI document.
ROUTE = re.compile(r"(?<=[`\s])/(?:livez|readyz|metrics|events|minio/[\w/]+\w|_isthmus/health/\w+)(?![\w/])")


def code(text: str) -> list[str]:
    return re.findall(r"`([^`]+)`", text)


def sections(page: str) -> Iterator[tuple[str, str]]:
    """Yield the line of each heading, and the text up to the next one."""
    _, *parts = re.split(r"^(#+ .*)\n", page, flags=re.MULTILINE)
    yield from zip(parts[::2], parts[1::2], strict=True)


def rows(text: str) -> Iterator[list[str]]:
    """Yield the cells of each table row that begins with code."""
    for line in text.splitlines():
        if line.startswith("| `"):
            yield [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]


def commands(page: str) -> Iterator[str]:
    for heading, text in sections(page):
        title = heading.lstrip("# ")
        command = f"command {title if title.startswith('isthmus ') else 'isthmus'}"
        yield command
        for aliases in re.findall(r"^Aliases: (.*)", text, re.MULTILINE):
            yield from (f"{command.rpartition(' ')[0]} {alias}" for alias in code(aliases))

        position = 0
        for spelled, description in rows(text):
            # The last spelling is the long one.
            names = [f"{command} {spelling.split()[0]}" for spelling in code(spelled)]
            if not spelled.startswith("`-"):
                position += 1
                names = [f"{command} <{position}>"]
            yield from names
            for values in re.findall(r"Values: ([^.]*)", description):
                yield from (f"{names[-1]} takes {value}" for value in code(values))

        for usage in re.findall(r"^Usage: (.*)", text, re.MULTILINE):
            # An option in a group, such as `<--to <PEER>|--from <PEER>>`, is not required by itself.
            yield from (f"{command} {option}{REQUIRED}" for option in re.findall(r" (--[a-z0-9-]+)", usage))


def command_lines(path: str, text: str) -> Iterator[str]:
    """Yield the arguments of each command that a page shows or a manifest runs."""
    if path.endswith(".md"):
        parts = text.split("```")
        text = "\n".join([*parts[1::2], *code("\n".join(parts[::2]))])
    for line in text.replace("\\\n", " ").splitlines():
        yield from INVOCATION.findall(line)
    if path.startswith("manifests/compose/"):
        yield from re.findall(r"command: (.*)", text)
        yield from (words.replace(",", "") for words in re.findall(r"\[CMD, isthmus, (.*)\]", text))
    if path.startswith(("manifests/base/", "manifests/chart/templates/")):
        # A template has one container, and may collect its arguments in several lines.
        lines = " ".join(line for line in text.splitlines() if re.search(r"\$args|args: ", line))
        for words in re.findall(r'(?:args: \[|list )((?:"?[a-z][a-z-]*"?[, ]*)+)', lines)[:1]:
            yield " ".join([*re.findall(r"[a-z-]+", words), *OPTION.findall(lines)])


def examples(files: Files, documented: set[str]) -> Iterator[str]:
    """Yield the commands and options in use. These include the aliases that the reference leaves out."""
    groups = {name.rpartition(" ")[0] for name in documented if re.fullmatch(r"command( [a-z][a-z-]*)+", name)}
    for path, text in files.items():
        for line in command_lines(path, text):
            command, words = "command isthmus", line.split()
            while words and command in groups and re.fullmatch(r"[a-z][a-z-]*", words[0]):
                command += f" {words.pop(0)}"
            yield command
            if command not in groups:
                yield from (f"{command} {option}" for option in OPTION.findall(line))


def configuration(page: str) -> Iterator[str]:
    file = ""
    # The introduction has another kind of table.
    for heading, text in list(sections(page))[1:]:
        if heading.startswith("## "):
            file = "config (standalone store)" if "Standalone" in heading else "config"
        parent = "".join(f"{name}." for name in code(heading)) if heading.startswith("### ") else ""
        for spelled, kinds, default, _ in rows(text):
            key = f"{file} {parent}{spelled.strip('`')}"
            yield key
            yield from (f"{key} takes {value}" for value in code(kinds) or kinds.split(",")[0].split(" or "))
            if default == "required":
                yield key + REQUIRED


def metrics(page: str) -> Iterator[str]:
    """A new label counts as a change too, because it breaks the queries that join or count the series."""
    for heading, text in sections(page):
        shared = heading.partition(": labels ")[2]
        for spelled, kind, own, _ in rows(text):
            labels = ", ".join(sorted(re.findall(r"\w+", f"{shared} {own}")))
            yield from (f"metric isthmus_{name} is a {kind} by ({labels})" for name in code(spelled))


def generated(files: Files) -> set[str]:
    """Return the names in the manifests, and on the pages that the tests generate from the code."""
    alerts = re.findall(r"- alert: (\w+)", files["manifests/components/monitoring/alerts.yaml"])
    kustomizations = (path.rpartition("/")[0] for path in files if path.endswith("/kustomization.yaml"))
    return {
        *commands(files["docs/reference/cli.md"]),
        *configuration(files["docs/reference/configuration.md"]),
        *metrics(files["docs/metrics.md"]),
        *(f"alert {name}" for name in alerts),
        *(f"kustomization {directory}" for directory in kustomizations),
    }


def promised(files: Files) -> set[str]:
    names = generated(files)
    everything = "\n".join(files.values())
    exit_codes = dict(sections(files["docs/reference/admin-api.md"]))["## Exit codes"]
    return {
        *names,
        *examples(files, names),
        *(f"exit code {number}" for number in re.findall(r"\| (\d+) \|", exit_codes)),
        *(f"variable {name}" for name in VARIABLE.findall(everything)),
        *(f"route {path}" for path in ROUTE.findall(everything)),
    }


def new_demands(released: set[str], current: set[str]) -> Iterator[str]:
    """Find what has become required in a command or a map that users have already written."""
    for name in sorted(current - released):
        if name.endswith(REQUIRED):
            owner = re.sub(r"(\[\])?[ .][^ .]+$", "", name.removesuffix(REQUIRED))
            if owner in released or re.fullmatch(r"config( \(.*\))?( store)?", owner):
                yield f"{name.removesuffix(REQUIRED)}: now required"
