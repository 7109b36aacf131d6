"""Video players that fetch ranges over HTTP, and count their stalls."""

import socket
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

# 8 Mbit/s.
BYTES_PER_S = 1_000_000
CLIP_BYTES = 12 << 20
# A player starts this long after its request, and then stays at most this far ahead.
BUFFER_S = 2
ARRIVALS_PER_S = 100


def has_stalled(url: str, offset: int, begins: float, scale: float) -> bool:
    time.sleep(max(0, begins - time.monotonic()))
    parts, buffer = urllib.parse.urlsplit(url), bytearray(256 << 10)
    with socket.socket() as connection:
        # A larger buffer in the kernel would hide stalls.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, len(buffer))
        connection.connect((parts.hostname, parts.port))
        connection.sendall(f"GET {parts.path}?{parts.query} HTTP/1.1\r\nHost: {parts.netloc}\r\nConnection: close\r\n"
                           f"Range: bytes={offset}-{offset + CLIP_BYTES - 1}\r\n\r\n".encode())
        received, is_late = 0, False
        while count := connection.recv_into(buffer):
            if not received and not buffer.startswith(b"HTTP/1.1 206"):
                return True
            elapsed_s = (time.monotonic() - begins) / scale
            is_late |= elapsed_s > BUFFER_S + received / BYTES_PER_S
            received += count
            time.sleep(max(0, received / BYTES_PER_S - elapsed_s) * scale)
        return is_late or received < CLIP_BYTES


def stalled(clips: list[tuple[str, int]], scale: float) -> int:
    """Plays each clip, a URL and an offset, once. Returns how many viewers stalled."""
    begins, pause_s = time.monotonic() + 1, scale / ARRIVALS_PER_S
    with ThreadPoolExecutor(len(clips)) as players:
        played = [players.submit(has_stalled, *clip, begins + at * pause_s, scale) for at, clip in enumerate(clips)]
        return sum(it.result() for it in played)
