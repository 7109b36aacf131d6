"""A team finds out who deleted its files and restores them, with `holdfast history` and in the console."""

import base64
import contextlib
import json
import shlex
import sqlite3
import subprocess
import urllib.error
import urllib.request
import uuid

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lab import Serve, wait
from playwright.sync_api import expect

ODD = "raw/<b>\"it's\" 1+1 🎬%.mov"
READ_WRITE = {"Effect": "Allow", "Action": ["s3:*", "holdfast:ReadHistory"], "Resource": "*"}
both_stores = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)


class Member:
    def __init__(self, store, key):
        self.store, self.key, self.s3 = store, key, store.client("s3", key)

    def history(self, words, status=0):
        """What `holdfast history` prints."""
        variables = {"AWS_ACCESS_KEY_ID": self.key[0], "AWS_SECRET_ACCESS_KEY": self.key[1], "AWS_ENDPOINT_URL": self.store.s3_url}
        done = subprocess.run([self.store.binary, "history", *shlex.split(words)], env=self.store.environment | variables,
                              capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr * status

    def entries(self, path):
        return json.loads(self.history(f"show --json {shlex.quote(path)}"))["entries"]

    def events(self, path):
        return [(it["action"], it["author"] and it["author"]["name"], it["cause"]) for it in self.entries(path)]

    def send(self, method, target, **headers):
        request = AWSRequest(method, f"{self.store.s3_url}/{target}", headers=headers)
        S3SigV4Auth(Credentials(*self.key), "s3", "us-east-1").add_auth(request)
        try:
            with urllib.request.urlopen(urllib.request.Request(request.url, headers=request.headers, method=method)) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()


class Team:
    """A new bucket and the users Ann and Bob, in the account of the root `key` or else in a new one."""

    def __init__(self, store, key=None):
        self.store, self.bucket = store, f"team-{uuid.uuid4().hex[:12]}"
        if not key:
            account = json.loads(store.admin(f"--json iam account create {self.bucket}"))
            self.account, key = account["account"], (account["access_key"], account["secret_key"])
        self.root = Member(store, key)
        self.iam = store.client("iam", self.root.key)
        self.root.s3.create_bucket(Bucket=self.bucket)
        self.ann, self.bob = self.member("ann", READ_WRITE), self.member("bob", READ_WRITE)

    def member(self, name, *statements):
        self.iam.create_user(UserName=name)
        self.allow(name, *statements)
        key = self.iam.create_access_key(UserName=name)["AccessKey"]
        return Member(self.store, (key["AccessKeyId"], key["SecretAccessKey"]))

    def allow(self, name, *statements):
        self.iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": statements}))

    def cut(self):
        """Makes the window keep the present state, without waiting for the worker."""
        assert self.root.send("POST", f"{self.bucket}?x-holdfast-snapshot=now")[0] == 200
        assert self.root.send("POST", f"{self.bucket}?x-holdfast-snapshot-delete=now")[0] == 204

    def put(self, member, objects, **options):
        for key, body in objects.items():
            member.s3.put_object(Bucket=self.bucket, Key=key, Body=body, **options)
        self.cut()

    def delete(self, member, *keys):
        assert "Errors" not in member.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": it} for it in keys]})

    def contents(self):
        s3 = self.root.s3
        keys = [it["Key"] for it in s3.list_objects_v2(Bucket=self.bucket).get("Contents", [])]
        return {key: s3.get_object(Bucket=self.bucket, Key=key)["Body"].read() for key in keys}


@contextlib.contextmanager
def paused(store, worker):
    store.admin(f"worker pause {worker}")
    try:
        wait("the pause", lambda: any(it.split()[:1] == [worker] and "paused" in it for it in store.admin("worker list").splitlines()))
        yield
    finally:
        store.admin(f"worker resume {worker}")


@both_stores
def test_a_team_sees_who_changed_its_files_and_restores_them(store):
    team = Team(store)
    ann, bob, bucket, url = team.ann, team.bob, team.bucket, f"s3://{team.bucket}"
    ann.s3.put_object(Bucket=bucket, Key="raw/old", Body=b"old")
    assert "has no history window" in ann.history(f"restore {url}/raw/ --yes", 1)
    assert "holdfast:SetHistoryWindow" in ann.history(f"keep {url} 30d", 1)
    assert "for 30d" in team.root.history(f"keep {url} 30d")
    team.put(ann, {ODD: b"odd", "raw/a": b"first", "raw/a.bak": b"bak", "raw/deep/b": b"b", "rawer": b"outside", "moved": b"m"})
    upload = {"Bucket": bucket, "Key": "raw/a"} | {"UploadId": bob.s3.create_multipart_upload(Bucket=bucket, Key="raw/a")["UploadId"]}
    part = bob.s3.upload_part(**upload, PartNumber=1, Body=b"second")
    bob.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    bob.s3.copy_object(Bucket=bucket, Key="raw/copy", CopySource=f"{bucket}/raw/old")
    assert bob.send("PUT", f"{bucket}/renamed?renameObject", **{"x-amz-rename-source": f"/{bucket}/moved"})[0] == 200
    team.cut()
    before = team.contents()
    team.delete(bob, ODD, "raw/a", "raw/a.bak", "raw/deep/b", "raw/old", "rawer")
    group = ann.send("POST", f"{bucket}?x-holdfast-group")[1].split("GroupId>")[1][:-2]
    assert ann.send("DELETE", f"{bucket}/raw/copy", **{"x-holdfast-group": group})[0] == 204
    assert ann.send("POST", f"{bucket}?x-holdfast-group-commit={group}")[0] == 200

    deleters = {it["key"]: it["author"]["name"] for it in ann.entries(f"{url}/raw/")}
    assert deleters == dict.fromkeys([ODD, "raw/a", "raw/a.bak", "raw/deep/b", "raw/old"], "bob") | {"raw/copy": "ann"}
    assert ann.events(f"{url}/raw/a") == [("deleted", "bob", "request"), ("written", "bob", "request"), ("written", "ann", "request")]
    assert ann.events(f"{url}/raw/copy") == [("deleted", "ann", "request"), ("written", "bob", "copy")]
    assert ann.events(f"{url}/moved")[0] == ("deleted", "bob", "rename")
    assert ann.events(f"{url}/raw/old") == [("deleted", "bob", "request"), ("written", None, None)]

    # A file's restore leaves the keys that begin with its name alone.
    first = ann.entries(f"{url}/raw/a")[2]["point"]
    assert f"--to {first}" in ann.history(f"show {url}/raw/a")
    assert ann.s3.get_object(Bucket=f"{bucket}--{first}-s3alias", Key="raw/a")["Body"].read() == b"first"
    ann.history(f"restore {url}/raw/a --to {first} --yes")
    assert team.contents() == {"raw/a": b"first", "renamed": b"m"}
    assert ann.events(f"{url}/raw/a")[0] == ("written", "ann", "restore")
    assert "bring back 5 files, overwrite 0, delete 0 and skip 0" in ann.history(f"restore {url}/raw/", 1)
    undo = ann.history(f"restore {url}/raw/ --yes").split("To undo it: holdfast history ")[1]
    assert team.contents() == {key: body for key, body in before.items() if key != "rawer"} | {"raw/a": b"first"}
    assert "0 restored, 5 deleted" in ann.history(undo)
    assert team.contents() == {"raw/a": b"first", "renamed": b"m"}
    assert "<Snapshot>" not in team.root.send("GET", f"{bucket}?x-holdfast-snapshots")[1]

    # Changes within one cut.
    with paused(store, "history-cuts"):
        team.put(ann, {"busy": b"kept"})
        for _ in range(20):
            ann.s3.put_object(Bucket=bucket, Key="busy", Body=b"lost")
        team.delete(bob, "busy")
        busy = ann.entries(f"{url}/busy")
    assert [(it["action"], it["author"]["name"]) for it in busy[:2]] == [("deleted", "bob"), ("written", "ann")]
    assert busy[0]["omitted"] > 0 and len(busy) + busy[0]["omitted"] == 22
    assert [it["point"] is not None for it in busy] == [False] * (len(busy) - 1) + [True]
    assert [it["author"]["name"] for it in ann.entries(url) if it["key"] == "busy"] == ["bob"]

    # Names stay in their account.
    guests = Team(store)
    grant = READ_WRITE | {"Principal": {"AWS": guests.account}, "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]}
    assert "AccessDenied" in guests.bob.history(f"show {url}/busy", 1)
    team.root.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [grant]}))
    team.put(ann, {"shared": b""})
    team.delete(guests.bob, "shared")
    assert [it[1] for it in ann.events(f"{url}/shared")] == [f"account {guests.account}", "ann"]
    assert [it["author"] for it in guests.ann.entries(f"{url}/shared")] == [
        {"account": guests.account, "name": "bob"}, {"account": None, "name": "another account"}]

    team.allow("ann", READ_WRITE, READ_WRITE | {"Action": "holdfast:SetHistoryWindow"})
    ann.history(f"keep {url} 31d")
    assert "holdfast:DeleteSnapshot" in ann.history(f"keep {url} 1d --yes", 1)
    assert "--yes" in team.root.history(f"keep {url} off", 1)
    for method, query in [("POST", "restore=cut.99999"), ("POST", "restore&prefix=raw"), ("POST", "history-window=0"),
                          ("POST", "restore=%40west"), ("GET", "history&continuation-token=x")]:
        assert team.root.send(method, f"{bucket}?x-holdfast-{query}")[0] == 400, query
    store.admin(f"history set {bucket} --lock-window 1h")
    assert "is locked until" in team.root.history(f"keep {url} off --yes", 1)
    assert "only an administrator" in team.root.history(f"keep {url} 36500d", 1)


