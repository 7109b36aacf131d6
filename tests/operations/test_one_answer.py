"""The status, readiness and `node may-stop` agree with what clients see."""

import json
from concurrent.futures import ThreadPoolExecutor

from lab import BareServe, free_port, wait
from lab.advice import Advice, findings
from lab.host import fetch
from lab.machines import Machines
from lab.postgres import ThreeServers
from test_outcomes import REFUSE, put, repeating


def first_finding(store):
    """Low space depends on the machine that runs the test."""
    listed = json.loads(store.admin("status --json"))["findings"]
    return next((it for it in listed if it["code"] not in {"space-low", "inodes-low"}), {})


def test_serve_counts_its_crashes_and_groups_the_effects_of_missing_drives():
    with BareServe() as serve:
        for crashes in range(3):
            serve.wait_until_ready()
            assert not findings(serve, "process-restarting"), crashes
            serve.process.kill()
            serve.process.wait()
            serve.start()
        serve.wait_until_ready()
        assert "has restarted 3 times" in first_finding(serve)["cause"]
        serve.process.terminate()
        serve.process.wait()
        serve.start()
        serve.wait_until_ready()
        assert not findings(serve, "process-restarting")

        for drive in ["01", "02"]:
            (serve.folder / "data/drives" / drive).rename(serve.folder / drive)
        wait("the refusal of writes", lambda: findings(serve, "writes-unavailable", "'grouped_under': 'drive-offline'"))
        text = serve.admin("status")
        assert text.split("\n\n")[1].startswith("critical: drives ") and "read: docs/runbooks/dead-drive.md" in text, text
        assert "also: writes can't be placed" in text and "next: Bring offline" not in text, text


def test_a_needed_database_server_a_locked_table_and_a_full_database():
    with Machines(database=ThreeServers) as cluster, ThreadPoolExecutor() as pool:
        servers = (f'[[metadata.servers]]\nname = "m{number}"\nregion = "us-east-1"\nhost = "127.0.0.1:{port}"\n'
                   for number, port in enumerate(cluster.database.ports, 1))
        cluster.config = "[alerts]\ndelay_seconds = 4\n" + "".join(servers)
        machines = [cluster.add(name) for name in ["m1", "m2", "m3"]]
        assert "m3 may stop" in cluster.admin("node may-stop m3 --wait")
        assert "warning: the database's leader stops too" in cluster.admin("node may-stop m1 --wait 2>&1")

        standby = ["psql", *cluster.database.leader(), "-p", cluster.database.ports[2], "-Xc"]
        cluster.database.run(*standby, "SELECT pg_wal_replay_pause()")
        for _ in range(6):
            cluster.sql("SELECT pg_logical_emit_message(true, '', ''); SELECT pg_switch_wal()")
        behind = Advice(cluster, "database-standby-behind", "m3")
        cluster.database.run(*standby, behind.command("SELECT pg_wal_replay_resume()"))
        behind.await_end()

        cluster.stop_database(1)
        refusal = cluster.admin("node may-stop m1 2>&1; test $? = 1")
        assert "could not commit without its server m1; database server m2 is offline" in refusal
        assert cluster.admin("node may-stop m2 2>&1") == "m2 may stop\n"
        waiting = pool.submit(cluster.admin, "node may-stop m1 --wait")
        cluster.start_database(1)
        assert waiting.result() == "m1 may stop\n"

        port = free_port()
        cluster.start_role("worker", "w1", port, 'metadata.failover = "standbys"')
        urls = [cluster.url(port), *(it.admin_url for it in machines)]

        def await_writes(works):
            wait("the status", lambda: json.loads(cluster.admin("status --json"))["readiness"]["writes"] == works)
            for url in urls:
                wait(url, lambda url=url: (fetch(f"{url}/readyz?writes")[0] == 200) == works)

        await_writes(True)
        pool.submit(cluster.sql, "BEGIN; LOCK TABLE versions IN SHARE MODE; SELECT pg_sleep(600)")
        try:
            await_writes(False)
            wait("the reason", lambda: "has locked a table" in cluster.admin("ready --writes 2>&1; test $? = 1"))
            wait("failing probes", lambda: findings(cluster, "writes-failing", "'grouped_under': 'database-locked'"))
            assert "pg_terminate_backend" in first_finding(cluster)["next_step"]
            assert [fetch(f"{it.admin_url}/{path}")[0] for it in machines for path in ["readyz", "healthz?balancer"]] == [200] * 6
        finally:
            cluster.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
        await_writes(True)

        # Only the gateway with clients notices a full disk.
        cluster.s3.create_bucket(Bucket="films")
        cluster.sql(f"{REFUSE} CREATE TRIGGER refuse BEFORE INSERT ON versions EXECUTE FUNCTION refuse()")
        with repeating(cluster, put):
            await_writes(False)
            assert "out of space" in first_finding(cluster)["cause"]
