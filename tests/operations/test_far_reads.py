"""A download from another region continues from its own region's copy once that exists."""

import io
import os
import re
import time
from collections.abc import Iterator

import pytest
from boto3.s3.transfer import TransferConfig
from lab import fetch, wait
from lab.machines import Machine, Machines

MIB = 1 << 20
SIZE = 80 * MIB


@pytest.fixture(scope="module")
def regions() -> Iterator[tuple[Machines, Machine, Machine]]:
    with Machines("[worker]\nsample_share = 0.0\nparity_share = 0.0") as cluster:
        east = cluster.add("east")
        cluster.admin("region add west")
        west = cluster.add("west", "west")
        cluster.admin("policy create both --copies 2 --region-copy us-east-1 --region-copy west")
        cluster.admin("bucket create runs --policy both")
        yield cluster, east, west


def mib_read(machine: Machine) -> float:
    page = fetch(f"{machine.admin_url}/metrics")[2].decode()
    return sum(map(float, re.findall(r"(?m)^holdfast_drive_read_bytes_total\S* (\S+)", page))) / MIB


@pytest.mark.parametrize(("part_size", "options"), [(2 * SIZE, {}), (5 * MIB, {"ServerSideEncryption": "AES256"})])
def test_a_download_stops_crossing_the_link(regions: tuple[Machines, Machine, Machine], part_size: int, options: dict[str, str]) -> None:
    cluster, east, west = regions
    content, key, worker = os.urandom(SIZE), str(part_size), f"holdfast admin --endpoint {west.admin_url} worker"
    cluster.shell(f"{worker} pause copy")
    wait("the pause", lambda: re.search(r"(?m)^ *copy +paused", cluster.shell(f"{worker} list")))
    parts = TransferConfig(multipart_threshold=part_size, multipart_chunksize=part_size)
    cluster.s3.upload_fileobj(io.BytesIO(content), "runs", key, options, Config=parts)
    response = cluster.client("s3", url=west.s3_url).get_object(Bucket="runs", Key=key)
    assert response["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-served-from"] == "us-east-1"
    body = response["Body"]
    received = bytearray(body.read(MIB))

    cluster.shell(f"{worker} resume copy")

    def is_copied() -> bool:
        # A client that takes nothing for long is disconnected.
        received.extend(body.read(64 << 10))
        return "west" in cluster.s3.head_object(Bucket="runs", Key=key)["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-durable-in"]

    wait("the copy", is_copied)
    west_before = mib_read(west)
    while mib_read(west) < west_before + 2:
        assert len(received) < SIZE * 3 // 4, "the download still reads from the east"
        received.extend(body.read(MIB))
        time.sleep(0.5)
    east_before = mib_read(east)
    assert received + body.read() == content
    assert mib_read(east) - east_before < 1