def test_a_later_window_does_not_reuse_the_point_that_undoes_a_restore(store):
    team = Team(store)
    url = f"s3://{team.bucket}"
    team.root.history(f"keep {url} 1d")
    team.put(team.ann, {"a": b"1"})
    team.delete(team.ann, "a")
    undo = team.ann.history(f"restore {url} --yes").split("To undo it: holdfast history ")[1]
    team.root.history(f"keep {url} off --yes")
    with contextlib.closing(sqlite3.connect(f"file:{store.folder}/data/metadata/holdfast.db?mode=ro", uri=True)) as database:
        row = "SELECT 1 FROM histories JOIN buckets USING (bucket_id) WHERE name = ?"
        wait("the end of the history", lambda: not database.execute(row, [team.bucket]).fetchall())
    team.root.history(f"keep {url} 1d")
    for number in range(8):
        team.put(team.ann, {f"new-{number}": b""})
    assert "is not in the history window" in team.ann.history(undo, 1)


def test_a_deletion_that_the_previous_release_made_is_not_blamed_on_the_last_writer(cluster):
    team = Team(cluster)
    team.root.history(f"keep s3://{team.bucket} 1d")
    team.put(team.ann, {"a": b"first"})
    with paused(cluster, "history-cuts"):
        team.ann.s3.put_object(Bucket=team.bucket, Key="a", Body=b"second")
        team.delete(team.bob, "a")
    # That release leaves an existing row as it is.
    cluster.database.run("psql", *cluster.database.leader(), "-XAtc", f"""
        UPDATE history SET last_change = earlier_changes, earlier_changes = NULL, earlier_count = NULL
        WHERE earlier_count = 1 AND bucket_id = (SELECT bucket_id FROM buckets WHERE name = '{team.bucket}')""", "holdfast")
    assert team.ann.events(f"s3://{team.bucket}") == [("deleted", None, None)]
    assert team.ann.events(f"s3://{team.bucket}/a") == [("deleted", None, None)] + [("written", "ann", "request")] * 2


