"""Events into NATS: whether delivery keeps up with small PUTs, how fast a backlog drains, and the CPU time of an event.

    cargo build --release && tests/run install venv nats minio
    target/venv/bin/python tests/perf/events.py [BINARY] [--objects N]

`holdfast server` and MinIO get the same variables, so both send MinIO's record to a JetStream stream. MinIO also gets a
queue folder, without which it drops events. `holdfast bench` puts objects of 1 KiB, in turn into a bucket without a rule
and one with a rule. An event's CPU time is the difference between the two, in the store's process; the median counts.
For the backlog, the objects are put while NATS is stopped, and the time runs from the first event's arrival to the last.
"""

import argparse
import os
import pathlib
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from lab import ROOT, ROOT_KEY, Store, free_port, wait
from lab.brokers import Nats
from lab.host import cpu_seconds

ROUNDS = 3


class Subject(Store):
    """`program server`, with NATS as its target."""

    def __init__(self, program: pathlib.Path, binary: pathlib.Path, objects: int) -> None:
        super().__init__(binary=binary, parent=ROOT / "target")
        self.program, self.objects, self.sent = program, objects, 0

    def start(self) -> None:
        self.nats = Nats(self)
        self.nats.create("events")
        port = free_port()
        self.s3_url = self.url(port)
        target = {"ENABLE": "on", "ADDRESS": self.nats.address, "SUBJECT": "events", "JETSTREAM": "on",
                  "QUEUE_DIR": f"{self.folder}/queue", "QUEUE_LIMIT": str(10 * self.objects)}
        self.environment |= {f"MINIO_NOTIFY_NATS_{name}": it for name, it in target.items()} | {
            "MINIO_ROOT_USER": ROOT_KEY[0], "MINIO_ROOT_PASSWORD": ROOT_KEY[1], "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        self.server = self.run("server", self.program, "server", "--address", f"127.0.0.1:{port}",
                               "--console-address", f"127.0.0.1:{free_port()}", "data")
        self.await_port("server", port, "/minio/health/cluster")
        for bucket in ["quiet", "loud"]:
            self.s3.create_bucket(Bucket=bucket)
        rule = {"QueueArn": "arn:minio:sqs::_:nats", "Events": ["s3:ObjectCreated:*"]}
        self.s3.put_bucket_notification_configuration(Bucket="loud", NotificationConfiguration={"QueueConfigurations": [rule]})

    def put(self, bucket: str) -> float:
        """Returns the seconds that the PUTs took."""
        os.sync()
        began = time.monotonic()
        self.shell(f"holdfast bench put --endpoint {self.s3_url} --bucket {bucket} --size 1KiB --count {self.objects} --concurrency 32"
                   f" --prefix {time.monotonic_ns()}/")
        self.sent += self.objects * (bucket == "loud")
        return time.monotonic() - began

    def await_events(self) -> float:
        """Returns the seconds until the stream has all events."""
        began = time.monotonic()
        wait("all events", lambda: self.nats.count("events") >= self.sent, 3600)
        return time.monotonic() - began

    def round(self, bucket: str) -> tuple[float, float, float]:
        """The PUTs a second, the seconds from the last PUT to the last event, and the CPU time of an object in µs."""
        before = cpu_seconds({self.server.pid})
        seconds, lag = self.put(bucket), self.await_events()
        # Work that follows a write, such as trimming the change log, counts in both kinds of round.
        time.sleep(12)
        return self.objects / seconds, lag, (cpu_seconds({self.server.pid}) - before) * 1e6 / self.objects

    def drain(self) -> float:
        """Returns the events a second, by the times that the stream gave them."""
        self.nats.process.terminate()
        self.nats.process.wait()
        first = self.sent + 1
        self.put("loud")
        self.nats.start()
        self.await_events()
        begin, end = (self.nats.jetstream(lambda it, number=number: it.get_msg("events", number)).time for number in [first, self.sent])
        return float(self.objects / (end - begin).total_seconds())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", type=pathlib.Path, default=ROOT / "target/release/holdfast")
    parser.add_argument("--objects", type=int, default=20_000)
    options = parser.parse_args()
    print("| store | PUT/s | PUT/s with events | last event, s | backlog, events/s | CPU for an event, µs |\n|---|---|---|---|---|---|")
    for name, program in [("Holdfast", options.binary.absolute()), ("MinIO", ROOT / "target/minio/bin/minio")]:
        with Subject(program, options.binary, options.objects) as store:
            rounds = [(store.round("quiet"), store.round("loud")) for _ in range(ROUNDS)]
            rows = [(quiet[0], loud[0], loud[1], loud[2] - quiet[2]) for quiet, loud in rounds]
            plain, with_events, lag, cpu = map(statistics.median, zip(*rows))
            print(f"| {name} | {plain:.0f} | {with_events:.0f} | {lag:.1f} | {store.drain():.0f} | {cpu:.0f} |", flush=True)


if __name__ == "__main__":
    main()
