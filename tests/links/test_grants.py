"""The operator grants an account a webhook, and one remote bucket of a link."""

import http.server
import json
import threading

import pytest
from botocore.exceptions import ClientError
from lab import ROOT_KEY, wait
from stores import ON, new_bucket, refused, route, rules
from test_restored_access import Lab

FILE = """
[[account]]
name = "video"

[[account]]
name = "audio"

[[webhook]]
name = "jobs"
url = "{receiver}"
allow_loopback = true
grants = ["VIDEO"]

[[link]]
name = "offsite"
url = "{remote}"
access_key = "{key}"
secret_file = "secret"
allow_loopback = true
grants = {{ {bucket} = "video" }}
"""


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.events += [it["s3"] for it in body.get("Records", [])]
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        server.events = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def apply(store, text, options=""):
    (store.folder / "cluster.toml").write_text(text)
    return json.loads(store.admin(f"apply cluster.toml --json {options} || test $? = 3"))


def team(store, account):
    """The key of a new account, which has a versioned bucket of its own name."""
    created = json.loads(store.admin(f"--json iam account create {account}"))
    key = created["access_key"], created["secret_key"]
    s3 = store.client("s3", key)
    s3.create_bucket(Bucket=account)
    s3.put_bucket_versioning(Bucket=account, VersioningConfiguration=ON)
    return key


def notify(s3, bucket, *webhooks):
    queues = [{"QueueArn": f"arn:holdfast:sqs::{it}:webhook", "Events": ["s3:ObjectCreated:*"]} for it in webhooks]
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": queues})


def replicate(s3, bucket, destination):
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules(destination))


def refusal(save, s3, bucket, target):
    """The error's code and message, without the target's name."""
    with pytest.raises(ClientError) as raised:
        save(s3, bucket, target)
    error = raised.value.response["Error"]
    return error["Code"], error["Message"].replace(target, "")


def test_a_team_uses_only_its_grants_and_a_restore_revives_none(serve, receiver, name):
    new_bucket(serve, name)
    copy = f"offsite/{name}"
    with Lab("sqlite") as store:
        (store.folder / "secret").write_text(ROOT_KEY[1])
        video_key = team(store, "video")
        video, audio = store.client("s3", video_key), store.client("s3", team(store, "audio"))
        text = FILE.format(receiver=f"http://127.0.0.1:{receiver.server_port}", remote=serve.s3_url, key=ROOT_KEY[0], bucket=name)
        planned, done = ([it["what"] for it in apply(store, text, options)["changes"]] for options in ["--dry-run", ""])
        assert planned == done == ["create webhook jobs", "add link offsite", "set the grants of webhook jobs", "set the grants of link offsite"]
        exported = store.admin("export")
        assert 'grants = ["video"]' in exported and f'{name} = "video"' in exported
        assert apply(store, text)["changes"] == apply(store, exported)["changes"] == []
        assert "jobs: granted to account video" in store.admin("webhook list")
        assert f"offsite: granted {name} to account video" in store.admin("link list")

        # A missing grant can't be told from a missing webhook or link.
        denied = refusal(notify, audio, "audio", "jobs")
        assert denied[0] == "AccessDenied" and denied == refusal(notify, video, "video", "missing")
        denied = refusal(replicate, audio, "audio", copy)
        assert denied[0] == "AccessDenied"
        assert denied == refusal(replicate, video, "video", "offsite/other") == refusal(replicate, video, "video", f"missing/{name}")

        # Only one account writes to a remote bucket.
        assert "granted to another account" in refused(store, f"link grant offsite {name} audio")
        new_bucket(store, "first")
        assert "granted to another account" in refusal(replicate, store.s3, "first", copy)[1]
        store.admin(f"link add twin --url {serve.s3_url} --allow-loopback --remote-access-key {ROOT_KEY[0]} --remote-secret-file secret")
        assert "granted to another account" in refused(store, f"link grant twin {name} audio")
        assert "granted to another account" in refusal(replicate, store.s3, "first", f"twin/{name}")[1]
        store.admin(f"link update twin --url {serve.s3_url.replace('127.0.0.1', 'localhost')}")
        store.admin(f"link grant twin {name} audio")
        assert "granted to another account" in refused(store, f"link update twin --url {serve.s3_url}")
        store.admin("link remove twin")

        notify(video, "video", "jobs")
        replicate(video, "video", copy)
        video.put_object(Bucket="video", Key="a", Body=b"film")
        wait("the event and the replica", lambda: receiver.events and serve.keys(name) == ["a"])
        assert receiver.events[0]["bucket"]["ownerIdentity"]["principalId"] == video.list_buckets()["Owner"]["ID"]

        store.admin("webhook grant jobs audio")
        assert [it["what"] for it in apply(store, text)["left"]] == ["webhook jobs"]
        assert [it["what"] for it in apply(store, text, "--check")["changes"]] == ["set the grants of webhook jobs"]
        undeclared = apply(store, text.replace('grants = ["VIDEO"]', ""), "--check")["undeclared"]
        assert "grant of webhook jobs to account audio" in [it["what"] for it in undeclared]
        apply(store, text, "--yes")
        assert refusal(notify, audio, "audio", "jobs")[0] == "AccessDenied"

        store.backup()
        withdrawals = ["webhook withdraw jobs video", f"link withdraw offsite {name} video"]
        video.put_bucket_policy(Bucket="video", Policy=json.dumps({"Version": "2012-10-17", "Statement": {
            "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::video"}}))
        for words in withdrawals:
            assert "in the rules of bucket video" in refused(store, words)
        # The operator needs no help from the team.
        key = json.loads(store.admin("--json iam --account video key create --root --expires 1h"))
        operator = store.client("s3", (key["access_key"], key["secret_key"]))
        operator.delete_bucket_policy(Bucket="video")
        notify(operator, "video")
        operator.delete_bucket_replication(Bucket="video")
        for words in withdrawals:
            assert "no account has a grant" in store.admin(words)

        assert sum(it.endswith("stays withdrawn") for it in store.restore()) == 2
        video = store.client("s3", video_key)
        assert "QueueConfigurations" not in video.get_bucket_notification_configuration(Bucket="video")
        assert refusal(notify, video, "video", "jobs")[0] == "AccessDenied"
        video.put_object(Bucket="video", Key="b", Body=b"film")
        wait("the rule to stop", lambda: "no grant" in (route(store, "video")["error"] or ""))
        assert serve.keys(name) == ["a"]
