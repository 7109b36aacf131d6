"""The status follows the results of requests and probes, also for faults that no finding was written for."""

import contextlib
import glob
import json
import pathlib
import re
import shutil
import socket
import sqlite3
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from botocore.exceptions import ClientError
from lab import ROOT, ROOT_KEY, BareServe, free_port, wait
from lab.advice import Advice, findings
from lab.host import fetch, self_signed
from lab.machines import Machine, Machines
from lab.store import Store
from test_alerts import Hook, hook

__all__ = ["hook"]

REFUSE = """CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN RAISE 'No space left on device' USING ERRCODE = 'disk_full'; END $$;"""


def status(store: Store) -> Any:
    return json.loads(store.admin("status --json"))


def await_healthy(store: Store) -> None:
    """Low space depends on the machine that runs the test."""
    wait("health", lambda: all(it["code"] == "space-low" or it["severity"] == "info" for it in status(store)["findings"]))


@contextlib.contextmanager
def repeating(store: Store, *requests: Callable[[Any], object], url: str | None = None) -> Iterator[set[str]]:
    """Sends the requests again and again, and collects their error codes."""
    s3, done = store.client("s3", url=url, retries={"total_max_attempts": 1}), threading.Event()
    codes: set[str] = set()

    def repeat() -> None:
        while not done.wait(0.1):
            for request in requests:
                try:
                    request(s3)
                except ClientError as error:
                    codes.add(error.response["Error"]["Code"])

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield codes
    finally:
        done.set()
        thread.join()


def put(s3: Any, **options: str) -> None:
    s3.put_object(Bucket="films", Key="film", Body=b"film", **options)


def name_of(machine: Machine) -> str:
    return f" {machine.name} ("


def test_serve_reports_its_own_failures_but_not_bad_requests(hook: Hook) -> None:
    with BareServe(hook.config) as serve:
        serve.s3.create_bucket(Bucket="films")
        serve.admin("policy create wide --erasure 4+2")
        put(serve.s3)
        serve.admin("policy update default --copies 3")
        for drive in ["01", "02"]:
            (serve.folder / "data/drives" / drive).rename(serve.folder / drive)
        Advice(serve, "policy-unwritable")
        large = {"Bucket": "films", "Key": "large", "Body": bytes(1 << 20), "StorageClass": "WIDE"}
        link = serve.client("s3", signature_version="s3v4")
        link.meta.events.register("before-sign", lambda request, **_: request.params.update({"x-amz-storage-class": "WIDE"}))
        url = link.generate_presigned_url("put_object", {"Bucket": "films", "Key": "large"})
        wait("the refusal of that class", lambda: fetch(url, "PUT", large["Body"])[0] == 503)
        with repeating(serve, lambda s3: put(s3, ContentMD5="wrong"), lambda s3: s3.put_object(**large),
                       lambda s3: s3.get_object(Bucket="films", Key="missing"), lambda _: fetch(url, "PUT", large["Body"])) as codes:
            hook.settle(serve, "lifecycle")
        assert codes == {"InvalidDigest", "ServiceUnavailable", "NoSuchKey"}
        assert hook.states("reads-failing") + hook.states("writes-failing") == []

        file = next((serve.folder / "data/metadata").glob("*-wal")).as_posix().removesuffix("-wal")
        with contextlib.closing(sqlite3.connect(file, timeout=60, isolation_level=None)) as database:
            database.execute("UPDATE versions SET attributes = '!' || attributes")
            with repeating(serve, lambda s3: s3.head_object(Bucket="films", Key="film")):
                hook.expect("reads-failing", "began")
                Advice(serve, "reads-failing", "InternalError")
                wait("the summary", lambda: "requests fail: see the findings" in serve.admin("status"))
                wait("the metric", lambda: b'holdfast_s3_failing{kind="reads"} 1' in fetch(f"{serve.admin_url}/metrics")[2])
                assert fetch(f"{serve.admin_url}/readyz")[0] == 200
                database.execute("UPDATE versions SET attributes = substr(attributes, 2)")
                hook.expect("reads-failing", "began", "ended")


