"""Events reach a real NATS server and librdkafka's mock of Kafka, whichever side fails."""

import json
import ssl

import pytest
from events_lab import WRITES, Writer, connect, delivery, received, record
from kafka_front import secured
from lab import BareCluster, Serve, ThreeServers, free_port, wait
from lab.advice import findings
from lab.brokers import MockKafka, Nats, freeze, thaw
from lab.host import self_signed

PRODUCE, MESSAGE_TOO_LARGE = 0, 10


def error_of_test(store, name):
    return json.loads(store.admin(f"webhook test {name} --json || true"))["error"]


def test_no_write_lacks_its_event_when_a_broker_or_the_store_fails():
    with Serve() as store:
        serve, nats, kafka = store.process, Nats(store), MockKafka(store)
        connect(store, "jobs", nats.create("jobs"))
        connect(store, "index", kafka.create("index"))
        jobs, index = Writer(store, "jobs"), Writer(store, "index")
        for leader in [1, 2, 3]:
            kafka.lead("index", leader)
            index.write()
        index.check(kafka)

        # A frozen broker delays neither writes nor the other broker.
        freeze(kafka)
        index.write()
        jobs.write()
        jobs.check(nats)
        wait("the deadline", lambda: "did not respond" in (delivery(store, "index").get("last_error") or ""))
        thaw(kafka)
        kafka.call("broker_set_down", 3)
        kafka.lead("index", 1)
        index.write()
        index.check(kafka)

        # NATS dies with events that it has not acknowledged.
        freeze(nats)
        jobs.write()
        wait("events in flight", lambda: delivery(store, "jobs").get("backlog"))
        nats.process.kill()
        nats.process.wait()
        nats.start()
        jobs.check(nats)

        # The store dies with events that NATS stores afterwards, and then repeats them.
        freeze(nats)
        jobs.write()
        index.write()
        wait("events in flight", lambda: delivery(store, "jobs").get("backlog"))
        serve.kill()
        serve.wait()
        store.run("serve", *store.command)
        store.wait_until_ready()
        thaw(nats)
        jobs.check(nats)
        assert nats.count("jobs") == jobs.count, "the stream drops repeats by their id"
        messages = index.check(kafka)
        assert all(it.key == f"index/{record(it)['s3']['object']['key']}" for it in messages)
        assert len({(it.key, it.partition) for it in messages}) == len(index.etags)
        assert len({it.partition for it in messages}) > 1


def test_events_survive_a_failover_of_the_database():
    with BareCluster('[metadata]\nfailover = "standbys"', database=ThreeServers) as cluster:
        port = free_port()
        cluster.admin_url = cluster.url(port)
        cluster.start_role("worker", "worker", port)
        cluster.add_node("n1", "a", disks=6)
        cluster.s3_url = cluster.start_gateway("gateway")
        nats = Nats(cluster)
        url = nats.create("jobs")
        wait("the end of the upgrade", lambda: "arn:" in cluster.admin(f"webhook create probe --url {url} --allow-loopback || true"))
        connect(cluster, "jobs", url)
        jobs = Writer(cluster, "jobs")
        jobs.write()
        freeze(nats)
        jobs.write()
        cluster.database.fail_over()
        thaw(nats)
        # A repeated PUT would have two events, so the writes that count wait for the new leader.
        wait("the new leader", lambda: delivery(cluster, "jobs"))
        cluster.s3.create_bucket(Bucket="other")
        jobs.write()
        jobs.check(nats)

        # The Helm chart's volumes have 20 GiB, and a change takes about 400 bytes.
        freeze(nats)
        jobs.write(1)
        query = ["psql", "-XAtc", "SELECT value FROM settings WHERE name = 'event_backlog_changes'", cluster.database.url]
        assert wait("the default limit", lambda: cluster.database.run(*query)) == "15000000\n"


def test_nats_with_a_private_authority_a_client_certificate_and_a_password(store):
    certificate, key = self_signed(store.folder)
    tls = ssl.create_default_context(cafile=certificate)
    tls.load_cert_chain(certificate, key)
    password = "a password of NATS"
    nats = Nats(store, f'''tls {{ cert_file: "{certificate}", key_file: "{key}", ca_file: "{certificate}", verify: true }}
        authorization {{ user: "holdfast", password: "{password}" }}''', tls=tls, user="holdfast", password=password)
    (store.folder / "password").write_text("wrong")
    connect(store, "secure", nats.create("secure"), "--tls --user holdfast --auth-token-file password")
    secure = Writer(store, "secure")
    secure.write(3)
    assert "can't connect to NATS" in error_of_test(store, "secure")
    store.admin(f"webhook update secure --remote-ca-file {certificate}")
    assert "can't connect to NATS" in error_of_test(store, "secure")
    store.admin(f"webhook update secure --client-cert-file {certificate} --client-key-file {key}")
    assert "authorization violation" in error_of_test(store, "secure")
    (store.folder / "password").write_text(f"\ufeff{password}\r\n")
    store.admin("webhook update secure --auth-token-file password")
    secure.check(nats)

    exported, key_line = store.admin("export"), (store.folder / "tls.key").read_text().splitlines()[1]
    stored = b"".join(it.read_bytes() for it in (store.folder / "data/metadata").iterdir() if it.is_file() and it.suffix != ".reserve")
    assert b"nats://" in stored
    for text in [exported, store.admin("webhook list --json"), (store.folder / "serve.log").read_text(), stored.decode("latin-1")]:
        assert password not in text and key_line not in text

    entry = f'''[[webhook]]\nname = "secure"\nurl = "nats://{nats.address}/secure"\nallow_loopback = true\ntls = true\nuser = "holdfast"
        token_file = "password"\nca = "tls.crt"\nclient_cert = "tls.crt"\nclient_key_file = "tls.key"\n'''
    for text, changes in [(exported, []), (entry, []), (entry + 'format = "minio"', ["update webhook secure"])]:
        (store.folder / "cluster.toml").write_text(text)
        plan = json.loads(store.admin("apply cluster.toml --dry-run --yes --json").splitlines()[-1])
        assert [it["what"] for it in plan["changes"]] == changes


