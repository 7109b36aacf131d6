"""AWS's own parser reads the records in its format, and those in MinIO's format are compared with a real MinIO's."""

import contextlib
import http.server
import json
import shutil
import threading

from aws_lambda_powertools.utilities.parser.models import S3Model
from events_lab import WRITES, connect, received, record, subscribe
from kafka_front import secured
from lab import ROOT_KEY, Store, free_port, self_signed, wait
from lab.advice import findings
from lab.brokers import MockKafka, Nats
from minio_lab import PROGRAMS, Minio

TAGS = {"TagSet": [{"Key": "a", "Value": "b"}]}


def write_in_every_way(s3, bucket):
    """Causes nine events, and yields after each."""
    key = {"Bucket": bucket, "Key": "a/red flower+é~*.jpg"}
    yield s3.put_object(**key, Body=b"abc", ContentType="image/jpeg", CacheControl="no-cache", Metadata={"my-colour": "red"})
    yield s3.copy_object(Bucket=bucket, Key="copy", CopySource=key)
    yield s3.put_object_tagging(**key, Tagging=TAGS)
    yield s3.delete_object_tagging(**key)
    upload = s3.create_multipart_upload(**key, ContentType="text/plain")["UploadId"]
    part = s3.upload_part(**key, UploadId=upload, PartNumber=1, Body=b"part")
    yield s3.complete_multipart_upload(**key, UploadId=upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    yield s3.delete_object(**key)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    yield (empty := s3.put_object(Bucket=bucket, Key="empty", ContentType="text/plain"))
    yield s3.delete_object(Bucket=bucket, Key="empty")
    yield s3.delete_object(Bucket=bucket, Key="empty", VersionId=empty["VersionId"])


def test_the_parser_of_aws_accepts_every_kind_of_record(store, nats):
    s3, bucket = store.s3, "parsed"
    connect(store, bucket, nats.create(bucket), events=[*WRITES, "s3:ObjectTagging:*", "s3:LifecycleExpiration:*", "s3:LifecycleTransition"])
    list(write_in_every_way(s3, bucket))
    form = store.client("s3", signature_version="s3v4").generate_presigned_post(bucket, "old")
    store.shell(f"echo x >x; curl -fs --noproxy '*' {' '.join(f'--form-string {name}={it}' for name, it in form['fields'].items())} -F file=@x {form['url']}")
    store.admin("policy create glacier-ir --erasure 4+2")
    s3.put_object(Bucket=bucket, Key="cold", Body=bytes(200_000))
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [
        {"Status": "Enabled", "Filter": {"Prefix": "old"}, "Expiration": {"Days": 1}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}},
        {"Status": "Enabled", "Filter": {"Prefix": "cold"}, "Transitions": [{"Days": 1, "StorageClass": "GLACIER_IR"}]}]})
    kinds = {*(f"ObjectCreated:{it}" for it in ["Put", "Post", "Copy", "CompleteMultipartUpload"]), "ObjectTagging:Put", "ObjectTagging:Delete",
             *(f"{group}:{it}" for group in ["ObjectRemoved", "LifecycleExpiration"] for it in ["Delete", "DeleteMarkerCreated"]), "LifecycleTransition"}
    wait("every kind", lambda: {record(it)["eventName"] for it in nats.messages(bucket)} == kinds)
    assert {S3Model.model_validate(it.body).Records[0].eventName for it in nats.messages(bucket)} == kinds


class Server(Store):
    """`holdfast server`."""

    def start(self):
        s3, admin = free_port(), free_port()
        self.s3_url, self.admin_url = self.url(s3), self.url(admin)
        self.run("server", self.binary, "server", "data", "--address", f"127.0.0.1:{s3}", "--console-address", f"127.0.0.1:{admin}")
        self.await_port("server", s3, "/minio/health/cluster")