def test_failures_of_batches_websites_keys_and_placement_count(hook: Hook, tmp_path: pathlib.Path) -> None:
    keys = tmp_path / "keys"
    keys.write_text(f"main:{'A' * 43}=")
    with Machines(f'{hook.config}[kms]\nkey_file = "{keys}"', environment={"HOLDFAST_WEBSITE_DOMAIN": "web.test"}) as cluster:
        cluster.add("m1")
        other = cluster.add("m2")
        cluster.s3.create_bucket(Bucket="films", ObjectOwnership="ObjectWriter")
        cluster.s3.delete_public_access_block(Bucket="films")
        cluster.s3.put_bucket_website(Bucket="films", WebsiteConfiguration={"IndexDocument": {"Suffix": "film"}})
        put(cluster.s3, ACL="public-read")

        def expect(code: str, text: str, request: Callable[[Any], object]) -> None:
            with repeating(cluster, request):
                advice = Advice(cluster, code, text)
            advice.await_end()

        cluster.sql("CREATE TABLE foreign_table AS SELECT uid FROM versions")
        cluster.sql("ALTER TABLE foreign_table ADD FOREIGN KEY (uid) REFERENCES versions (uid)")
        expect("writes-failing", "foreign_table", lambda s3: s3.delete_objects(Bucket="films", Delete={"Objects": [{"Key": "film"}]}))
        cluster.sql("UPDATE versions SET attributes = '!' || attributes")
        expect("reads-failing", "InternalError", lambda _: fetch(cluster.s3_url, headers={"Host": "films.web.test"}))
        keys.unlink()
        expect("writes-failing", "key service", lambda s3: put(s3, ServerSideEncryption="aws:kms", SSEKMSKeyId="main"))
        cluster.admin("policy update default --erasure 4+2")
        other.kill()
        expect("writes-failing", "Not enough drives", lambda s3: s3.put_object(Bucket="films", Key="large", Body=bytes(1 << 20)))