def test_a_restore_has_only_the_rights_of_its_requester(tmp_path):
    (tmp_path / "keys").write_text(f"main:{base64.b64encode(bytes(32)).decode()}\n")
    with Serve(f'[kms]\nkey_file = "{tmp_path}/keys"\n[worker]\nlifecycle_day_seconds = "1s"\n') as store:
        # The first account owns the KMS key.
        team = Team(store, store.key)
        bucket, ann = team.bucket, team.ann
        url, arn = f"s3://{bucket}", f"arn:aws:s3:::{bucket}"
        team.root.history(f"keep {url} 1d")
        team.put(team.root, dict.fromkeys(["a/plain", "a/unreadable", "a/unwritable", "a/hidden", "a/large", "b/other", "tmp/x"], b"1"))
        team.put(team.root, {"a/large": bytes(1000)})
        team.put(team.root, {"a/tagged": b"1"}, Tagging="secret=yes")
        team.put(team.root, {"a/sealed": b"1"}, ServerSideEncryption="aws:kms", SSEKMSKeyId="main")
        rule = {"Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 1}}
        store.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
        team.delete(team.root, *[it for it in store.keys(bucket) if it != "tmp/x"])
        team.put(team.root, {"a/new": b"1"})
        point = team.root.entries(f"{url}/a/plain")[1]["point"]
        store.admin(f"bucket quota {bucket} --bytes 500")

        def deny(action, key, **more):
            return {"Effect": "Deny", "Action": action, "Resource": f"{arn}/{key}", **more}

        here = {"IpAddress": {"aws:SourceIp": "127.0.0.1"}, "StringEquals": {"s3:authType": "REST-HEADER"}}
        lists = {"Effect": "Allow", "Action": ["s3:ListBucket", "holdfast:ReadHistory"], "Resource": arn,
                 "Condition": {"StringLike": {"s3:prefix": "a/*"}}}
        rights = [lists, READ_WRITE | {"Resource": f"{arn}/a/*", "Condition": here}, deny("s3:GetObject", "a/unreadable"),
                  deny("s3:PutObject", "a/unwritable"), deny("holdfast:ReadHistory", "a/hidden"), deny("s3:DeleteObject", "*"),
                  deny("s3:GetObject", "*", Condition={"StringEquals": {"s3:ExistingObjectTag/secret": "yes"}})]
        team.allow("ann", *rights)
        reader = team.member("reader", lists)
        for words in [f"show {url}", f"show {url}/b/other", f"show {url}/a/hidden", f"restore {url}/b/ --yes", f"restore {url} --wait"]:
            assert "AccessDenied" in ann.history(words, 1), words
        assert "a/hidden" not in ann.history(f"show {url}/a/") and "a/hidden" in reader.history(f"show {url}/a/")
        assert "s3:PutObject" in reader.history(f"restore {url}/a/ --yes", 1)

        assert "bring back 2 files, overwrite 0, delete 0 and skip 5" in ann.history(f"restore {url}/a/ --to {point} --dry-run")
        report = ann.history(f"restore {url}/a/ --to {point} --yes", 1)
        assert "a/hidden" not in report
        assert "a/hidden: access denied: it needs holdfast:ReadHistory" in team.root.history(f"restore {url} --wait", 1)
        for key, reason in {"unreadable": "GetObject", "tagged": "GetObject", "unwritable": "PutObject",
                            "sealed": "kms:Decrypt", "new": "DeleteObject", "large": "limited to 500 bytes"}.items():
            assert reason in report.split(f"skipped a/{key}: ")[1].splitlines()[0], report
        assert [it for it in store.keys(bucket) if it != "tmp/x"] == ["a/new", "a/plain"]

        # The rights are those at the time when the worker gets to a key.
        team.allow("ann", READ_WRITE | {"Action": "*"})
        start = f"{bucket}?x-holdfast-restore&path=a%2F"
        with paused(store, "history"):
            assert ann.send("POST", start)[0] == 200
            assert "AccessDenied" in reader.history(f"restore {url}/a/ --cancel", 1)
            assert "cancelled" in ann.history(f"restore {url}/a/ --cancel")
            assert [ann.send("POST", start)[0] for _ in range(2)] == [200, 409]
            team.iam.update_access_key(UserName="ann", AccessKeyId=ann.key[0], Status="Inactive")
        assert "was disabled" in team.root.history(f"restore {url} --wait", 1)
        assert [it for it in store.keys(bucket) if it != "tmp/x"] == ["a/new", "a/plain"]

        wait("the expiry", lambda: "tmp/x" not in store.keys(bucket))
        assert team.root.events(f"{url}/tmp/") == [("deleted", None, "lifecycle")]


@both_stores
def test_show_deleted_lists_and_restores_files_and_folders(store, new_tab):
    team = Team(store)
    bucket, owner, tab = team.bucket, new_tab().sign_in(team.root.key), new_tab().sign_in(team.ann.key)
    owner.open("browse", bucket=bucket, deleted=1)
    owner.click("Keep deleted files")
    assert f"keep s3://{bucket} 7d" in owner.confirm({"Keep them for": "7 days"})
    before = {ODD: b"odd", "raw/a": b"first", "raw/deep/b": b"b", "raw/deep/c": b"c"}
    team.put(team.ann, before)
    team.put(team.bob, {"raw/a": b"second"})
    team.delete(team.bob, *before)

    tab.open("browse", bucket=bucket, deleted=1)
    tab.region("Deleted").get_by_role("link", name="raw/").click()
    expect(tab.region("Deleted").locator("td:first-child")).to_have_text([ODD.removeprefix("raw/"), "a", "deep/"])
    expect(tab.region("Deleted").locator("tbody tr")).to_contain_text(["bob", "bob", "bob for deep/b"])
    expect(tab.main).not_to_contain_text("is empty")
    tab.click("Restore deep/")
    expect(tab.dialog.locator("dl")).to_have_text("Brings back2 objects (2 B)raw/deep/braw/deep/c")
    tab.confirm()
    expect(tab.region("Deleted").locator("td:first-child")).to_have_count(2)
    assert team.contents() == {"raw/deep/b": b"b", "raw/deep/c": b"c"}

    tab.region("Deleted").get_by_role("link", name="a", exact=True).click()
    rows = tab.region("History").locator("tbody tr")
    expect(rows).to_contain_text(["Deleted bob", "Written bob6 B", "Written ann5 B"])
    rows.last.get_by_role("button").click()
    tab.confirm()
    expect(rows.first).to_contain_text("Written Currentann (restore)")
    tab.click("Delete")
    expect(tab.dialog).to_contain_text("keeps deleted and overwritten files for 7 days")
    tab.click("Cancel")
    tab.open("browse", bucket=bucket, prefix="raw/", deleted=1)
    tab.click("Restore all")
    command = tab.confirm()
    assert team.contents() == before
    tab.main.get_by_role("link", name="History").click()
    expect(tab.region("Latest restore")).to_contain_text("1 restored")
    tab.click("Undo")
    tab.confirm()
    assert ODD not in team.contents()
    team.ann.history(command.removeprefix("holdfast history"))
    assert team.contents() == before

    # Versions are part of the one history.
    team.root.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    team.put(team.bob, {"raw/a": b"third"})
    team.delete(team.ann, "raw/a")
    tab.open("browse", bucket=bucket, prefix="raw/", deleted=1)
    expect(tab.main.get_by_role("link", name="a", exact=True)).to_have_count(1)
    tab.open("object", bucket=bucket, key="raw/a")
    expect(rows).to_contain_text(["Deleted ann", "Written bob", "ann (restore)", "Deleted bob", "Written bob", "Written ann"])
    expect(tab.region("Versions")).to_have_count(0)
    tab.click("Undelete")
    tab.confirm()
    expect(rows).to_contain_text(["Delete marker removed ann", "Deleted ann", "Written Currentbob"])


def test_a_folder_of_several_pages_is_listed_and_restored(store):
    team = Team(store)
    url, keys = f"s3://{team.bucket}/many/", [f"many/{number:04}" for number in range(1100)]
    for key in keys:
        team.ann.s3.put_object(Bucket=team.bucket, Key=key, Body=b"")
    team.root.history(f"keep s3://{team.bucket} 1d")
    team.delete(team.bob, *keys[:1000])
    team.delete(team.bob, *keys[1000:])
    team.put(team.ann, dict.fromkeys(keys[100:400], b""))
    assert [it["key"] for it in team.ann.entries(url)] == keys[:100] + keys[400:]
    assert "bring back 800 files" in team.ann.history(f"restore {url}", 1)
    report = json.loads(team.ann.history(f"restore {url} --yes --json"))
    assert [report[it] for it in ["restored", "skipped", "changes_done", "changes_total"]] == [800, 0, 1100, 1100]
    assert team.ann.entries(url) == []

    # The token of a page names the next subfolder, and none of its files.
    team.put(team.ann, {"many/0999x/private": b""})
    page = json.loads(team.ann.send("GET", f"{team.bucket}?x-holdfast-history&path=many%2F&delimiter=%2F")[1])
    assert base64.urlsafe_b64decode(page["next"].removeprefix("0.") + "==") == b"many/0999x/"
