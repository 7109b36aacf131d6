"""`apply` can be reviewed and used as a check, and its file covers the whole bucket."""

import http.server
import json
import threading
import uuid

import pytest
from botocore.exceptions import ClientError
from lab import Cluster, Serve, wait

LAB = "200000000002"
FILE = f"""
[[account]]
name = "lab"
id = "{LAB}"
quota = {{ bytes = "1GiB" }}

[[user]]
name = "ann"
policies = ["read-only"]

[[user]]
name = "bob"
account = "lab"
policies = ["read-write"]
keys = [{{ access_key = "bob-1", secret_file = "secret" }}]

[[role]]
name = "nightly"

[[webhook]]
name = "jobs"
url = "RECEIVER/first"
token_file = "token"
allow_loopback = true

[[bucket]]
name = "masters"
quota = {{ objects = 1000 }}
read_mode = "session"
versioning = true
lifecycle = [{{ noncurrent_days = 30 }}]
history_window = "7d"
access_policy = '''{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Principal": {{"AWS": "{LAB}"}},
    "Action": "s3:GetObject", "Resource": "arn:aws:s3:::masters/*"}}}}'''

[[bucket]]
name = "site"
account = "{LAB}"
quota = {{ bytes = "1MiB" }}
public = ["www/"]
cors = [{{ origins = ["https://a.example"], methods = ["GET", "PUT"], headers = ["*"], max_age_seconds = 60 }}]
encryption = {{ algorithm = "AES256", refuse_customer_keys = true }}
tags = {{ team = "lab" }}
events = [{{ webhook = "jobs", on = ["s3:ObjectCreated:*"], prefix = "a b+é/" }}]
website = {{ index = "index.html", error = "404.html" }}
"""