def test_kafka_with_a_private_authority_a_client_certificate_and_each_mechanism(store, tmp_path):
    (certificate, key), kafka, password = self_signed(tmp_path), MockKafka(store), "a password, of=Kafka"
    with secured(kafka, certificate, key, "holdfast", password):
        (store.folder / "sasl").write_text("wrong")
        connect(store, "sasl", kafka.create("sasl"), "--tls --user holdfast --auth-token-file sasl")
        assert "certificate" in error_of_test(store, "sasl")
        store.admin(f"webhook update sasl --remote-ca-file {certificate} --client-cert-file {certificate} --client-key-file {key}")
        assert "SaslAuthenticationFailed" in error_of_test(store, "sasl")
        (store.folder / "sasl").write_text(password)
        writer = Writer(store, "sasl")
        writer.write()
        store.admin("webhook update sasl --auth-token-file sasl")
        writer.check(kafka)
        for mechanism in ["scram-sha-256", "scram-sha-512"]:
            store.admin(f"webhook update sasl --sasl {mechanism}")
            assert error_of_test(store, "sasl") is None


def test_nats_with_a_token_and_a_server_that_is_down(store):
    nats = Nats(store, 'authorization { token: "a-token" }', token="a-token")
    nats.create("token")
    (store.folder / "token").write_text("a-token")
    store.admin(f"webhook create token --url nats://127.0.0.1:{free_port()},{nats.address}/token --allow-loopback --auth-token-file token")
    assert error_of_test(store, "token") is None
    assert [it.body["Event"] for it in nats.messages("token")] == ["s3:TestEvent"]


@pytest.mark.parametrize(("kind", "advice"), [("nats", "no JetStream stream has the subject none"), ("kafka", "Kafka has no topic none")])
def test_a_wrong_address_is_reported_and_corrected_without_loss(store, request, kind, advice):
    broker, name = request.getfixturevalue(kind), f"moved-{kind}"
    url = broker.create(name)
    assert "is a blocked address" in store.admin(f"webhook create {name} --url {url} 2>&1 || true")
    connect(store, name, f"{kind}://{broker.address}/none")
    writer = Writer(store, name)
    writer.write(3)
    wait("the error", lambda: advice in (delivery(store, name).get("last_error") or ""))
    store.admin(f"webhook update {name} --url {url}")
    writer.check(broker)


def test_an_event_that_is_too_large_becomes_a_dead_letter_and_keeps_its_id(store, nats, kafka):
    connect(store, "large-nats", nats.create("large-nats", max_msg_size=100))
    connect(store, "large-kafka", kafka.create("large-kafka"))
    kafka.call("push_request_errors", PRODUCE, 1, MESSAGE_TOO_LARGE)
    for name, broker in [("large-nats", nats), ("large-kafka", kafka)]:
        store.s3.put_object(Bucket=name, Key="k")
        wait("a dead letter", lambda name=name: json.loads(store.admin(f"webhook letters {name} --json"))["dead_letters"])
        if broker is nats:
            nats.jetstream(lambda it, name=name: it.update_stream(name=name, subjects=[name], max_msg_size=-1))
        store.admin(f"webhook retry {name} --all")
        [message] = received(broker, name, 1)
        assert message.id == record(message)["responseElements"]["x-amz-id-2"]


def test_one_event_reaches_two_subjects_of_a_stream(store, nats):
    nats.jetstream(lambda it: it.add_stream(name="both", subjects=["both", "second"]))
    connect(store, "both", f"nats://{nats.address}/both")
    connect(store, "second", f"nats://{nats.address}/second")
    rules = [{"QueueArn": f"arn:holdfast:sqs::{it}:webhook", "Events": WRITES} for it in ["both", "second"]]
    store.s3.put_bucket_notification_configuration(Bucket="both", SkipDestinationValidation=True,
                                                   NotificationConfiguration={"QueueConfigurations": rules})
    store.s3.put_object(Bucket="both", Key="k")
    wait("an event for each subject", lambda: nats.count("both") == 2)


def test_the_status_warns_at_half_of_the_limit_and_counts_what_is_dropped():
    with Serve("[worker]\nevent_backlog_changes = 40") as store:
        connect(store, "down", f"nats://127.0.0.1:{free_port()}/down")
        writer = Writer(store, "down")
        writer.write(25)
        [finding] = wait("the warning", lambda: findings(store, "event-backlog", "webhook down"))
        assert "will be dropped" in finding["risk"]
        wait("the time left", lambda: " left" in store.admin("webhook status down"))
        assert delivery(store, "down")["skipped"] == 0
        writer.write(25)
        wait("dropped events", lambda: delivery(store, "down")["skipped"])
        assert findings(store, "event-backlog", "are being dropped")
