#!/usr/bin/env python3
"""CPU time of Holdfast beside MinIO's, both storing 4+2, with curl as the client.

By default each is one process on six folders. With --cluster each has six nodes with one drive, and all their processes
count: for Holdfast also the gateway, the worker, PostgreSQL and its synchronous standby. With --machines each has three
processes with two drives, which for Holdfast are `cluster run`. With --tls both use TLS to the
client and between the nodes; without it neither does. The servers take turns, and the cheapest run of each row counts.
--other adds a second build of Holdfast, such as an earlier release.

Needs root, curl 7.87, `unshare` and `ip`, and for --cluster PostgreSQL and openssl. conda-forge has MinIO as
`minio-server`.

    cargo build --profile dist && tests/perf/against_minio.py --minio PATH [--cluster | --machines] [--tls] [--quick] [--only WORDS]
        [--other PATH]
"""

import argparse
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from servers import (
    KEYS,
    ROOT,
    Cluster,
    Machines,
    Server,
    cpu_seconds,
    free_port,
    self_signed,
    wait,
)

# In a container MinIO's nodes refuse loopback addresses, so everything runs in a network namespace that has this one.
ADDRESS = "192.0.2.1"
IN_NAMESPACE = "HOLDFAST_PERF_NAMESPACE"
KIB, MIB = 1 << 10, 1 << 20
PARTS = 16


@dataclass
class Store:
    """An S3 endpoint, and its processes by kind."""

    url: str
    certificate: str | None
    pids: dict[str, set[int]]
    folder: pathlib.Path

    def empty_cache(self) -> None:
        """Drops its long files from the page cache."""
        os.sync()
        for path in self.folder.rglob("*"):
            with contextlib.suppress(OSError):
                if path.is_file() and path.stat().st_size > 10 * MIB:
                    with path.open("rb") as file:
                        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def curl(self, path: str, *options: str) -> bytes:
        command = ["curl", "--no-progress-meter", "--noproxy", "*", "--http1.1",
                   "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ":".join(KEYS.values()),
                   "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", *options, f"{self.url}/perf{path}"]
        if self.certificate:
            command += ["--cacert", self.certificate]
        return subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout

    def many(self, path: str, streams: int, body_len: int, *options: str) -> list[str]:
        """Sends a request for each path of a curl pattern, and returns the ETags in the order of the URLs."""
        shown = "%{http_code} %{size_download} %{url} %header{etag}\n"
        lines = self.curl(path, "--parallel", "--parallel-immediate", "--parallel-max", str(streams),
                          "--output", os.devnull, "--write-out", shown, *options).decode().splitlines()
        for line in lines:
            if not line.startswith(f"200 {body_len} "):
                raise SystemExit(f"expected status 200 and {body_len} bytes: {line}")
        return [line.split()[3] for line in sorted(lines)]

    def cpu_ms(self, work: Callable[["Store"], int]) -> dict[str, float]:
        """CPU time of each kind of process for one of the operations that `work` counts."""
        before = {kind: cpu_seconds(pids) for kind, pids in self.pids.items()}
        count = work(self)
        return {kind: (cpu_seconds(pids) - before[kind]) * 1000 / count for kind, pids in self.pids.items()}


@dataclass
class Load:
    """Requests for `count` objects that all have the bytes of `file`."""

    file: pathlib.Path
    count: int
    streams: int

    def keys(self, turn: int) -> str:
        return f"/{self.file.name}-{turn}/[1-{self.count}]"

    def put(self, store: Store, turn: int) -> int:
        return len(store.many(self.keys(turn), self.streams, 0, "--upload-file", str(self.file)))

    def get(self, store: Store, _turn: int) -> int:
        return sum(len(store.many(self.keys(0), self.streams, self.file.stat().st_size)) for _ in range(2))

    def cold_get(self, store: Store, _turn: int) -> int:
        store.empty_cache()
        return len(store.many(self.keys(0), self.streams, self.file.stat().st_size))

    def head(self, store: Store, _turn: int) -> int:
        return sum(len(store.many(self.keys(0), self.streams, 0, "--head")) for _ in range(3))

    def multipart(self, store: Store, turn: int) -> int:
        for number in range(self.count):
            key = f"/parts-{turn}-{number}"
            begun = store.curl(f"{key}?uploads=", "--fail", "--request", "POST").decode()
            upload = re.findall("<UploadId>(.*)</UploadId>", begun)[0]
            path = f"{key}?partNumber=[1-{PARTS}]&uploadId={upload}"
            etags = store.many(path, self.streams, 0, "--upload-file", str(self.file))
            parts = "".join(f"<Part><PartNumber>{at}</PartNumber><ETag>{etag}</ETag></Part>"
                            for at, etag in enumerate(etags, 1))
            document = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"
            store.curl(f"{key}?uploadId={upload}", "--fail", "--header", "Content-Type: text/xml", "--data", document)
        return self.count

    def check(self, store: Store) -> None:
        if store.curl(f"/{self.file.name}-0/1") != self.file.read_bytes():
            raise SystemExit(f"{store.url} returned other bytes than were stored")


@contextlib.contextmanager
def holdfast(binary: str, folder: pathlib.Path, nodes: int, tls: bool) -> Iterator[Store]:
    peers = "certs" if tls else "secret"
    cluster = Machines if nodes == 3 else Cluster
    with cluster(binary, tls=tls, peers=peers, parent=folder) if nodes > 1 else Server(binary, folder, tls) as store:
        pids = store.pids() if nodes > 1 else {"serve": {store.process.pid}}
        yield Store(store.s3_url, store.environment.get("HOLDFAST_TLS_CERT"), pids, folder)