def test_an_imports_source_counts_if_it_fails_but_not_if_it_denies_one_key(hook: Hook) -> None:
    with BareServe(hook.config) as serve, BareServe() as source:
        source.s3.create_bucket(Bucket="films")
        put(source.s3)
        (serve.folder / "secret").write_text(ROOT_KEY[1])
        serve.admin("worker pause import")
        serve.admin(f"import start films --from {source.s3_url} --remote-access-key {ROOT_KEY[0]} --remote-secret-file secret --allow-loopback")
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::films/private"}
        source.s3.put_bucket_policy(Bucket="films", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        with repeating(serve, lambda s3: s3.get_object(Bucket="films", Key="private")) as codes:
            hook.settle(serve, "lifecycle")
        assert (codes, hook.states("reads-failing")) == ({"ServiceUnavailable"}, [])

        source.s3.delete_object(Bucket="films", Key="film")
        for cause in [lambda: source.s3.delete_bucket(Bucket="films"), source.process.kill]:
            cause()
            with repeating(serve, lambda s3: s3.get_object(Bucket="films", Key="film")):
                advice = Advice(serve, "reads-failing", "its source could not serve")
            advice.await_end()


def test_a_strict_audit_log_that_fails_counts(hook: Hook) -> None:
    with Machines(f'{hook.config}[audit]\ntarget = "./audit.log"\nstrict = true') as cluster:
        machine = cluster.add("m1")
        cluster.s3.create_bucket(Bucket="films")
        (cluster.folder / "audit.log").unlink()
        (cluster.folder / "audit.log").symlink_to("/dev/full")
        machine.kill()
        machine.start("/healthz")
        wait("the S3 port", lambda: fetch(machine.s3_url)[0])
        with repeating(cluster, put) as codes:
            hook.expect("writes-failing", "began")
        assert codes == {"ServiceUnavailable"}


def test_writes_that_hang_until_their_clients_leave_are_reported(hook: Hook) -> None:
    with Machines(hook.config) as cluster, ThreadPoolExecutor(64) as pool:
        machine = cluster.add("m1")
        cluster.s3.create_bucket(Bucket="films")
        impatient = cluster.client("s3", read_timeout=6, retries={"total_max_attempts": 1})
        # The probes insert no version, so they succeed.
        cluster.sql("""CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(20); RETURN NEW; END $$;
            CREATE TRIGGER hang BEFORE INSERT ON versions FOR EACH ROW EXECUTE FUNCTION hang()""")
        with repeating(cluster, lambda _: pool.submit(put, impatient)):
            advice = Advice(cluster, "writes-failing", "the client timed out")
        assert name_of(machine) in advice.text and "PutObject" in advice.text
        advice.await_end()


def test_a_database_that_takes_no_writes_is_reported_with_the_gateway(hook: Hook) -> None:
    with Machines(hook.config) as cluster:
        _, other = cluster.add("m1"), cluster.add("m2")
        cluster.s3.create_bucket(Bucket="films")
        # A 500 would let any user raise the alarm.
        assert cluster.s3.list_buckets(Prefix="f\0")["Buckets"] == []
        await_healthy(cluster)
        cluster.sql(REFUSE)
        # Heartbeats and the record of alerts fail too.
        for table in ["settings", "processes", "versions"]:
            cluster.sql(f"CREATE TRIGGER refuse BEFORE INSERT OR UPDATE ON {table} EXECUTE FUNCTION refuse()")
        with repeating(cluster, put, url=other.s3_url):
            hook.expect("writes-failing", "began")
            advice = Advice(cluster, "writes-failing", "% of requests")
            assert name_of(other) in advice.text and "No space left" in advice.text
            now = status(cluster)
            assert (now["verdict"], now["readiness"]["reads"], now["readiness"]["writes"]) == ("critical", True, False)
            public = fetch(f"{other.admin_url}/healthz?report=peer")[2]
            assert b"ServiceUnavailable" in public and b"space" not in public
        for table in ["settings", "processes", "versions"]:
            cluster.sql(f"DROP TRIGGER refuse ON {table}")
        hook.expect("writes-failing", "began", "ended")
        await_healthy(cluster)


def test_probes_find_a_fault_without_clients_and_leave_no_trace(hook: Hook) -> None:
    with Machines(f'{hook.config}[audit]\ntarget = "./audit.log"') as cluster:
        cluster.add("m1")

        def has_deleted_all_it_wrote() -> bool:
            page = fetch(f"{cluster.admin_url}/metrics")[2].decode()
            written, deleted = (sum(map(int, re.findall(rf"(?m)^holdfast_drive_{it}_total\S* (\d+)", page)))
                                for it in ["commits", "deletes"])
            return written == deleted > 0

        wait("a probe of the drives", has_deleted_all_it_wrote)
        cluster.sql("ALTER TABLE versions RENAME TO mislaid")
        for code in ["reads-failing", "writes-failing"]:
            hook.expect(code, "began")
            # The status can't read the processes either, so it knows only the host's name.
            assert f"on {socket.gethostname()} (" in Advice(cluster, code, "does not exist").text
        cluster.sql("ALTER TABLE mislaid RENAME TO versions")
        hook.expect("writes-failing", "began", "ended")

        page = fetch(f"{cluster.admin_url}/metrics")[2].decode()
        assert not re.findall(r"(?m)^holdfast_s3_\w+_total\S* [1-9]", page)
        for table in ["buckets", "versions", "blobs", "changes"]:
            assert cluster.sql(f"SELECT count(*) FROM {table}") == "0\n"
        audit = (cluster.folder / "audit.log").read_text()
        assert audit and not re.search("OPTIONS|Preflight", audit + (cluster.folder / "m1.log").read_text())
        wait("empty drives", has_deleted_all_it_wrote)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_shared_address_that_stops_is_reported(hook: Hook, scheme: str, tmp_path: pathlib.Path) -> None:
    certificate, key = self_signed(tmp_path)
    tls = {"HOLDFAST_TLS_CERT": certificate, "HOLDFAST_TLS_KEY": key, "SSL_CERT_FILE": certificate}
    with Machines(hook.config, environment=tls if scheme == "https" else {}) as cluster:
        machine, port = cluster.add("m1"), free_port()
        (cluster.folder / "haproxy.cfg").write_text(f"""listen s3
            bind 127.0.0.1:{port}
            server m1 {machine.s3_url.split("//")[1]} send-proxy-v2\n""")
        command = [shutil.which("haproxy", path="/usr/sbin"), "-f", "haproxy.cfg"]
        balancer, config = cluster.run("haproxy", *command), cluster.folder / "m1.toml"
        config.write_text(f"""gateway.probe_url = "{cluster.url(port)}"
            gateway.client_address = "proxy-protocol"
            gateway.trusted_proxies = ["127.0.0.1"]{config.read_text()}""")
        machine.kill()
        machine.start()
        hook.settle(cluster, "lifecycle")
        assert hook.states("address-unreachable") + hook.states("reads-failing") == []

        balancer.kill()
        hook.expect("address-unreachable:us-east-1", "began")
        assert f"127.0.0.1:{port}: Connection refused" in Advice(cluster, "address-unreachable").text
        now = status(cluster)
        assert (now["verdict"], now["readiness"]["reads"], now["readiness"]["writes"]) == ("critical", False, False)
        balancer = cluster.run("haproxy", *command)
        hook.expect("address-unreachable", "began", "ended")
        await_healthy(cluster)

        # One connection in four goes to a server that does not exist.
        (cluster.folder / "haproxy.cfg").write_text(f"""{(cluster.folder / "haproxy.cfg").read_text().strip()} weight 3
            server missing 127.0.0.1:{free_port()}
            balance roundrobin
            retries 0\n""")
        cluster.run("haproxy", *command, "-sf", balancer.pid)
        Advice(cluster, "address-unreachable", "% of probes")


def test_a_machine_with_a_wrong_clock_is_named_and_leaves_the_balancer() -> None:
    with Machines("[alerts]\ndelay_seconds = 6") as cluster:
        machines, plain = [], cluster.environment
        for name in ["m1", "m2", "m3"]:
            (cluster.folder / f"{name}.clock").write_text("+0")
            cluster.environment = plain | {
                "LD_PRELOAD": glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0], "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_TIMESTAMP_FILE": f"{cluster.folder}/{name}.clock", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
            machines.append(cluster.add(name))
        cluster.environment = plain

        def in_balancer() -> list[Machine]:
            return [it for it in machines if fetch(f"{it.admin_url}/healthz?balancer")[0] == 200]

        # All gateways forward admin requests to the worker with the lowest id.
        first = cluster.sql("SELECT detail FROM processes WHERE detail::json->>'role' = 'worker' ORDER BY id LIMIT 1")
        wrong = next(it for it in machines if f"process {it.process.pid} on " in first)
        others = [it for it in machines if it is not wrong]
        cluster.shell(f"echo +1200 >later && mv later {wrong.name}.clock")
        wait("it has left", lambda: in_balancer() == others)
        cluster.admin_url = wrong.admin_url
        assert name_of(wrong) in Advice(cluster, "clock-skewed", "has left its load balancer").text
        for machine in others:
            cluster.admin_url = machine.admin_url
            [finding] = [it for it in status(cluster)["findings"] if it["code"] == "clock-skewed"]
            assert name_of(wrong) in finding["cause"] and "20 min ahead" in finding["cause"]

        for machine in others:
            machine.kill()
        wait("the last gateway stays", lambda: in_balancer() == [wrong])
        for machine in others:
            machine.start()
        cluster.shell(f"echo +0 >later && mv later {wrong.name}.clock")
        wait("it is back", lambda: in_balancer() == machines and not findings(cluster, "clock-skewed"))


@pytest.mark.parametrize(("timedatectl", "warns"), [("echo yes", False), ("echo no", True), ("return 1", True)])
def test_the_installer_warns_of_a_clock_that_is_not_synchronised(timedatectl: str, warns: bool) -> None:
    installer = (ROOT / "src/cluster/init/templates/install.sh").read_text()
    definition_and_call = re.findall(r"(?ms)^check_clock\(\).*?^}|^check_clock$", installer)
    script = "\n".join(["name=m2", f"timedatectl() {{ {timedatectl}; }}", *definition_and_call])
    done = subprocess.run(["bash", "-euc", script], capture_output=True, text=True, check=True)
    assert ("the clock of m2 is not synchronised" in done.stderr) == warns
