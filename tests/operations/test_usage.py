"""`holdfast admin usage` shows what the clients counted themselves, and each team reads only its own."""

import collections
import contextlib
import csv
import http.client
import itertools
import json
import socket
import time
import urllib.parse

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from lab import BareCluster, BareServe, fetch, free_port, wait
from lab.advice import Advice

TRAFFIC = ["requests", "client_errors", "server_errors", "throttled", "received_bytes", "sent_bytes"]
IGNORED = ("", "", "")
WEBSITES = 'website_domains = ["sites.test"]'
EVERYTHING = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]})


@contextlib.contextmanager
def serve():
    with BareServe(f"[gateway]\n{WEBSITES}") as store:
        store.wait_until_ready()
        yield store, [store.s3_url]


@contextlib.contextmanager
def cluster():
    with BareCluster() as store:
        port = free_port()
        store.admin_url = store.url(port)
        store.start_role("worker", "w1", port)
        store.add_node("n1", "a", 6)
        store.config = WEBSITES
        gateways = [store.start_gateway(name) for name in ["g1", "g2"]]
        store.s3_url = gateways[0]
        yield store, gateways


class Meter:
    """Sends requests to the gateways in turn, and counts them by (account, bucket, user)."""

    def __init__(self, gateways):
        self.gateways, self.counts = itertools.cycle(gateways), collections.defaultdict(collections.Counter)

    def send(self, row, key, method, path, body=b"", headers=None, stores=0):
        request = AWSRequest(method, next(self.gateways) + path, headers or {}, body)
        if key:
            S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
        status, _, received = fetch(request.url, method, body or None, dict(request.headers))
        is_download = "get-objects" in path or (method == "GET" and (path.count("/") > 1 or "Host" in request.headers))
        self.counts[row].update(requests=1, client_errors=400 <= status < 500, throttled=status == 503,
                                received_bytes=stores if status < 300 else 0,
                                sent_bytes=len(received) if is_download and status < 300 else 0)
        return status, received

    def put(self, row, key, path, size):
        return self.send(row, key, "PUT", path, bytes(size), stores=size)[0]

    def of(self, account, bucket):
        rows = {user: counts for (own, name, user), counts in self.counts.items() if (own, name) == (account, bucket)}
        return {user: [counts[it] for it in TRAFFIC] for user, counts in rows.items()}


def usage(store, words=""):
    return json.loads(store.admin(f"usage --json {words}"))


def by_user(store, account, bucket, span=""):
    # The span begins yesterday, in case the test runs at midnight.
    span = span or time.strftime("--from %F", time.gmtime(time.time() - 86400))
    rows = usage(store, f"--by user --account {account} --bucket {bucket} {span}")["rows"]
    return {row["user"]: [row[it] for it in TRAFFIC] for row in rows}


def as_member(store, key, words):
    return store.shell(f"AWS_ACCESS_KEY_ID={key[0]} AWS_SECRET_ACCESS_KEY={key[1]} holdfast admin usage --s3 {store.s3_url} {words}")


def new_account(store, name):
    created = json.loads(store.admin(f"--json iam account create {name}"))
    key = created["access_key"], created["secret_key"]
    return store.client("sts", key).get_caller_identity()["Account"], key


