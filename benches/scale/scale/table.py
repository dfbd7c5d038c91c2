"""Collects the results of each run, and prints them side by side."""

from harness.expect import log


def show(value: float | str) -> str:
    if isinstance(value, str):
        return value
    return f"{value:,.0f}" if isinstance(value, int) or value >= 100 else f"{value:.2f}"


class Column:
    def __init__(self, title: str) -> None:
        self.title = title
        self.values: dict[str, float | str] = {}
        self._compared: set[str] = set()

    def add(self, row: str, value: float | str, is_compared: bool = False) -> None:
        """Records a result. A compared one is also shown as a multiple of the first column."""
        log(f"  {row}: {show(value)}")
        self.values[row] = value
        if is_compared:
            self._compared.add(row)

    def cell(self, row: str, first: "Column") -> str:
        value = self.values.get(row, "-")
        base = first.values.get(row)
        if self is first or row not in self._compared or isinstance(value, str) or isinstance(base, str) or not base:
            return show(value)
        return f"{show(value)} ({value / base:.2f}x)"


def print_table(columns: list[Column]) -> None:
    rows = dict.fromkeys(row for column in columns for row in column.values)
    lines = [["", *(column.title for column in columns)]]
    lines += [[row, *(column.cell(row, columns[0]) for column in columns)] for row in rows]
    widths = [max(map(len, cells)) for cells in zip(*lines, strict=True)]
    lines.insert(1, ["-" * width for width in widths])
    print()
    for line in lines:
        print("|", " | ".join(map(str.ljust, line, widths)), "|")
