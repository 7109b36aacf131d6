"""The console's sign-ins and share links end with their key, and are listed and revoked like sessions."""

import json

from calls import ACCOUNT, audit_text, client, events, everywhere
from lab import ROOT_KEY, Serve, fetch


class SignIn:
    """A cookie, and a link to the object `a` that was made with it."""

    def __init__(self, store, bucket, key):
        self.store, self.bucket, self.key, self.headers = store, bucket, key, {"x-holdfast-console": "1"}
        cookie = self.call("POST", "session", access_key=key[0], secret_key=key[1])[1]["Set-Cookie"]
        self.headers["Cookie"] = cookie.split(";")[0]
        self.link = self.share()

    def call(self, method, path, **body):
        return fetch(f"{self.store.console}api/{path}", method, json.dumps(body).encode() if body else None, self.headers)

    def share(self):
        return json.loads(self.call("POST", "shares", bucket=self.bucket, key="a", seconds=600)[2])

    def statuses(self):
        return self.call("GET", "session")[0], fetch(self.link["url"])[0]


def reader(store, bucket, suffix=""):
    return SignIn(store, bucket, store.new_user(bucket + suffix, ("s3:GetObject", "*")))


def listed(store, selector):
    return json.loads(store.admin(f"--json iam session list {selector}"))["sessions"]


@everywhere
def test_they_stay_ended_when_their_key_is_enabled_again(store, bucket):
    ann, bob = reader(store, bucket), reader(store, bucket, "b")
    store.admin(f"iam key enable {ann.key[0]}")
    assert ann.statuses() == (200, 200)
    store.admin(f"iam key disable {ann.key[0]}")
    store.admin(f"iam key enable {ann.key[0]}")
    assert ann.statuses() == (401, 403)
    assert bob.statuses() == SignIn(store, bucket, ann.key).statuses() == (200, 200)


@everywhere
def test_they_are_revoked_singly_by_key_and_by_account(store, bucket):
    ann, bob = reader(store, bucket), reader(store, bucket, "b")
    cookie, link = listed(store, ann.key[0])
    assert (cookie["kind"], cookie["arn"]) == ("console sign-in", f"arn:aws:iam::{ACCOUNT}:user/{bucket}")
    assert (link["kind"], link["created_ms"], link["expires_ms"]) == ("share link", ann.link["created_ms"], ann.link["expires_ms"])
    store.admin(f"iam account create {bucket}")
    assert listed(store, f"--account {bucket}") == listed(store, f"--subject {bucket}") == []
    for others in [f"--all --account {bucket}", f"{link['access_key']} --account {bucket}", f"--subject {bucket}"]:
        assert "revoked 0 " in store.admin(f"iam session revoke {others}")
    assert "revoked 1 " in store.admin(f"iam session revoke {cookie['access_key']}")
    assert ann.statuses() == (401, 200)
    assert "revoked 1 " in store.admin(f"iam session revoke {ann.key[0]}")
    assert (ann.statuses(), bob.statuses()) == ((401, 403), (200, 200))
    store.admin("iam session revoke --all")
    assert bob.statuses() == (401, 403) and listed(store, "") == []


def test_they_outlast_a_restart_and_are_listed_in_pages():
    with Serve() as store:
        store.s3.create_bucket(Bucket="data")
        store.s3.put_object(Bucket="data", Key="a")
        root = SignIn(store, "data", ROOT_KEY)
        client(store, "sts").get_session_token()
        for _ in range(100):
            root.share()
        store.restart()
        store.wait_until_ready()
        assert root.statuses() == (200, 200)
        assert [it["kind"] for it in listed(store, "")] == [None, "console sign-in", *["share link"] * 101, "sign-in link"]


def test_a_download_by_share_link_is_not_a_request_of_its_owner(store, bucket):
    ann, owner = reader(store, bucket), {"arn": f"arn:aws:iam::{ACCOUNT}:user/{bucket}"}

    def recorded(url):
        request_id = fetch(url)[1]["x-amz-request-id"]
        return [events(audit_text(store))[request_id].get(it) for it in ["status", "principal", "share"]]

    assert recorded(client(store, "s3", ann.key).generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a"})) == [200, owner, None]
    assert recorded(ann.link["url"]) == [200, None, {"id": ann.link["id"], "owner": owner}]
    store.admin(f"iam session revoke share:{ann.link['id']}")
    assert recorded(ann.link["url"]) == [403, None, {"id": ann.link["id"], "owner": owner}]