@pytest.mark.parametrize("start", [serve, cluster])
def test_totals_equal_what_the_clients_counted(start):
    with start() as (store, gateways):
        (video_id, video), (ml_id, ml) = new_account(store, "video"), new_account(store, "ml")
        iam, meter = store.client("iam", video), Meter(gateways)
        iam.create_user(UserName="ann")
        iam.put_user_policy(UserName="ann", PolicyName="own", PolicyDocument=EVERYTHING)
        created = iam.create_access_key(UserName="ann")["AccessKey"]
        ann = created["AccessKeyId"], created["SecretAccessKey"]
        trust = {"Statement": [{"Effect": "Allow", "Principal": {"AWS": f"arn:aws:iam::{video_id}:user/ann"}, "Action": "sts:AssumeRole"}]}
        role = iam.create_role(RoleName="encoder", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
        iam.put_role_policy(RoleName="encoder", PolicyName="own", PolicyDocument=EVERYTHING)
        for key, bucket in [(video, "films"), (ml, "models")]:
            store.client("s3", key).create_bucket(Bucket=bucket)
        root, user, encoder, anonymous = (("video", "films", it) for it in ["root", "user/ann", "role/encoder", "anonymous"])

        for number in range(6):
            assert meter.put(user, ann, f"/films/hot/{number}", 1000 * number) == 200
            # A changed setting makes a cluster's gateway read the next upload twice.
            store.admin(f"bucket quota films --objects {1000 + number}")
            assert meter.put(user, ann, f"/films/%3Dcold/{number}", 100_000) == 200
            session = store.client("sts", ann).assume_role(RoleArn=role, RoleSessionName=f"run{number}")["Credentials"]
            session = tuple(session[it] for it in ["AccessKeyId", "SecretAccessKey", "SessionToken"])
            assert meter.send(encoder, session, "GET", f"/films/hot/{number}")[0] == 200
        assert meter.send(user, ann, "GET", "/films/hot/5", headers={"Range": "bytes=10-109"})[0] == 206
        assert meter.send(user, ann, "HEAD", "/films/%3Dcold/1")[0] == 200
        assert meter.send(user, ann, "GET", "/films/%3Dcold/missing")[0] == 404
        assert meter.send(user, ann, "GET", "/films")[0] == 200
        assert meter.send(user, ann, "PUT", "/films/copied/1", headers={"x-amz-copy-source": "films/hot/1"})[0] == 200
        batch = b"<GetObjects><Object><Key>copied/1</Key></Object></GetObjects>"
        assert meter.send(user, ann, "POST", "/films?x-holdfast-get-objects", batch)[0] == 200
        for stranger in [None, (ann[0], "wrong"), ("UNKNOWN1", "x"), ("UNKNOWN2", "x")]:
            assert meter.send(anonymous, stranger, "GET", "/films/hot/1")[0] == 403
            assert meter.send(IGNORED, stranger, "GET", "/no-such-bucket/k")[0] in [403, 404]
        assert meter.send(("video", "films", f"arn:aws:iam::{ml_id}:root"), ml, "GET", "/films/hot/1")[0] == 403

        public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::films/hot/*"}
        site = b"<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>"
        for method, word, body in [("DELETE", "publicAccessBlock", b""), ("PUT", "website", site),
                                   ("PUT", "policy", json.dumps({"Statement": [public]}).encode())]:
            assert meter.send(root, video, method, f"/films?{word}", body)[0] < 300
        assert meter.send(anonymous, None, "GET", "/hot/2", headers={"Host": "films.sites.test"}) == (200, bytes(2000))

        trainer = ("ml", "models", "root")
        assert meter.put(trainer, ml, "/models/weights", 300_000) == 200
        store.admin("bucket rate-limit models --requests-per-second 1")
        wait("throttling", lambda: meter.send(trainer, ml, "GET", "/models/weights")[0] == 503)

        expected = {it: meter.of(*it) for it in [("video", "films"), ("ml", "models")]}
        with contextlib.suppress(AssertionError):
            wait("the counts", lambda: {it: by_user(store, *it) for it in expected} == expected, 60)
        assert {it: by_user(store, *it) for it in expected} == expected
        assert by_user(store, "video", "films", "--minutes 60") == expected["video", "films"]

        def sizes():
            store.admin("worker run usage-history")
            return {it["bucket"]: it["stored_bytes"] for it in usage(store)["rows"]}

        wait("the sizes", lambda: sizes() == {"films": 616_000, "models": 300_000, "": 0})
        bill = list(csv.DictReader(store.admin("usage --by account --csv").splitlines()))
        assert [(it["account_id"], it["account"], it["stored_bytes"]) for it in bill] == [
            (f"'{video_id}", "video", "616000"), (f"'{ml_id}", "ml", "300000")]
        assert bill[1]["raw_bytes"] == "450000"

        # A team reads its own through S3.
        own = as_member(store, video, "--by key --json")
        assert {(it["user"], it["key"]) for it in json.loads(own)["rows"]} == {
            ("root", video[0]), ("user/ann", ann[0]), ("role/encoder", ""), ("anonymous", ""), ("(other accounts)", "")}
        assert ml_id not in own and "models" not in as_member(store, video, "")
        assert json.loads(as_member(store, ml, "--bucket films --json"))["total"]["requests"] == 0
        limited = json.loads(store.admin("key create --bucket films --json"))
        for key, path in [(ann, "/"), ((limited["access_key"], limited["secret_key"]), "/"), (None, "/"), (ml, "/films"), (ann, "/films")]:
            assert meter.send(IGNORED, key, "GET", f"{path}?x-holdfast-usage")[0] == 403
        assert meter.send(IGNORED, video, "GET", "/?x-holdfast-usage&from=2001-01-01")[0] == 400
        assert meter.send(IGNORED, video, "GET", "/?x-holdfast-usage&to=2999-01-31")[0] == 400

        folders = as_member(store, video, "--folders films --sizes --csv")
        assert folders == store.admin("usage --folders films --sizes --csv")
        assert [(it["folder"], bool(it["last_read"]), it["is_exact"], it["bytes"]) for it in csv.DictReader(folders.splitlines())] == [
            ("'=cold/", False, "true", "600000"), ("copied/", True, "true", "1000"), ("hot/", True, "true", "15000")]

        # A deleted account stays billable, and its names pass nothing on.
        store.admin("bucket rate-limit models --none")
        theirs = store.client("s3", ml, retries={"total_max_attempts": 10})
        theirs.delete_object(Bucket="models", Key="weights")
        theirs.delete_bucket(Bucket="models")
        store.admin("iam account delete ml")
        _, successor = new_account(store, "ml")
        store.client("s3", successor).create_bucket(Bucket="models")
        assert json.loads(as_member(store, successor, "--bucket models --json"))["rows"] == []
        (old,) = usage(store, f"--account {ml_id} --bucket models")["rows"]
        assert (old["account"], old["received_bytes"], old["stored_bytes"]) == ("ml", 300_000, 300_000)


def test_a_clean_stop_saves_everything_and_an_aborted_download_counts_in_part():
    with BareServe() as store:
        store.wait_until_ready()
        size = 48 << 20
        store.s3.create_bucket(Bucket="films")
        store.s3.put_object(Bucket="films", Key="film", Body=bytes(size))
        url = urllib.parse.urlsplit(store.s3.generate_presigned_url("get_object", {"Bucket": "films", "Key": "film"}))
        connection = http.client.HTTPConnection(url.netloc)
        connection.connect()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        connection.request("GET", f"{url.path}?{url.query}")
        with contextlib.closing(connection), connection.getresponse() as response:
            response.read(1 << 20)
        assert store.stop() == 0
        store.start()
        ((requests, *_, received, sent),) = by_user(store, "holdfast", "films").values()
        assert (requests, received) == (2, size) and 1 << 20 <= sent < size / 2


def test_a_quota_is_reported_before_it_is_full():
    with BareServe() as store:
        store.wait_until_ready()
        store.s3.create_bucket(Bucket="films")
        store.admin("bucket quota films --bytes 1000")
        store.s3.put_object(Bucket="films", Key="a", Body=bytes(900))
        advice = Advice(store, "quota-low", "bucket films uses 90 %")
        assert 'holdfast_quota_used{of="bucket",name="films",unit="bytes"} 900\n' in fetch(f"{store.admin_url}/metrics")[2].decode()
        with pytest.raises(ClientError, match="QuotaExceeded"):
            store.s3.put_object(Bucket="films", Key="b", Body=bytes(101))
        advice.run_advised("bucket quota {} --{} LIMIT", LIMIT="1MiB")
        advice.await_end()

        store.admin("iam account quota holdfast --objects 1")
        advice = Advice(store, "quota-low", "1 of 1 objects")
        advice.run_advised("iam account quota {} --{} LIMIT", LIMIT=10)
        advice.await_end()
        store.s3.put_object(Bucket="films", Key="b", Body=bytes(101))

        # The byte quota also limits history.
        def add_to_history(key):
            store.admin(f"snapshot create films with-{key}")
            store.s3.delete_object(Bucket="films", Key=key)

        add_to_history("a")
        store.admin("bucket quota films --bytes 1000")
        Advice(store, "quota-low", "history of bucket films uses 90 %")
        assert 'holdfast_quota_used{of="bucket",name="films",unit="history"} 900\n' in fetch(f"{store.admin_url}/metrics")[2].decode()
        store.s3.put_object(Bucket="films", Key="c", Body=b"c")
        add_to_history("b")
        full = Advice(store, "history-full", "the byte quota")
        with pytest.raises(ClientError, match="QuotaExceeded"):
            store.s3.put_object(Bucket="films", Key="d", Body=b"d")
        advice = Advice(store, "quota-low", "history of bucket films")
        advice.run_advised("history set {} --max-size SIZE", SIZE="1MiB")
        advice.await_end()
        full.await_end()
        store.s3.put_object(Bucket="films", Key="d", Body=b"d")
