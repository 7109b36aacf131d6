"""What each step of a request costs on this machine when nothing else is done: CPU-seconds per GB."""

import hashlib
import mmap
import os
import socket
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from servers import (
    ROOT,
)

MIB = 1 << 20
PIECE = 512 << 10
# At 4+2, so many bytes are stored for each byte of an object.
STORED = 1.5


def calibrate(folder):
    """The steps by name. `drives` is in seconds on the clock, with six writers."""
    command = ["cargo", "run", "-q", "--release", "-p", "holdfast-digest", "--example", "steps_bench"]
    lines = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    steps = {name: float(cost) for name, cost in map(str.split, lines)}
    rounds = [{**loopback(), **files(folder), **hashes()} for _ in range(3)]
    return steps | {name: min(one[name] for one in rounds) for name in rounds[0]}


def of_put(steps, streams):
    """Receive, MD5 with all streams in lanes, the object's CRC, encode; then CRC and write of each block."""
    per_block = steps["crc"] + steps["write"]
    return steps["receive"] + steps[f"md5-{streams}"] + steps["crc"] + steps["encode"] + STORED * per_block


def of_get(steps, checksums):
    return steps["read"] + checksums * steps["crc"] + steps["send"]


def cost(step, count, size=PIECE):
    began = time.thread_time()
    for number in range(count):
        step(number)
    return (time.thread_time() - began) * 1e9 / (count * size)


def hashes():
    piece = os.urandom(PIECE)
    return {"openssl-md5": cost(lambda _: hashlib.md5(piece), 100), "sha256": cost(lambda _: hashlib.sha256(piece), 100)}


def loopback():
    costs, piece, into = {}, os.urandom(PIECE), bytearray(PIECE)
    with (socket.create_server(("127.0.0.1", 0)) as listener,
          socket.create_connection(listener.getsockname()) as sender, listener.accept()[0] as receiver):
        thread = threading.Thread(target=lambda: costs.update(send=cost(lambda _: sender.sendall(piece), 1000)))
        thread.start()
        costs["receive"] = cost(lambda _: receiver.recv_into(into, PIECE, socket.MSG_WAITALL), 1000)
        thread.join()
    return costs


def files(folder):
    # Page-aligned, for direct I/O.
    memory = mmap.mmap(-1, MIB)
    memory.write(os.urandom(MIB))

    def write(path):
        file = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
        written = cost(lambda _: os.write(file, memory), 64, MIB)
        os.fdatasync(file)
        os.close(file)
        return written

    with tempfile.TemporaryDirectory(dir=folder) as drives, ThreadPoolExecutor(6) as pool:
        began = time.monotonic()
        written = sum(pool.map(write, [f"{drives}/{number}" for number in range(6)])) / 6
        on_the_clock = (time.monotonic() - began) * 1e9 / (6 * 64 * MIB)
        with open(f"{drives}/0", "rb") as file:
            # The first pass fills the page cache.
            read = min(cost(lambda at: os.preadv(file.fileno(), [memory], at * MIB), 64, MIB) for _ in range(2))
    return {"write": written, "read": read, "drives": on_the_clock}
