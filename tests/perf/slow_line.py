#!/usr/bin/env python3
"""A link with its defaults between two `serve`s, through a proxy that limits all uploads together.

    HOLDFAST_BINARY=$PWD/target/release/holdfast target/venv/bin/python tests/perf/slow_line.py
"""

import argparse
import contextlib
import pathlib
import random
import socket
import socketserver
import sys
import threading
import time

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[1] / folder) for folder in [".", "identity", "links"]]

from lab import Serve, free_port
from stores import ON, connect, new_bucket, route


class Line(socketserver.ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 256

    def __init__(self, store: Serve, bytes_per_second: float) -> None:
        super().__init__(("127.0.0.1", free_port()), Connection)
        self.target = ("127.0.0.1", int(store.s3_url.rpartition(":")[2]))
        self.s3_url = f"http://127.0.0.1:{self.server_address[1]}"
        self.rate, self.sent, self.busy_until, self.lock = bytes_per_second, 0, 0.0, threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def carry(self, length: int) -> None:
        with self.lock:
            now = time.monotonic()
            self.sent += length
            self.busy_until = until = max(self.busy_until, now - 0.1) + length / self.rate
        time.sleep(max(0, until - now))


class Connection(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        with socket.create_connection(self.server.target) as store:
            threading.Thread(target=self.copy, args=[self.request, store], daemon=True).start()
            self.copy(store, self.request)

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while piece := source.recv(16 << 10):
                if source is self.request:
                    self.server.carry(len(piece))
                sink.sendall(piece)
            sink.shutdown(socket.SHUT_WR)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--mbit", type=float, default=10, help="the line's Mbit/s (default: 10)")
    parser.add_argument("--objects", type=int, default=16, help="their number (default: 16)")
    parser.add_argument("--mib", type=int, default=20, help="the size of each (default: 20)")
    options = parser.parse_args()
    with Serve() as here, Serve() as there:
        line = Line(there, options.mbit * 125_000)
        for store in [here, there]:
            new_bucket(store, "data")
        for number in range(options.objects):
            here.s3.put_object(Bucket="data", Key=str(number), Body=random.randbytes(options.mib << 20))
        connect(here, line, "data", ExistingObjectReplication=ON)
        began, least, shown = time.monotonic(), options.objects * (options.mib << 20) / line.rate, (0, None)
        print(f"The line needs {least:.0f} s.\n\n| seconds | MiB sent | objects delivered | error |\n|---|---|---|---|")
        while shown[0] < options.objects:
            time.sleep(2)
            elapsed, now = time.monotonic() - began, (len(there.keys("data")), route(here, "data")["error"])
            if now != shown:
                print(f"| {elapsed:.0f} | {line.sent / 2**20:.1f} | {now[0]} | {now[1] or ''} |", flush=True)
            shown = now
            if elapsed > 3 * least + 60:
                sys.exit(f"gave up with {now[0]} objects delivered and {line.sent >> 20} MiB sent")
        assert all(there.read("data", key) == here.read("data", key) for key in here.keys("data"))


if __name__ == "__main__":
    main()
