"""A cluster of the previous release is upgraded one process at a time, and then locks that release out."""

import functools
import json
import time

from lab import ROOT, BareCluster, Database, free_port, wait
from lab.host import BINARY

PREVIOUS = ROOT / "target/released/bin/holdfast"


def test_the_previous_release_may_return_until_its_last_process_has_gone():
    with BareCluster('[cluster]\nlayout = "2+1"', database=functools.partial(Database, standbys=0), binary=PREVIOUS) as store:
        admin, s3, health = free_port(), free_port(), free_port()
        store.admin_url, store.s3_url = store.url(admin), store.url(s3)
        store.environment["HOLDFAST_MASTER_KEYS"] = "A" * 43 + "="
        running = {"worker": store.start_role("worker", "w1", admin)}
        store.add_node("n1", "a", disks=3)
        running["node"] = store.processes[-1]
        running["gateway"] = store.start_role("gateway", "g1", health, f'[gateway]\nlisten = "127.0.0.1:{s3}"')
        client, keys = store.client("s3"), []

        def restart(name, binary):
            running[name].terminate()
            running[name].wait()
            running[name] = store.run(name, binary, *running[name].args[1:])

        def oldest_release():
            store.await_port("gateway", health, "/readyz?writes")
            store.await_port("worker", admin, "/readyz?writes")
            keys.append(str(len(keys)))
            client.put_object(Bucket="films", Key=keys[-1], Body=keys[-1] * 70_000)
            assert all(client.get_object(Bucket="films", Key=it)["Body"].read().decode() == it * 70_000 for it in keys)
            return json.loads(store.admin("status --json"))["oldest_release"]

        client.create_bucket(Bucket="films")
        for name, binary in [("worker", BINARY), ("worker", PREVIOUS), ("worker", BINARY), ("gateway", BINARY)]:
            restart(name, binary)
            assert oldest_release() == "0.23.0"
        # Two heartbeats, at which only the node holds the upgrade up.
        time.sleep(11)
        assert oldest_release() == "0.23.0"

        restart("node", BINARY)
        wait("the end of the upgrade", lambda: json.loads(store.admin("status --json"))["oldest_release"] != "0.23.0")
        assert oldest_release() in store.shell(f"{BINARY} --version")
        restart("gateway", PREVIOUS)
        assert running["gateway"].wait(60) == 1 and "start a newer binary" in (store.folder / "gateway.log").read_text()
