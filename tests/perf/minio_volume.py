"""The start of `holdfast server` on a MinIO volume with many objects in one folder: its first answers, and its memory.

PYTHONPATH=tests target/venv/bin/python tests/perf/minio_volume.py BINARY [OBJECTS]
"""

import pathlib
import re
import shutil
import sys
import time

from lab import ROOT, Store, free_port

KMS_KEY = "main:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="


def main(binary, objects="1000000"):
    store = Store(binary=binary, environment={"MINIO_KMS_SECRET_KEY": KMS_KEY})
    bucket = shutil.copytree(ROOT / "links/minio/samples/2023/data", store.folder / "data") / "plain"
    metadata = (bucket / "small/xl.meta").read_bytes()
    for number in range(int(objects)):
        (folder := bucket / f"object-{number:09}").mkdir()
        (folder / "xl.meta").write_bytes(metadata)
    port, began = free_port(), time.monotonic()
    store.s3_url, store.admin_url = store.url(port), store.url(free_port())
    process = store.run("server", store.binary, "server", "data", "--address", f":{port}", "--console-address", store.admin_url.removeprefix("http://"))
    store.await_port("server", port, "/minio/health/live")
    assert store.read("plain", f"object-{int(objects) - 1:09}") == b"hello"
    print(f"first object after {time.monotonic() - began:.1f} s")
    assert store.s3.list_objects_v2(Bucket="plain", StartAfter="object-000000500")["KeyCount"] > 0
    print(f"first listing after {time.monotonic() - began:.1f} s")
    time.sleep(30)
    peak = re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{process.pid}/status").read_text())[1]
    print(f"peak memory after 30 s of the import: {int(peak) >> 10} MiB\n{store.admin('import status')}")


if __name__ == "__main__":
    main(*sys.argv[1:])
