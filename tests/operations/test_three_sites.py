"""Three sites as zones at 7+5, as docs/overview.md describes them. `pytest -s` prints the traffic and the speeds.

The gateway, the worker and the database are in site a. Only the storage nodes of b and c are distant.
"""

import contextlib
import json
import os
import queue
import re
import socket
import socketserver
import threading
import time

import pytest
from botocore.exceptions import ClientError
from lab import ROOT, BareCluster, fetch, free_port, wait

ROUND_TRIP_SECONDS = 0.02
FRAGMENT_BYTES = 1 << 20
# A page for the header of a fragment's file, and one for its checksums.
FILE_OVERHEAD_BYTES = 2 * 4096
BODY = os.urandom(7 * FRAGMENT_BYTES)
KEYS = [str(it) for it in range(8)]
TOTAL_BYTES = len(BODY) * len(KEYS)


class Line(socketserver.ThreadingTCPServer):
    """A proxy that delays and counts bytes, and does not limit their rate."""

    daemon_threads, request_queue_size = True, 256

    def __init__(self, target):
        self.port, self.target, self.lengths = free_port(), target, []
        super().__init__(("127.0.0.1", self.port), None)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, _):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as node:
            there, back = queue.SimpleQueue(), queue.SimpleQueue()
            for work, *arguments in [(self.receive, request, there), (self.deliver, node, there), (self.receive, node, back)]:
                threading.Thread(target=work, args=arguments, daemon=True).start()
            self.deliver(request, back)

    def receive(self, source, pieces):
        with contextlib.suppress(OSError):
            while piece := source.recv(1 << 20):
                self.lengths.append(len(piece))
                pieces.put((time.monotonic() + ROUND_TRIP_SECONDS / 2, piece))
        pieces.put(None)

    def deliver(self, sink, pieces):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for due, piece in iter(pieces.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(piece)
            sink.shutdown(socket.SHUT_WR)


class Sites(BareCluster):
    def start(self):
        super().start()
        self.config = '[cluster]\nzone = "a"\n[metadata]\nfailover = "standbys"\n[worker]\nsample_share = 0.0\nparity_share = 0.0'
        port, self.lines, self.nodes = free_port(), [], {}
        self.admin_url = self.environment["HOLDFAST_ADMIN_ENDPOINT"] = self.url(port)
        self.start_role("worker", "worker", port)
        for site in "abc":
            port = self.start_node(site, site, "us-east-1", 6)
            self.nodes[site] = self.processes[-1]
            if site != "a":
                self.lines.append(Line(port))
                port = self.lines[-1].port
            self.admin(f"node add {site} --address 127.0.0.1:{port}")
        self.shell(re.search(r"holdfast admin policy update default --erasure 7\+5[^`]*", (ROOT / "docs/overview.md").read_text())[0])
        self.s3_url = self.start_gateway("gateway")
        self.s3 = self.client("s3", retries={"total_max_attempts": 1})

    def close(self):
        super().close()
        for line in getattr(self, "lines", []):
            line.shutdown()
            line.server_close()

    def metric(self, name):
        page = fetch(f"{self.admin_url}/metrics")[2].decode()
        return sum(map(float, re.findall(rf"^holdfast_{name}\b.* (\S+)$", page, re.MULTILINE)))

    def traffic(self, work):
        """The bytes between sites for each of the bytes that `work` returns."""
        for line in self.lines:
            line.lengths.clear()
        began, length = time.monotonic(), work()
        ratio = sum(sum(line.lengths) for line in self.lines) / length
        print(f"{work.__name__}: {ratio:.2f} bytes between sites for each byte, {length / (time.monotonic() - began) / 1e6:.1f} MB/s")
        return ratio

    def put(self, key):
        try:
            response = self.s3.put_object(Bucket="films", Key=key, Body=BODY)
        except ClientError as error:
            response = error.response
        return response["ResponseMetadata"]["HTTPStatusCode"]

    def upload(self):
        assert {self.put(key) for key in KEYS} == {200}
        return TOTAL_BYTES

    def download(self):
        assert all(self.read("films", key) == BODY for key in KEYS)
        return TOTAL_BYTES

    def drives(self):
        """Each has `fragments`: how many it holds of objects that need no repair."""
        query = """SELECT encode(drive_id, 'hex') FROM placements p, generate_series(0, 11) fragment, drives
            WHERE substr(p.drives, 1 + 4 * fragment, 4) = int4send(drive_number::int) AND blob_id NOT IN (SELECT blob_id FROM debts)"""
        placed = self.database.run("psql", *self.database.leader(), "-XAtc", query)
        drives = json.loads(self.admin("drive list --json"))["drives"]
        return [it | {"fragments": placed.count(it["id"].replace("-", ""))} for it in drives]

    def unplug(self, site):
        """Takes out the site's fullest drive."""
        drive = max((it for it in self.drives() if it["node"] == site), key=lambda it: it["fragments"])
        os.rename(drive["path"], drive["path"] + "-unplugged")
        wait("the drive is missing", lambda: any(it["id"] == drive["id"] and it["state"] == "missing" for it in self.drives()))
        return drive

    def await_four_fragments_in_each_site(self):
        def counts():
            drives = [it for it in self.drives() if it["state"] == "online"]
            return {sum(it["fragments"] for it in drives if it["node"] == site) for site in "abc"}

        wait("four fragments of each object in each site", lambda: counts() == {4 * len(KEYS)})


def test_three_sites_repair_a_drive_and_survive_a_site_and_another_drive():
    with Sites() as sites:
        sites.s3.create_bucket(Bucket="films")
        # Late fragments add requests to other drives, so only the lower bounds are certain.
        assert sites.traffic(sites.upload) >= 1
        sites.await_four_fragments_in_each_site()
        sizes = [it.stat().st_size - FILE_OVERHEAD_BYTES for it in sites.folder.glob("[abc]/disk*/fragments/*/*")]
        assert sum(sizes) / TOTAL_BYTES == pytest.approx(1.71, abs=0.01)
        assert sites.traffic(sites.download) >= 3 / 7
        lost = sites.unplug("b")

        def repair():
            os.mkdir(lost["path"])
            sites.admin(f"drive replace {lost['id']} {lost['path']} --node b")
            sites.await_four_fragments_in_each_site()
            return lost["fragments"] * FRAGMENT_BYTES

        fragments, length = sites.metric("repair_repaired_fragments_total"), sites.metric("repair_repaired_bytes_total")
        # Three distant fragments are read and one is written. A late read adds one, and a second rebuild would add four.
        assert 3.9 <= sites.traffic(repair) < 5.5
        wait("the count", lambda: sites.metric("repair_repaired_fragments_total") == fragments + lost["fragments"])
        assert sites.metric("repair_repaired_bytes_total") == length + lost["fragments"] * FRAGMENT_BYTES
        wait("the report", lambda: "nothing to repair" in sites.admin("repair status"))

        sites.nodes["c"].kill()
        sites.download()
        assert sites.put("refused") == 503
        for number, options in enumerate(["--erasure 6+6", "--erasure 7+5 --protect drive"]):
            sites.admin(f"policy update default {options}")
            wait(f"a write with {options}", lambda number=number: sites.put(f"new{number}") == 200)
        sites.admin("repair pause")
        sites.unplug("a")
        sites.traffic(sites.download)
        assert sites.keys("films") == [*KEYS, "new0", "new1"]
        assert sites.read("films", "new0") == sites.read("films", "new1") == BODY
