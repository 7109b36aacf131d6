"""Measures one key's PUTs and GETs while another key keeps `serve` busy.

usage: python tests/perf/fair_shares.py [postgres]
"""

import asyncio
import multiprocessing
import pathlib
import statistics
import sys
import time

sys.path[:0] = [str(pathlib.Path(__file__).parents[1] / it) for it in ["", "crowds"]]

from crowd import Call, Crowd, with_md5
from lab import BareServe, Database, cpu_seconds

SECONDS = 6
SMALL = bytes(4096)
DELETE = ("<Delete>" + "".join(f"<Object><Key>absent/{it}</Key></Object>" for it in range(1000)) + "</Delete>").encode()
LOADS = {
    "idle": (0, None),
    "64 clients list": (64, lambda _: Call("GET", "/busy?list-type=2")),
    "64 clients PUT": (64, lambda number: Call("PUT", f"/busy/put/{number}", SMALL)),
    "32 clients send DeleteObjects": (32, lambda _: Call("POST", "/busy?delete", DELETE, with_md5(DELETE))),
}


def keep_busy(crowd, clients, call_of, done):
    async def client(number):
        call = call_of(number)
        # Signing each request would take more CPU time than serving it.
        headers = "".join(f"{name}: {value}\r\n" for name, value in crowd.signed_headers(call).items())
        request = f"{call.method} {call.target} HTTP/1.1\r\nhost: {crowd.url.netloc}\r\n{headers}\r\n".encode() + call.body
        reader, writer = await asyncio.open_connection(crowd.url.hostname, crowd.url.port, limit=1 << 20)
        while time.monotonic() < end:
            writer.write(request)
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            await reader.readexactly(int(head.partition(b"content-length:")[2].split()[0]))
            done.value += head.startswith(b"http/1.1 200")

    async def run():
        await asyncio.gather(*map(client, range(clients)))

    end = time.monotonic() + SECONDS
    asyncio.run(run())


async def probe(crowd):
    """The median milliseconds of PUT and GET, and the number of failures."""
    times, failures, end = {"PUT": [], "GET": []}, 0, time.monotonic() + SECONDS - 1
    await asyncio.sleep(1)
    connection = await crowd.connect(0, None)
    while time.monotonic() < end:
        for call in [Call("PUT", "/quiet/a", SMALL), Call("GET", "/quiet/a")]:
            began = time.monotonic()
            await crowd.exchange(call, 0, *connection)
            times[call.method].append(time.monotonic() - began)
            failures += call.status != 200
            await asyncio.sleep(0.05)
    return *(1000 * statistics.median(it) for it in times.values()), failures


def measure(store):
    busy, quiet = Crowd(store, [store.key]), Crowd(store, [store.new_user("quiet", ("s3:*", "*"))])
    busy.in_turn(Call("PUT", it) for it in ["/busy", "/quiet"])
    busy.in_turn(Call("PUT", f"/busy/{it:060}") for it in range(1000))

    def run(load, beside):
        done, before = multiprocessing.RawValue("q"), cpu_seconds([store.process.pid])
        process = multiprocessing.get_context("fork").Process(target=keep_busy, args=(busy, *load, done))
        process.start()
        result = beside()
        process.join()
        return result, done.value / SECONDS, 1000 * (cpu_seconds([store.process.pid]) - before) / max(done.value, 1)

    for name, load in LOADS.items():
        if load[0]:
            print(f"{name}, alone: %.0f a second, %.2f CPU-ms each" % run(load, lambda: None)[1:])
    for name, load in LOADS.items():
        (put_ms, get_ms, failures), rate, _ = run(load, lambda: asyncio.run(probe(quiet)))
        print(f"{name} ({rate:.0f} a second): the other key's PUT {put_ms:.1f} ms, GET {get_ms:.1f} ms, {failures} failed")


if __name__ == "__main__":
    serve = BareServe()
    database = Database(serve.folder / "database", standbys=0) if "postgres" in sys.argv else None
    if database:
        database.start()
        serve.environment["HOLDFAST_METADATA_URL"] = database.url
    with serve:
        try:
            serve.wait_until_ready()
            measure(serve)
        finally:
            if database:
                database.stop()
