"""Lets the stores take turns at a row."""

import itertools
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from .meter import Pids, Sample

# Runs the turn with this number on one store.
Player = Callable[[int], Sample]
LEAST_FREE_BYTES = 5 << 30


@dataclass
class Schedule:
    """With `loop_seconds`, a row goes on for that long instead of for `repeat` turns."""

    repeat: int
    warms_up: bool
    loop_seconds: float | None

    def run(self, players: Mapping[str, Player], pids: dict[str, Pids]) -> dict[str, list[Sample]]:
        if self.warms_up:
            play(players, 0)
        numbers = itertools.count(int(self.warms_up))
        if self.loop_seconds is None:
            rounds = [play(players, it) for it in itertools.islice(numbers, self.repeat)]
        else:
            for title in players:
                for kind, of_kind in pids[title].items():
                    print(f"{title}, {kind}: perf record -g -p {','.join(map(str, sorted(of_kind)))}", file=sys.stderr)
            deadline, rounds = time.monotonic() + self.loop_seconds, [play(players, next(numbers))]
            while time.monotonic() < deadline:
                rounds.append(play(players, next(numbers)))
        return {title: [it[title] for it in rounds] for title in players}


def play(players: Mapping[str, Player], number: int) -> dict[str, Sample]:
    """Each turn begins with another store."""
    titles, first, samples = list(players), number % len(players), {}
    for title in titles[first:] + titles[:first]:
        if shutil.disk_usage(tempfile.gettempdir()).free < LEAST_FREE_BYTES:
            raise SystemExit(f"{tempfile.gettempdir()} is nearly full: take fewer turns, or set TMPDIR to a larger disk")
        try:
            samples[title] = players[title](number)
        except BaseException:
            print(f"stopped in turn {number} of {title}", file=sys.stderr)
            raise
        # Writes that one store has left must not be charged to the next.
        os.sync()
    return samples
