"""Carries out a scenario's runs one after another, each on new machines."""

import os
from collections.abc import Callable, Iterable
from http.client import HTTPException
from pathlib import Path

from harness.expect import Failure, log

from .lab import Lab
from .table import Column, print_table

# The title of a column, and the function that fills it.
Run = tuple[str, Callable[[Lab, Column], None]]


def run_all(runs: Iterable[Run], data: Path, logs: Path) -> bool:
    """Prints the table, with as much as each run has measured. Returns whether all runs were completed."""
    columns = []
    is_complete = True
    for number, (title, measure) in enumerate(runs, 1):
        log(f"{number}. {title}")
        columns.append(Column(title))
        # The previous run's files have just been deleted.
        os.sync()
        with Lab(data, logs / str(number)) as lab:
            try:
                measure(lab, columns[-1])
            except (Failure, OSError, HTTPException) as error:
                log(f"  FAILED: {error}; the logs are in {logs / str(number)}")
                columns[-1].title += " (FAILED)"
                is_complete = False
    print_table(columns)
    return is_complete
