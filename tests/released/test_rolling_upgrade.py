"""A cluster of the previous release is upgraded one process at a time, and then locks that release out."""

import functools
import json
import time

import pytest
from lab import ROOT, BareCluster, BareServe, Database, free_port, wait
from lab.host import BINARY
from released.make_store import token_receiver

PREVIOUS = ROOT / "target/released/bin/holdfast"


def new_admin(store, url, words):
    """Runs this release's command line. `store.admin` runs the previous one's."""
    return store.shell(f"{BINARY} admin --endpoint {url} {words}")


def stored_token(store):
    return store.database.run("psql", *store.database.leader(), "-Atc", "SELECT token FROM webhooks WHERE name = 'jobs'").strip()


def check_new_command_line(store, url):
    assert "0.23.0" in new_admin(store, url, "status")
    exported = new_admin(store, url, "export")
    assert 'name = "films"' in exported and 'name = "jobs"' in exported
    (store.folder / "cluster.toml").write_text(exported)
    new_admin(store, url, "apply cluster.toml --check")


def check_new_features_are_refused(store, source):
    """`source` is the cache's, and its address stands in for the other servers."""
    source.s3.create_bucket(Bucket="datasets")
    address = source.s3_url.removeprefix("http://")
    (store.folder / "secret").write_text(source.key[1])
    cache = f"cache create datasets --budget 1GiB --from {source.s3_url} --allow-loopback"
    for words, reason in [
        (f"webhook create index --url kafka://{address}/events --allow-loopback", "need a finished upgrade"),
        (f"webhook create index --url nats://{address}/events --allow-loopback", "need a finished upgrade"),
        ("webhook update jobs --format minio", "need a finished upgrade"),
        (f"{cache} --no-sign-request", "older release may still run"),
        (f"{cache} --remote-access-key {source.key[0]} --remote-secret-file secret", "older release may still run"),
        (f"iam ldap set ldap://{address} --base dc=acme,dc=test", "once the upgrade of the store is finished"),
    ]:
        with pytest.raises(AssertionError, match=reason):
            new_admin(store, store.admin_url, words)
    assert [it["Name"] for it in store.s3.list_buckets()["Buckets"]] == ["films"]


def test_the_previous_release_may_return_until_its_last_process_has_gone():
    database = functools.partial(Database, standbys=0)
    with token_receiver() as (receiver, events), BareCluster('[cluster]\nlayout = "2+1"', database=database, binary=PREVIOUS) as store:
        admin, s3, health = free_port(), free_port(), free_port()
        store.admin_url, store.s3_url = store.url(admin), store.url(s3)
        store.environment["HOLDFAST_MASTER_KEYS"] = "A" * 43 + "="
        running = {"worker": store.start_role("worker", "w1", admin)}
        store.add_node("n1", "a", disks=3)
        running["node"] = store.processes[-1]
        running["gateway"] = store.start_role("gateway", "g1", health, f'[gateway]\nlisten = "127.0.0.1:{s3}"')
        client, keys = store.client("s3"), []
        token = store.folder / "token"

        def restart(name, binary):
            running[name].terminate()
            running[name].wait()
            running[name] = store.run(name, binary, *running[name].args[1:])

        def check_writes_and_events():
            store.await_port("gateway", health, "/readyz?writes")
            store.await_port("worker", admin, "/readyz?writes")
            keys.append(str(len(keys)))
            client.put_object(Bucket="films", Key=keys[-1], Body=keys[-1] * 70_000)
            assert all(client.get_object(Bucket="films", Key=it)["Body"].read().decode() == it * 70_000 for it in keys)
            assert wait("the event", lambda: events.get(keys[-1]))[0] == f"Bearer {token.read_text()}"

        def oldest_release():
            check_writes_and_events()
            return json.loads(store.admin("status --json"))["oldest_release"]

        client.create_bucket(Bucket="films")
        token.write_text("of-the-previous-release")
        store.admin(f"webhook create jobs --url {receiver} --allow-loopback --auth-token-file token")
        rule = {"QueueArn": "arn:holdfast:sqs::jobs:webhook", "Events": ["s3:ObjectCreated:*"]}
        client.put_bucket_notification_configuration(Bucket="films", NotificationConfiguration={"QueueConfigurations": [rule]})
        check_writes_and_events()
        check_new_command_line(store, store.url(health))

        restart("worker", BINARY)
        assert oldest_release() == "0.23.0"
        check_new_command_line(store, store.url(health))
        token.write_text("of-this-release")
        new_admin(store, store.admin_url, "webhook update jobs --auth-token-file token")
        for name, binary in [("worker", PREVIOUS), ("worker", BINARY), ("gateway", BINARY)]:
            restart(name, binary)
            assert oldest_release() == "0.23.0"
        with BareServe() as source:
            check_new_features_are_refused(store, source)
        # Two heartbeats, at which only the node holds the upgrade up.
        time.sleep(11)
        assert oldest_release() == "0.23.0"
        assert stored_token(store) == token.read_text()

        restart("node", BINARY)
        wait("the end of the upgrade", lambda: json.loads(store.admin("status --json"))["oldest_release"] != "0.23.0")
        wait("the sealed token", lambda: stored_token(store).endswith(" sealed"))
        assert token.read_text() not in stored_token(store)
        # A new process has only the sealed token.
        restart("worker", BINARY)
        assert oldest_release() in store.shell(f"{BINARY} --version")
        restart("gateway", PREVIOUS)
        assert running["gateway"].wait(60) == 1 and "start a newer binary" in (store.folder / "gateway.log").read_text()
