"""Runs the rows of S3 on stores that it starts as the rows need them."""

import contextlib
import functools
import itertools
import pathlib
import tempfile
from collections.abc import Iterator

from . import loads
from .clients import Client
from .meter import Meter, Sample
from .report import Result
from .rows import CLIENTS, Row
from .stores import MINIO, Store, holdfast, minio
from .turns import Player, Schedule

# Stores are replaced once they hold this much. Deleting objects instead would charge later rows with the cleanup.
MOST_WRITTEN_BYTES = 4 << 30


def batches(rows: list[Row], turns: int) -> Iterator[list[Row]]:
    """The rows of a batch share their stores."""
    def needs(row: Row) -> tuple[bool, bool]:
        return row.lacks_drives, row.tls

    for _, alike in itertools.groupby(sorted(rows, key=needs), needs):
        batch: list[Row] = []
        for row in alike:
            if batch and sum(it.written_bytes(turns) for it in [*batch, row]) > MOST_WRITTEN_BYTES:
                yield batch
                batch = []
            batch.append(row)
        yield batch


@contextlib.contextmanager
def started(programs: dict[str, str], nodes: int, tls: bool) -> Iterator[dict[str, Store]]:
    with contextlib.ExitStack() as running:
        stores = {}
        for title, program in programs.items():
            folder = pathlib.Path(running.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-minio-")))
            # PostgreSQL runs as another user.
            folder.chmod(0o755)
            stores[title] = running.enter_context((minio if title == MINIO else holdfast)(program, folder, nodes, tls))
        yield stores


def take_turn(row: Row, bucket: str, client: Client, number: int) -> Sample:
    meter = Meter(client.store.pids)
    return meter.sample(row.work(loads.Turn(row.load, bucket, number, client, meter.running)))


def prepared(row: Row, bucket: str, client: Client) -> Player:
    turn = loads.Turn(row.load, bucket, 0, client, contextlib.nullcontext)
    loads.create_bucket(turn)
    if row.prepare:
        row.prepare(turn)
    return functools.partial(take_turn, row, bucket, client)


def run_batch(batch: list[Row], stores: dict[str, Store], schedule: Schedule) -> Iterator[Result]:
    clients = {title: {name: new(store) for name, new in CLIENTS.items()} for title, store in stores.items()}
    # Each row is prepared just before its turns, so that its objects are in the page cache.
    players = ({title: prepared(row, f"row{at}", clients[title][row.client])
                for title in stores if title != MINIO or row.load.feature.is_in_minio} for at, row in enumerate(batch))
    if batch[0].lacks_drives:
        players = (it for it in list(players))
        for store in stores.values():
            store.lose_two_drives()
    for row, of_row in zip(batch, players, strict=True):
        yield Result(row.name, schedule.run(of_row, {title: it.pids for title, it in stores.items()}))


def run(rows: list[Row], programs: dict[str, str], nodes: int, schedule: Schedule) -> Iterator[Result]:
    for batch in batches(rows, schedule.repeat + 1):
        with started(programs, nodes, batch[0].tls) as stores:
            yield from run_batch(batch, stores, schedule)
