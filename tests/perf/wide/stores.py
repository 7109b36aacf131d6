"""Holdfast and MinIO on six drives at 4+2: as one process, as three or as six."""

import base64
import contextlib
import json
import os
import pathlib
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from servers import KEYS, Cluster, Machines, Server, fetch, free_port, self_signed, wait

from .meter import Pids

# In a container MinIO's nodes refuse loopback addresses, so everything runs in a network namespace that has this one.
ADDRESS = "192.0.2.1"
MINIO = "MinIO"


@dataclass
class Store:
    """An S3 endpoint. `online_drives` asks the store itself."""

    url: str
    certificate: str | None
    pids: Pids
    drives: list[pathlib.Path]
    online_drives: Callable[[], int]

    def empty_cache(self) -> None:
        """Drops its long files from the page cache."""
        os.sync()
        for path in (it for drive in self.drives for it in drive.rglob("*")):
            with contextlib.suppress(OSError):
                if path.is_file() and path.stat().st_size > 1 << 20:
                    with path.open("rb") as file:
                        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def lose_two_drives(self) -> None:
        for drive in self.drives[-2:]:
            drive.rename(f"{drive}-gone")
            # MinIO would create the folder again, and heal it.
            drive.touch()
        wait(f"{self.url} has four drives left", self.has_lost_two_drives)

    def has_lost_two_drives(self) -> bool:
        time.sleep(1)
        return self.online_drives() == 4


@contextlib.contextmanager
def holdfast(binary: str, folder: pathlib.Path, nodes: int, tls: bool) -> Iterator[Store]:
    peers = "certs" if tls else "secret"
    cluster = Machines if nodes == 3 else Cluster
    with cluster(binary, tls=tls, peers=peers, parent=folder) if nodes > 1 else Server(binary, folder, tls) as store:
        certificate = store.environment.get("HOLDFAST_TLS_CERT")

        def online_drives() -> int:
            return sum(it["state"] == "online" for it in json.loads(store.admin("drive list --json"))["drives"])

        drives = sorted(it.parent for it in store.folder.rglob("holdfast-drive"))
        yield Store(store.s3_url, certificate, store.pids(), drives, online_drives)


@contextlib.contextmanager
def minio(program: str, folder: pathlib.Path, nodes: int, tls: bool) -> Iterator[Store]:
    certificate = None
    if tls:
        certificate, key = self_signed(folder, ADDRESS)
        os.link(certificate, folder / "public.crt")
        os.link(key, folder / "private.key")
    trust = ssl.create_default_context(cafile=certificate) if tls else None
    hosts = [f"{ADDRESS}:{free_port()}" for _ in range(nodes)]
    urls = [f"{'https' if tls else 'http'}://{host}" for host in hosts]
    drives = [folder / f"drive{at}" for at in range(6)]
    places = [f"{urls[at % nodes]}{it}" for at, it in enumerate(drives)] if nodes > 1 else [f"{folder}/drive{{0...5}}"]
    # MINIO_CI_CD allows drives on the root disk.
    settings = {"MINIO_ROOT_USER": KEYS["HOLDFAST_ACCESS_KEY"], "MINIO_ROOT_PASSWORD": KEYS["HOLDFAST_SECRET_KEY"],
                "MINIO_STORAGE_CLASS_STANDARD": "EC:2", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                "MINIO_KMS_SECRET_KEY": f"perf:{base64.b64encode(os.urandom(32)).decode()}",
                "MINIO_PROMETHEUS_AUTH_TYPE": "public", "MINIO_CI_CD": "1", "HOME": str(folder)}
    processes = [subprocess.Popen([program, "server", "--quiet", "--certs-dir", folder, "--address", host, *places],
                                  env=settings, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) for host in hosts]

    def online_drives() -> int:
        lines = fetch(f"{urls[0]}/minio/v2/metrics/cluster", tls=trust)[2].splitlines()
        return sum(int(it.split()[-1]) for it in lines if it.startswith(b"minio_cluster_drive_online_total"))

    try:
        wait("MinIO is ready", lambda: all(fetch(f"{url}/minio/health/cluster", tls=trust)[0] == 200 for url in urls))
        # It reports that before it has finished its start.
        time.sleep(5)
        yield Store(urls[0], certificate, {MINIO: {it.pid for it in processes}}, drives, online_drives)
    finally:
        for process in processes:
            process.kill()
            process.wait()