class Receiver(http.server.BaseHTTPRequestHandler):
    """Records the path, the token and the keys of each event. It is down at /down."""

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.events += [(self.path, self.headers["Authorization"], it["s3"]["object"]["key"]) for it in body.get("Records", [])]
        self.send_response(503 if self.path == "/down" else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        server.events, server.file = [], FILE.replace("RECEIVER", f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def run(store, text, options="", key=None):
    """The exit code and the output of `apply`."""
    (store.folder / "file.toml").write_text(text)
    signer = f"HOLDFAST_ACCESS_KEY={key[0]} HOLDFAST_SECRET_KEY='{key[1]}'" if key else ""
    output = store.shell(f"{signer} holdfast admin --endpoint {store.admin_url} apply file.toml {options} 2>&1; echo $?")
    *lines, code = output.splitlines()
    return int(code), "\n".join(lines)


def report(store, text, options="", code=0, key=None):
    exit_code, output = run(store, text, f"--json {options}", key)
    assert exit_code == code, output
    return json.loads(next(it for it in output.splitlines() if it.startswith("{")))


def apply(store, text, options="", key=None):
    """Applies the file, and returns its changes. The dry run must have listed the same ones in the same order."""
    planned, done = (report(store, text, f"{options} {it}", key=key)["changes"] for it in ["--dry-run", ""])
    assert [it | {"state": "done"} for it in planned] == done
    return {it["what"]: it for it in done}


def set_up(store, receiver):
    for name, text in [("secret", "a-secret-of-bob"), ("token", "token-1")]:
        (store.folder / name).write_text(f"{text}\n")
    return apply(store, receiver.file)


def test_the_author_of_an_event_rule_is_in_the_region_of_the_store(receiver):
    with Serve() as store:
        set_up(store, receiver)
        store.s3.put_bucket_policy(Bucket="masters", Policy=json.dumps({"Statement": {
            "Effect": "Deny", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::masters",
            "Condition": {"StringNotEquals": {"aws:RequestedRegion": "us-east-1"}}}}))
        text = "[[bucket]]\nname = 'masters'\nevents = [{ webhook = 'jobs', on = ['s3:ObjectRemoved:*'] }]"
        assert list(apply(store, text, key=store.new_user("admin", ("*", "*")))) == ["set the events of bucket masters"]


@pytest.mark.parametrize("kind", [Serve, Cluster])
def test_the_file_covers_the_whole_bucket(kind, receiver):
    with kind() as store:
        changes, text = set_up(store, receiver), receiver.file
        assert {f"set the quota of {it}" for it in ["account lab", "bucket masters", "bucket site"]} <= changes.keys()
        assert run(store, text, "--check") == (0, "the store matches the file")

        bob = store.client("s3", ("bob-1", "a-secret-of-bob"))
        store.s3.put_object(Bucket="masters", Key="a", Body=b"shared by the id")
        assert bob.get_object(Bucket="masters", Key="a")["Body"].read() == b"shared by the id"
        assert bob.get_bucket_cors(Bucket="site")["CORSRules"] == [
            {"AllowedOrigins": ["https://a.example"], "AllowedMethods": ["GET", "PUT"], "AllowedHeaders": ["*"], "MaxAgeSeconds": 60}]
        assert bob.get_bucket_tagging(Bucket="site")["TagSet"] == [{"Key": "team", "Value": "lab"}]
        assert bob.get_bucket_website(Bucket="site")["ErrorDocument"] == {"Key": "404.html"}
        assert bob.put_object(Bucket="site", Key="a b+é/1", Body=b"1")["ServerSideEncryption"] == "AES256"
        wait("the event", lambda: receiver.events)
        assert receiver.events[0][:2] == ("/first", "Bearer token-1")
        rules = bob.get_bucket_notification_configuration(Bucket="site")["QueueConfigurations"]
        # Without a grant, the team can submit the operator's rule again, but not change it.
        bob.put_bucket_notification_configuration(Bucket="site", NotificationConfiguration={"QueueConfigurations": rules})
        rules[0]["Events"] = ["s3:ObjectRemoved:*"]
        with pytest.raises(ClientError, match="webhook jobs does not exist or is not granted"):
            bob.put_bucket_notification_configuration(Bucket="site", NotificationConfiguration={"QueueConfigurations": rules})

        shown = store.admin("bucket show site")
        for line in ["cors         allow GET, PUT from https://a.example", "encryption   encrypt new objects with AES256", 'team = "lab"',
                     'send s3:ObjectCreated:* to jobs, prefix "a b+é/"', 'serve "index.html" for folders', "anyone can download"]:
            assert line in shown
        assert json.loads(store.admin("bucket show masters --json"))["retention"]["lifecycle"][0]["noncurrent_days"] == 30
        exported = store.admin("export")
        assert f'id = "{LAB}"' in exported and 'prefix = "a b+é/"' in exported and "token-1" not in exported
        assert run(store, exported, "--check")[0] == 0

        # An event that waits for a dead address is posted to the new one, with the new token.
        apply(store, text.replace("/first", "/down"))
        wait("the dead address", lambda: bob.put_object(Bucket="site", Key=f"a b+é/{uuid.uuid4()}") and receiver.events[-1][0] == "/down")
        waiting = receiver.events[-1][2]
        (store.folder / "token").write_text("token-2")
        update = apply(store, text.replace("/first", "/second"))["update webhook jobs"]
        assert [it["setting"] for it in update["settings"]] == ["url", "token"] and "token-2" not in str(update)
        wait("the waiting event", lambda: ("/second", "Bearer token-2", waiting) in receiver.events)
        for line, has_token in [("", True), ('token_file = ""', False)]:
            assert list(apply(store, text.replace('token_file = "token"', line))) == ["update webhook jobs"]
            assert json.loads(store.admin("webhook list --json"))["webhooks"][0]["has_token"] == has_token

        emptied = "[[webhook]]\nname = 'other'\nurl = 'https://b.example'\n[[bucket]]\nname = 'site'\naccount = 'lab'\n" \
                  "cors = []\nencryption = {}\ntags = {}\nevents = []\nwebsite = {}"
        changes = apply(store, emptied, "--prune")
        assert len(changes) == 7 and [what for what, it in changes.items() if it["deletes_data"]] == ["delete webhook jobs"]
        assert not any(f"\n{it} = " in store.admin("export") for it in ["cors", "encryption", "tags", "events", "website"])


def test_a_webhook_in_use_is_not_pruned_and_the_dry_run_says_so(receiver):
    with Serve() as store:
        set_up(store, receiver)
        # A webhook stays while a bucket uses it, whether or not the file has that bucket.
        other = "[[webhook]]\nname = 'other'\nurl = 'https://b.example'\n"
        apply(store, other)
        site = "[[bucket]]\nname = 'site'\naccount = 'lab'\n"
        new_rule = "events = [{ webhook = 'jobs', on = ['s3:ObjectRemoved:*'] }]"
        for rest, planned in [("", []), (site, []), (site + new_rule, ["set the events of bucket site"])]:
            for option, code in [("--check", 3), ("--dry-run", 0), ("", 0)]:
                result = report(store, other + rest, f"--prune {option}", code)
                assert [it["what"] for it in result["changes"] if "webhook" in it["what"] or "events" in it["what"]] == planned
                assert {"what": "webhook jobs", "reason": "bucket site uses it"} in result["left"]


def test_the_id_of_a_deleted_account_goes_to_no_other_team():
    with Serve() as store:
        text = f"[[account]]\nname = 'lab'\nid = '{LAB}'"
        apply(store, text)
        store.admin("iam account delete lab")
        code, output = run(store, text.replace("lab", "interns"), "--yes")
        assert code == 1 and "belonged to the deleted account lab" in output, output
        assert list(apply(store, text, "--yes")) == ["create account lab"]


def test_a_plan_shows_before_and_after_and_what_it_deletes(receiver):
    with Serve() as store:
        set_up(store, receiver)
        text = receiver.file.replace("noncurrent_days", "expire_days").replace('"1GiB"', '"2GiB"').replace("bob-1", "bob-2")
        assert run(store, text, "--dry-run") == (0, """\
would set the quota of account lab
    quota  before: 1GiB
           after:  2GiB
would set the retention of bucket masters
    lifecycle  before: for all objects: destroy old versions after 30 days
               after:  for all objects: delete after 30 days
    DELETES DATA: this deletes all objects after 30 days, existing ones too
would import access key bob-2 of user bob
would delete access key bob-1""")
        apply(store, text)
        text = text.replace('"7d"', '"1d"').replace("s3:GetObject", "s3:*").replace("expire_days = 30", "expire_days = 60")
        changes = apply(store, text, "--yes")
        assert [what for what, it in changes.items() if it["deletes_data"]] == ["set the history of bucket masters"]
        assert changes["set the access to bucket masters"]["settings"][0]["after"] == [
            f'Allow s3:* on arn:aws:s3:::masters/* for {{"AWS":"{LAB}"}}']

        # An entry without `account` is for the first account, even if a team has taken the name.
        for option, code in [("--yes", 1), ("--check", 3)]:
            result = report(store, "[[bucket]]\nname = 'site'\nlifecycle = [{ expire_days = 1 }]", option, code)
            assert result["changes"] == [] and "belongs to account lab" in str(result["problems"])

        # With a wrong id, the file's policies would name another account.
        for wrong in [text.replace(LAB, "200000000003"), text.replace('"lab"', '"lab2"')]:
            result = report(store, wrong, code=1)
            assert result["changes"] == [] and f"account lab has the id {LAB}" in str(result["problems"])
        assert "there is no webhook `job`" in run(store, text.replace('webhook = "jobs"', 'webhook = "job"'))[1]

        # An administrator who is not root is the author of a rule, or acts as the root of the bucket's account.
        admin = store.new_user("admin", ("*", "*"))
        rule = "events = [{ webhook = 'jobs', on = ['s3:ObjectRemoved:*'] }]\n"
        assert len(apply(store, f"[[bucket]]\nname = 'masters'\n{rule}[[bucket]]\nname = 'site'\naccount = 'lab'\n{rule}", key=admin)) == 2
        operator = store.new_user("operator", ("admin:*", "*"), ("s3:Get*", "*"))
        assert "s3:PutBucketTagging" in run(store, "[[bucket]]\nname = 'masters'\ntags = { a = 'b' }", key=operator)[1]
        assert "admin:ManageAccount" in run(store, "[[bucket]]\nname = 'site'\ntags = {}", key=operator)[1]
        assert run(store, text, "--check", operator)[0] == 1


def test_a_deny_on_the_tag_of_a_bucket_binds_the_admin_api():
    with Serve() as store:
        apply(store, "[[bucket]]\nname = 'payroll'\ntags = { class = 'secret' }\n[[bucket]]\nname = 'other'")
        operator = store.new_user("operator", (["admin:*", "s3:*"], "*"))
        deny = {"Effect": "Deny", "Action": "s3:Put*", "Resource": "*", "Condition": {"StringEquals": {"aws:ResourceTag/class": "secret"}}}
        store.client("iam").put_user_policy(UserName="operator", PolicyName="deny", PolicyDocument=json.dumps({"Statement": deny}))
        for line in ["lifecycle = [{ expire_days = 1 }]", "public = true", "tags = { a = 'b' }"]:
            assert run(store, f"[[bucket]]\nname = 'other'\n{line}", "--yes", operator)[0] == 0
            code, output = run(store, f"[[bucket]]\nname = 'payroll'\n{line}", "--yes", operator)
            assert code == 1 and "FAILED" in output, output


def test_a_check_finds_every_change_by_hand(receiver):
    with Serve() as store:
        set_up(store, receiver)
        iam, s3, text = store.client("iam"), store.s3, receiver.file
        everyone = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": {"AWS": LAB}, "Action": "sts:AssumeRole"}}
        iam.update_assume_role_policy(RoleName="nightly", PolicyDocument=json.dumps(everyone))
        store.new_user("mallory", ("s3:*", "*"))
        for command in ["iam user attach ann admin", "iam group create admins", "iam group attach admins admin", "iam group add admins ann",
                        "bucket quota masters --none", "bucket publish masters", "iam user create eve --account lab",
                        "iam key disable bob-1 --account lab", "bucket create open"]:
            store.admin(command)
        root_key = json.loads(store.admin("iam account create guest --json"))["access_key"]
        s3.delete_public_access_block(Bucket="open")
        s3.delete_bucket_ownership_controls(Bucket="open")
        s3.put_bucket_acl(Bucket="open", ACL="public-read")
        s3.put_bucket_policy(Bucket="open", Policy=json.dumps({"Statement": {
            "Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::open/*"}}))
        (store.folder / "token").write_text("token-2")

        exported = store.admin("export")
        result = report(store, text, "--check", code=3)
        assert store.admin("export") == exported
        assert [it["what"] for it in result["changes"]] == [
            "update webhook jobs", "detach policy arn:aws:iam::aws:policy/AdministratorAccess from user ann", "set the quota of bucket masters"]
        assert [it["reason"] for it in result["left"]] == ["key bob-1 is disabled or has expired"]
        undeclared = [it["what"] for it in result["undeclared"]]
        assert sorted(undeclared) == sorted([
            f"root key {root_key}", "account guest", "membership of IAM user ann in group admins", "IAM user mallory",
            "inline policy own of IAM user mallory", "IAM group admins", "policy admin of IAM group admins",
            "trust policy of IAM role nightly", "IAM user eve in account lab", "public objects in masters/",
            "policy of bucket open", "public access to bucket open", "grant READ for everyone on bucket open", "object ACLs of bucket open"])
        assert run(store, exported, "--check") == (0, "the store matches the file")

        store.admin("iam key enable bob-1 --account lab")
        apply(store, text, "--yes")
        assert run(store, text, "--check")[0] == 3
        assert run(store, f"{text}[check]\naccept = {json.dumps(undeclared)}", "--check")[0] == 0
        assert run(store, text, "--check --yes")[0] == 2 and run(store, "[[bucket]]", "--check")[0] == 1
