"""Ratios with their spread, as a table and as JSON."""

import statistics
from dataclasses import asdict, dataclass
from typing import Any

from .meter import Sample

OWN = "Holdfast"


@dataclass
class Ratio:
    """Of Holdfast to another store, each turn against the same turn."""

    median: float
    least: float
    most: float

    def __str__(self) -> str:
        return f"{self.median:.2f} ({self.least:.2f}-{self.most:.2f})"


@dataclass
class Result:
    """The turns of each store. Ratios compare the CPU time, or with `compares_elapsed` the time that a user waits."""

    name: str
    turns: dict[str, list[Sample]]
    compares_elapsed: bool = False

    def figures(self, title: str) -> list[float]:
        return [it.elapsed if self.compares_elapsed else it.cpu for it in self.turns[title]]

    def ratios(self) -> dict[str, Ratio]:
        each = {title: [ours / theirs for ours, theirs in zip(self.figures(OWN), self.figures(title), strict=True)]
                for title in self.turns if title != OWN}
        return {title: Ratio(statistics.median(it), min(it), max(it)) for title, it in each.items()}

    def cells(self) -> dict[str, str]:
        """Medians by the title of their column."""
        def median(figures: list[float]) -> str:
            return f"{statistics.median(figures):,.2f}"

        own, unit = self.turns[OWN], "ms" if self.compares_elapsed else "CPU-ms"
        cells = {f"ratio to {title}": str(ratio) for title, ratio in self.ratios().items()}
        cells |= {f"{title}, {unit}": median(self.figures(title)) for title in self.turns}
        if len(own[0].cpu_by_kind) > 1:
            cells |= {f"{kind}, CPU-ms": median([it.cpu_by_kind[kind] for it in own]) for kind in own[0].cpu_by_kind}
        if not self.compares_elapsed:
            cells |= {f"{title}, ms": median([it.elapsed for it in turns]) for title, turns in self.turns.items()}
        return cells

    def line(self) -> str:
        ratios = "".join(f"; to {title} {ratio}" for title, ratio in self.ratios().items())
        return f"{self.name}: {statistics.median(self.figures(OWN)):,.2f} {'ms' if self.compares_elapsed else 'CPU-ms'}{ratios}"

    def json(self) -> dict[str, Any]:
        return asdict(self) | {"ratios": {title: asdict(it) for title, it in self.ratios().items()}}


def worst_first(results: list[Result], baseline: str) -> list[Result]:
    """Rows without a ratio to `baseline` come last, the costliest first."""
    def badness(result: Result) -> tuple[float, float]:
        ratio = result.ratios().get(baseline)
        return ratio.median if ratio else 0, statistics.median(result.figures(OWN))

    return sorted(results, key=badness, reverse=True)


def table(results: list[Result]) -> str:
    rows = {it.name: it.cells() for it in results}
    titles = max((list(it) for it in rows.values()), key=len)
    lines = [["for each operation", *titles], ["---", *["--:"] * len(titles)]]
    lines += [[name, *(cells.get(it, "") for it in titles)] for name, cells in rows.items()]
    return "\n".join(f"| {' | '.join(it)} |" for it in lines)
