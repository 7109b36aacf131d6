"""Paths, ports, waits and plain requests on the machine that runs the tests."""

import contextlib
import os
import pathlib
import random
import socket
import subprocess
import time
import urllib.error
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = pathlib.Path(os.environ.get("HOLDFAST_BINARY", ROOT / "target/debug/holdfast")).absolute()
TIMEOUT_MS = int(os.environ.get("HOLDFAST_TEST_TIMEOUT_MS", "120000"))
# Below the ports of the Rust tests, and of outgoing connections.
PORTS = range(10_000, 15_000)


def free_port():
    """An abstract socket reserves the port until this process ends, so that suites can run side by side."""
    for port in random.SystemRandom().sample(PORTS, 100):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as reservation, socket.socket() as probe:
            reservation.bind(f"\0holdfast-test-port-{port}")
            probe.bind(("127.0.0.1", port))
            reservation.detach()
            return port
    raise OSError(f"no free port in {PORTS}")


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def days_ago(days):
    """Variables that run the following shell command in the past."""
    return f"LD_PRELOAD={next(pathlib.Path('/usr/lib').glob('*/faketime/libfaketimeMT.so.1'))} FAKETIME={-days:+}d"


def wait(what, is_so, seconds=TIMEOUT_MS / 1000):
    deadline = time.monotonic() + seconds
    while not (result := is_so()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)
    return result


def fetch(url, method="GET", body=None, headers=None, tls=None):
    """The status, the headers and the body of a plain request."""
    request = urllib.request.Request(url, body, headers or {}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=120, context=tls) as response:
            return response.status, response.headers, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.headers, error.read()
    except OSError:
        return 0, {}, b""


def self_signed(folder, address="127.0.0.1"):
    """The paths of a new certificate for this machine, and of its key."""
    certificate, key = f"{folder}/tls.crt", f"{folder}/tls.key"
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
               "-subj", "/CN=localhost", "-addext", f"subjectAltName=IP:{address}",
               "-addext", "basicConstraints=CA:FALSE", "-keyout", key, "-out", certificate]
    subprocess.run(command, check=True, stderr=subprocess.DEVNULL)
    return certificate, key


def cpu_seconds(pids):
    """The CPU time of these processes and of their children, running or ended."""
    total = 0
    for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if int(stat.parent.name) in pids or int(fields[1]) in pids:
            total += sum(int(ticks) for ticks in fields[11:15])
    return total / os.sysconf("SC_CLK_TCK")