@contextlib.contextmanager
def webhook_variables():
    """Gives MinIO's variables for a webhook, and a list that gets the Authorization header and the body of each event."""
    events = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            events.append((self.headers["Authorization"], json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
            self.do_HEAD()

        def do_HEAD(self):
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", free_port()), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        settings = {"ENABLE": "on", "ENDPOINT": f"http://127.0.0.1:{server.server_port}/", "AUTH_TOKEN": "Basic dTpw"}
        try:
            yield {f"MINIO_NOTIFY_WEBHOOK_{name}_hook": it for name, it in settings.items()} | {"MINIO_SITE_REGION": "us-east-1"}, events
        finally:
            server.shutdown()


def comparable(value):
    """Replaces the values that differ from run to run, or that the manual lists as different, by their types."""
    varying = {"eventTime", "sequencer", "versionId", "x-amz-id-2", "x-amz-request-id", "x-minio-deployment-id", "x-minio-origin-endpoint",
               "userAgent", "ownerIdentity"}
    if isinstance(value, dict):
        return {name: type(it) if name in varying else comparable(it) for name, it in value.items() if name != "content-length"}
    return [comparable(it) for it in value] if isinstance(value, list) else value


def minio_records(kind):
    with webhook_variables() as (variables, events), kind(environment=variables) as store:
        store.s3.create_bucket(Bucket="films")
        store.environment["MC_HOST_local"] = store.s3_url.replace("//", f"//{':'.join(ROOT_KEY)}@")
        store.shell(f"{PROGRAMS / 'mc'} event add local/films arn:minio:sqs:us-east-1:hook:webhook")
        # Each event is awaited, because its metadata is read when it is sent. MinIO also reports the read of a copy's source.
        def writes():
            return [it for it in events if "ObjectAccessed" not in it[1]["EventName"]]

        for count, _ in enumerate(write_in_every_way(store.client("s3", request_checksum_calculation="when_required"), "films"), 1):
            wait("the event", lambda count=count: len(writes()) == count)
        return [(token, comparable(body)) for token, body in writes()]


def test_the_record_is_that_of_a_real_minio():
    assert minio_records(Server) == minio_records(Minio)


def test_server_takes_the_variables_of_kafka_and_nats():
    store = Server()
    nats, kafka = Nats(store), MockKafka(store)
    nats.create("jobs")
    kafka.create("index")
    (certificate, key), authorities = self_signed(store.folder), store.folder / ".minio/certs/CAs"
    authorities.mkdir(parents=True)
    shutil.copy(certificate, authorities)
    with secured(kafka, certificate, key, "minio", "secret"), contextlib.closing(store):
        settings = {"NATS_ENABLE": "on", "NATS_ADDRESS": nats.address, "NATS_SUBJECT": "jobs", "NATS_JETSTREAM": "on", "NATS_ENABLE_core": "on",
                    "KAFKA_ENABLE": "on", "KAFKA_BROKERS": kafka.address, "KAFKA_TOPIC": "index",
                    "KAFKA_TLS": "on", "KAFKA_CLIENT_TLS_CERT": certificate, "KAFKA_CLIENT_TLS_KEY": key,
                    "KAFKA_SASL": "on", "KAFKA_SASL_USERNAME": "minio", "KAFKA_SASL_PASSWORD": "secret", "KAFKA_SASL_MECHANISM": "sha256"}
        store.environment |= {f"MINIO_NOTIFY_{name}": it for name, it in settings.items()}
        store.start()
        for bucket, kind, broker in [("jobs", "nats", nats), ("index", "kafka", kafka)]:
            store.s3.create_bucket(Bucket=bucket)
            subscribe(store.s3, bucket, f"arn:minio:sqs::_:{kind}")
            store.s3.put_object(Bucket=bucket, Key="a b")
            assert [it.body["Key"] for it in received(broker, bucket, 1)] == [f"{bucket}/a b"]
        assert findings(store, "minio-setting-ignored", "MINIO_NOTIFY_NATS_JETSTREAM_core=on")


def test_metadata_is_sent_only_to_an_author_who_may_read_that_write(store, nats):
    s3, bucket = store.s3, "private"
    connect(store, bucket, nats.create(bucket), "--format minio")
    key = store.new_user("author", ("s3:PutBucketNotification", "*"), (["s3:GetObject", "s3:GetObjectVersion"], f"arn:aws:s3:::{bucket}/open/*"))
    subscribe(store.client("s3", key), bucket)
    sent = 0

    def colours(*writes):
        nonlocal sent
        for name, colour in writes:
            s3.put_object(Bucket=bucket, Key=name, Metadata={"colour": colour})
        objects = [record(it)["s3"]["object"] for it in received(nats, bucket, sent + len(writes))[sent:]]
        sent += len(writes)
        assert all(("contentType" in it) == ("userMetadata" in it) for it in objects)
        return [it.get("userMetadata", {}).get("X-Amz-Meta-Colour") for it in objects]

    assert colours(("open/a", "red")) == ["red"]
    assert colours(("closed", "red")) == [None]
    # The first write is gone when its event is read, or is read before the second: it never gets the second's metadata.
    assert colours(("open/a", "green"), ("open/a", "blue")) in [[None, "blue"], ["green", "blue"]]
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    assert colours(("open/a", "green"), ("open/a", "blue")) == ["green", "blue"]

    # A session that may only set rules gains nothing by them.
    only_rules = json.dumps({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "s3:PutBucketNotification", "Resource": "*"}})
    subscribe(store.client("s3", limited_key(store, only_rules)), bucket, events=["s3:ObjectCreated:Put"])
    assert colours(("open/a", "red")) == [None]
    subscribe(store.client("s3", key), bucket)
    assert colours(("open/a", "red")) == ["red"]
    store.client("iam").delete_user_policy(UserName="author", PolicyName="own")
    assert colours(("open/a", "red")) == [None]


def test_a_dead_letter_shows_metadata_only_to_an_administrator(store, nats):
    connect(store, "letter", nats.create("letter", max_msg_size=100), "--format minio")
    store.s3.put_object(Bucket="letter", Key="k", Metadata={"colour": "crimson"})
    wait("the dead letter", lambda: "crimson" in store.admin("webhook letters letter --json"))
    access, secret = store.new_user("watcher", (["admin:ListDeadLetters", "admin:GetWebhook"], "*"))
    for command in ["letters", "status"]:
        shown = store.shell(f"HOLDFAST_ACCESS_KEY={access} HOLDFAST_SECRET_KEY={secret} holdfast admin --endpoint {store.admin_url} webhook {command} letter --json")
        assert [it["key"] for it in json.loads(shown)["dead_letters"]] == ["k"]
        assert "crimson" not in shown


def limited_key(store, policy):
    """A session of a role that may do everything, under a session policy."""
    iam = store.client("iam")
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"}}
    role = iam.create_role(RoleName="wide", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
    iam.put_role_policy(RoleName="wide", PolicyName="all", PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}))
    caller = store.client("sts", store.new_user("caller", ("sts:AssumeRole", "*")))
    session = caller.assume_role(RoleArn=role, RoleSessionName="limited", Policy=policy)["Credentials"]
    return session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"]