@contextlib.contextmanager
def minio(program: str, folder: pathlib.Path, nodes: int, tls: bool) -> Iterator[Store]:
    certificate = None
    if tls:
        certificate, key = self_signed(folder, ADDRESS)
        os.link(certificate, folder / "public.crt")
        os.link(key, folder / "private.key")
    hosts = [f"{ADDRESS}:{free_port()}" for _ in range(nodes)]
    urls = [f"{'https' if tls else 'http'}://{host}" for host in hosts]
    drives = [f"{urls[at % nodes]}{folder}/drive{at}" for at in range(6)] if nodes > 1 else [f"{folder}/drive{{1...6}}"]
    # MINIO_CI_CD allows drives on the root disk.
    settings = {"MINIO_ROOT_USER": KEYS["HOLDFAST_ACCESS_KEY"], "MINIO_ROOT_PASSWORD": KEYS["HOLDFAST_SECRET_KEY"],
                "MINIO_STORAGE_CLASS_STANDARD": "EC:2", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                "MINIO_CI_CD": "1", "HOME": str(folder)}
    processes = [subprocess.Popen([program, "server", "--quiet", "--certs-dir", folder, "--address", host, *drives],
                                  env=settings, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for host in hosts]

    def is_ready() -> bool:
        command = ["curl", "--silent", "--fail", "--fail-early", "--insecure", "--noproxy", "*"]
        return subprocess.run(command + [f"{url}/minio/health/cluster" for url in urls], check=False).returncode == 0

    try:
        wait("MinIO is ready", is_ready)
        # It reports that before it has finished its start.
        time.sleep(5)
        yield Store(urls[0], certificate, {"MinIO": {it.pid for it in processes}}, folder)
    finally:
        for process in processes:
            process.kill()
            process.wait()


def compare(stores: dict[str, Store], folder: pathlib.Path, options: argparse.Namespace) -> None:
    def load(size: int, count: int, streams: int) -> Load:
        file = folder / str(size)
        file.write_bytes(os.urandom(size))
        return Load(file, count // 2 if options.quick else count, streams)

    small, middle, large, parts = load(4 * KIB, 1000, 16), load(MIB, 160, 8), load(64 * MIB, 8, 4), load(16 * MIB, 2, 4)
    rows = [("PUT 4 KiB", small.put), ("GET 4 KiB", small.get), ("HEAD 4 KiB", small.head),
            ("PUT 1 MiB", middle.put), ("GET 1 MiB", middle.get), ("PUT 64 MiB", large.put), ("GET 64 MiB", large.get),
            ("GET 64 MiB, cold", large.cold_get), ("multipart 256 MiB", parts.multipart)]
    for store in stores.values():
        store.curl("", "--fail", "--request", "PUT")
    own, *baselines = stores
    titles = [*stores[own].pids, own, *(title for name in baselines for title in (name, "ratio"))]
    print(f"| CPU-ms/op | {' | '.join(titles)} |\n|{'---|' * (len(titles) + 1)}")
    for name, work in (row for row in rows if options.only in row[0]):
        runs: list[list[dict[str, float]]] = [[] for _ in stores]
        for turn in range(options.repeat):
            for store, done in zip(stores.values(), runs, strict=True):
                done.append(store.cpu_ms(lambda store, work=work, turn=turn: work(store, turn)))
                # Writes that one store has left must not be charged to the next.
                os.sync()
        ours, *theirs = (min(done, key=lambda run: sum(run.values())) for done in runs)
        cells = [*ours.values(), total := sum(ours.values())]
        for run in theirs:
            cells += [sum(run.values()), total / sum(run.values())]
        print(f"| {name} | {' | '.join(f'{it:,.2f}' for it in cells)} |", flush=True)
    if not options.only:
        for it in small, middle, large:
            for store in stores.values():
                it.check(store)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--minio", metavar="PATH", required=True, help="the MinIO server")
    parser.add_argument("--other", metavar="PATH", help="another build of Holdfast")
    shape = parser.add_mutually_exclusive_group()
    shape.add_argument("--cluster", dest="nodes", action="store_const", const=6, default=1, help="six nodes each")
    shape.add_argument("--machines", dest="nodes", action="store_const", const=3, help="three machines each")
    parser.add_argument("--tls", action="store_true", help="TLS to the client and between the nodes")
    parser.add_argument("--repeat", type=int, default=3, help="runs of each row (default: 3)")
    parser.add_argument("--quick", action="store_true", help="half of the operations")
    parser.add_argument("--only", default="", choices=["", "4 KiB", "1 MiB", "64 MiB", "multipart"], help="only these rows")
    options = parser.parse_args()
    if IN_NAMESPACE not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], os.environ | {IN_NAMESPACE: "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)
    with tempfile.TemporaryDirectory(prefix="holdfast-minio-") as name:
        folder = pathlib.Path(name)
        # PostgreSQL runs as another user.
        folder.chmod(0o755)
        with contextlib.ExitStack() as running:
            stores = {}
            for title, start, program in [("Holdfast", holdfast, options.binary), ("other", holdfast, options.other),
                                          ("MinIO", minio, options.minio)]:
                if program:
                    (folder / title).mkdir()
                    stores[title] = running.enter_context(start(os.path.abspath(program), folder / title, options.nodes, options.tls))
            compare(stores, folder, options)


if __name__ == "__main__":
    main()
