"""Three teams share a cluster: they are declared, work, and are billed. None sees another's names or figures."""

import collections
import contextlib
import csv
import json
import random
import re
import shlex
import subprocess
import time

import pytest
from botocore.exceptions import ClientError
from identity.issuers import Provider
from lab import Cluster, fetch, wait
from lab.advice import Advice
from lab.receiver import event_receiver
from playwright.sync_api import expect

KIB, MIB = 1 << 10, 1 << 20
SECRET = "a-secret-of-the-teams-test"
BYTES = ["stored_bytes", "received_bytes", "sent_bytes"]
REQUESTS = ["requests", "client_errors", "server_errors", "throttled"]
SELF_SERVICE = json.dumps({"Version": "2012-10-17", "Statement": {
    "Effect": "Allow", "Action": ["s3:*", "holdfast:ReadHistory", "holdfast:ReadUsage"], "Resource": "*"}})

ACCOUNT = """
[[account]]
name = "{name}"
id = "{id}"

[[iam_policy]]
name = "self-service"
account = "{name}"
document = '{policy}'
"""

USER = """
[[user]]
name = "{member}"
account = "{name}"
policies = ["self-service"]
keys = [{{ access_key = "{member}-key", secret_file = "team.secret" }}]
"""

REST = """
[[oidc_provider]]
issuer = "{issuer}"
account = "cinema"
console_client = "console"
client_secret_file = "client"
private_network = true
key_lifetime = "30d"
groups = {{ editors = ["self-service"] }}

[[webhook]]
name = "jobs"
url = "{receiver}"
allow_loopback = true
grants = ["robotics"]

[[bucket]]
name = "masters"
account = "cinema"
history_window = "7d"

[[bucket]]
name = "telemetry"
account = "robotics"
history_window = "7d"

[[bucket]]
name = "handover"
account = "robotics"

[[bucket]]
name = "ledgers"
account = "treasury"
quota = {{ bytes = "100KiB" }}
"""


@pytest.fixture
def store():
    """A cluster of its own, because the bill covers the whole store."""
    with Cluster() as store:
        yield store


@pytest.fixture
def provider():
    with Provider() as provider:
        yield provider


@pytest.fixture
def receiver():
    with event_receiver() as receiver:
        yield receiver


class Team:
    """An account and one of its members. `counted` is what it should be billed, and `seen` all that it was shown.

    `owners` is shared by the teams, and has the team of each bucket.
    """

    def __init__(self, store, owners, name, account_id, member, bucket):
        self.store, self.owners, self.name, self.id, self.member, self.bucket = store, owners, name, account_id, member, bucket
        self.counted, self.seen, self.tab = collections.Counter(), [], None
        owners[bucket] = self

    def use_key(self, *key):
        # A repeated request would be billed twice.
        self.key, self.s3 = key, self.store.client("s3", key, retries={"total_max_attempts": 1})

    def names(self):
        return [self.name, self.id, self.member, self.bucket, self.key[0]]

    def call(self, operation, **arguments):
        payer = self.owners.get(arguments.get("Bucket"), self)
        payer.counted.update(requests=1)
        response = getattr(self.s3, operation)(**arguments)
        self.seen.append(str(response))
        return response

    def refused(self, operation, **arguments):
        """The error's code. A message may repeat the bucket that the request named."""
        with pytest.raises(ClientError) as raised:
            self.call(operation, **arguments)
        self.owners[arguments["Bucket"]].counted.update(client_errors=1)
        self.seen.append(str(raised.value.response).replace(arguments["Bucket"], ""))
        return raised.value.response["Error"]["Code"]

    def put(self, bucket, key, size):
        self.call("put_object", Bucket=bucket, Key=key, Body=content(key, size))
        self.owners[bucket].counted.update(stored_bytes=size, received_bytes=size)

    def get(self, bucket, key):
        body = self.call("get_object", Bucket=bucket, Key=key)["Body"].read()
        self.owners[bucket].counted.update(sent_bytes=len(body))
        return body

    def keys(self, bucket, prefix=""):
        return [it["Key"] for it in self.call("list_objects_v2", Bucket=bucket, Prefix=prefix).get("Contents", [])]

    def buckets(self):
        return [it["Name"] for it in self.call("list_buckets")["Buckets"]]

    def run(self, words, status=0):
        """What `holdfast` prints. It has this team's key, and not the operator's."""
        variables = {name: value for name, value in self.store.environment.items() if not name.startswith("HOLDFAST_")}
        variables |= dict(zip(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"], self.key))
        done = subprocess.run([self.store.binary, *shlex.split(words)], env=variables | {"AWS_ENDPOINT_URL": self.store.s3_url},
                              capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        self.seen.append(done.stdout + done.stderr)
        return done.stdout

    def open(self, page, **query):
        self.tab.open(page, **query)
        self.seen.append(self.tab.page.content())

    def expected(self, columns):
        return {it: self.counted[it] for it in columns}


def content(key, size):
    return random.Random(key).randbytes(size)


def apply(store, text, options=""):
    (store.folder / "cluster.toml").write_text(text)
    return json.loads(store.admin(f"apply cluster.toml --json {options} || test $? = 3"))


def figures(row, columns):
    return {it: int(row[it]) for it in columns}


def sign_in_with_a_personal_key(team, provider, provider_id):
    provider.add_user(team.member, preferred_username=team.member, groups=["editors"])
    tab = team.tab.sign_in_through(provider, provider_id, team.member)
    expect(tab.page.locator(".who")).to_contain_text(f"Account {team.name}")
    tab.open("keys")
    tab.click("Create key")
    tab.fill({"What is it for?": "laptop"})
    tab.click("Create", tab.dialog)
    tab.click("rclone")
    lines = dict(re.findall(r"(\w+) = (\S+)", tab.region("Client configuration").locator("code").inner_text()))
    tab.click("Done")
    team.use_key(lines["access_key_id"], lines["secret_access_key"], lines["session_token"])


def delete_and_restore(team, sizes, restore):
    """`sizes` has the files of the folder raw/."""
    bucket = team.bucket
    # This makes the window keep the present state, without waiting for the worker.
    team.store.admin(f"snapshot create {bucket} now")
    team.store.admin(f"snapshot delete {bucket} now --yes")
    assert "Errors" not in team.call("delete_objects", Bucket=bucket, Delete={"Objects": [{"Key": it} for it in sizes]})
    assert team.keys(bucket, "raw/") == []
    deleted = json.loads(team.run(f"history show --json s3://{bucket}/raw/"))["entries"]
    assert {it["key"]: team.member in it["author"]["name"] for it in deleted} == dict.fromkeys(sizes, True)
    restore()
    assert {key: team.get(bucket, key) == content(key, size) for key, size in sizes.items()} == dict.fromkeys(sizes, True)
    # The window still keeps the deleted versions.
    team.counted.update(stored_bytes=sum(sizes.values()))


def receive_an_upload(team, customer, file):
    """The customer begins at one gateway, and continues at the other."""
    team.open("browse", bucket=team.bucket, prefix="inbox/")
    team.tab.click("Share folder")
    team.tab.confirm({"The link lets people": "upload", "Size limit": "20 MiB"})
    url = team.tab.dialog.locator(".copyable code").text_content()
    team.tab.click("Done")
    first, second = (url.replace(team.store.s3_url, team.store.url(port)) for port, _ in team.store.gateways)
    assert len({url, first, second}) == 3

    page, parts = customer.page, []
    page.goto(first)
    page.route(re.compile("part=2"), lambda route: route.fulfill(status=400))
    page.locator("input").set_input_files(file)
    expect(page.get_by_role("alert")).to_contain_text("400")
    assert team.keys(team.bucket, "inbox/") == []
    page.unroute_all()
    # Behind a load balancer both gateways have one origin, and so share the browser's storage.
    progress = page.evaluate("({ ...localStorage })")
    page.goto(second)
    page.evaluate("progress => { Object.assign(localStorage, progress); }", progress)
    page.on("request", lambda it: parts.extend(re.findall(r"part=(\d+)", it.url)))
    page.locator("input").set_input_files(file)
    expect(customer.main.locator("li small")).to_have_text(["Sent"])
    assert parts == ["2"]
    assert [it for it in team.names() if it in page.content()] == []

    [key], sent = team.keys(team.bucket, "inbox/"), file.read_bytes()
    assert team.get(team.bucket, key) == sent
    team.counted.update(stored_bytes=len(sent), received_bytes=len(sent))
    return url


def check_the_bill(store, teams, exact, span):
    """The requests are compared only for the team `exact`, because the test counts none of the console or of `holdfast`."""
    def columns(name):
        return BYTES + REQUESTS * (name == exact.name)

    def rows():
        store.admin("worker run usage-history")
        return {it["account"]: it for it in csv.DictReader(store.admin(f"usage --by account --csv {span}").splitlines())}

    def bill():
        return {name: figures(row, columns(name)) for name, row in rows().items()}

    expected = {it.name: it.expected(columns(it.name)) for it in teams}
    with contextlib.suppress(AssertionError):
        wait("the bill", lambda: bill() == expected, 60)
    assert bill() == expected
    assert {name: row["account_id"] for name, row in rows().items()} == {it.name: f"'{it.id}" for it in teams}


def look_around(team, buckets, stored, span):
    """Opens every page that the team has, and reads its usage. `stored` is its space, as the console formats it."""
    usage = f"admin usage --s3 {team.store.s3_url} {span}"
    [own] = csv.DictReader(team.run(f"{usage} --by account --csv").splitlines())
    assert (own["account"], figures(own, BYTES)) == (team.name, team.expected(BYTES))
    wait("the other teams' requests", lambda: "(other accounts)" in team.run(f"{usage} --by user"))
    for words in [usage, f"{usage} --by key --json", f"admin usage --s3 {team.store.s3_url} --minutes 60 --by key",
                  f"admin usage --s3 {team.store.s3_url} --folders {team.bucket} --sizes", "share list"]:
        team.run(words)
    assert team.buckets() == buckets

    tab = team.tab
    team.open("buckets")
    expect(tab.main.locator("a.entry")).to_have_text(buckets)
    team.open("usage")
    expect(tab.region("Stored").locator(".figure")).to_have_text(stored)
    for by in ["account", "bucket", "user", "key"]:
        tab.open("usage", by=by)
        expect(tab.region("Who uses it").locator("tbody tr").first).to_be_visible()
        team.seen.append(tab.page.content())
    for bucket in buckets:
        for page in ["history", "settings", "usage"]:
            team.open(page, bucket=bucket)
        team.open("browse", bucket=bucket, deleted=1)
    team.open("shares")
    team.seen += [tab.api("GET", it)[1] for it in ["session", "buckets", "shares"]]
    assert [tab.api("GET", f"admin/v1/{it}")[0] for it in ["status", "buckets", "usage", "webhooks"]] == [403] * 4


def test_three_teams_work_and_are_billed_and_see_nothing_of_each_other(store, new_tab, provider, receiver, tmp_path):
    (receiver_url, events), owners = receiver, {}
    cinema, robotics, treasury = teams = [
        Team(store, owners, "cinema", "200000000001", "veronika", "masters"),
        Team(store, owners, "robotics", "200000000002", "rasmus", "telemetry"),
        Team(store, owners, "treasury", "200000000003", "fatima", "ledgers")]
    owners["handover"] = robotics
    # The span begins yesterday, in case the test runs at midnight.
    span = time.strftime("--from %F", time.gmtime(time.time() - 86400))

    # The operator declares the teams.
    (store.folder / "team.secret").write_text(SECRET)
    (store.folder / "secrets/client").write_text("a-client-secret\n")
    file = "".join([*(ACCOUNT.format(policy=SELF_SERVICE, **vars(it)) for it in teams),
                    *(USER.format(**vars(it)) for it in [robotics, treasury]),
                    REST.format(issuer=provider.url, receiver=receiver_url)])
    assert {it["state"] for it in apply(store, file)["changes"]} == {"done"}
    provider_id = json.loads(store.admin(f"--json iam --account cinema oidc-provider show {provider.url}"))["id"]
    for team in [robotics, treasury]:
        team.use_key(f"{team.member}-key", SECRET)
    cinema.tab = new_tab()
    sign_in_with_a_personal_key(cinema, provider, provider_id)
    assert json.loads(cinema.tab.api("GET", "providers")[1]) == []

    # They work. Only one has the webhook.
    rule = {"QueueConfigurations": [{"QueueArn": "arn:holdfast:sqs::jobs:webhook", "Events": ["s3:ObjectCreated:Put"]}]}
    robotics.call("put_bucket_notification_configuration", Bucket="telemetry", NotificationConfiguration=rule)
    assert treasury.refused("put_bucket_notification_configuration", Bucket="ledgers", NotificationConfiguration=rule) == "AccessDenied"
    takes, runs = {"raw/one.mov": 300 * KIB, "raw/day-2/two.mov": 212 * KIB}, {"raw/lidar": 40 * KIB, "raw/sonar": 30 * KIB}
    for team, sizes in [(cinema, takes | {"final/cut.mov": MIB}), (robotics, runs), (treasury, {"2026": 95 * KIB})]:
        for key, size in sizes.items():
            team.put(team.bucket, key, size)
    robotics.put("handover", "receipts", 50 * KIB)
    wait("the events", lambda: {it["object"]["key"].replace("%2F", "/") for it in events} == set(runs))
    owner_id = robotics.call("list_buckets")["Owner"]["ID"]
    assert {(it["bucket"]["name"], it["bucket"]["ownerIdentity"]["principalId"]) for it in events} == {("telemetry", owner_id)}
    for team in teams:
        for other in teams:
            if other is not team:
                assert team.refused("list_objects_v2", Bucket=other.bucket) == "AccessDenied"

    # One overruns its quota. The operator is warned, and raises it.
    assert treasury.refused("put_object", Bucket="ledgers", Key="2027", Body=bytes(20 * KIB)) == "QuotaExceeded"
    Advice(store, "quota-low", "bucket ledgers uses 95 %")
    file = file.replace('"100KiB"', '"1MiB"')
    assert [it["what"] for it in apply(store, file)["changes"]] == ["set the quota of bucket ledgers"]
    treasury.put("ledgers", "2027", 20 * KIB)

    # Two delete a folder, and restore it without the operator.
    def restore_in_the_console():
        cinema.open("browse", bucket="masters", prefix="raw/", deleted=1)
        expect(cinema.tab.region("Deleted").locator("tbody tr")).to_contain_text(["veronika"] * 2)
        cinema.tab.click("Restore all")
        cinema.tab.confirm()

    delete_and_restore(cinema, takes, restore_in_the_console)
    delete_and_restore(robotics, runs, lambda: robotics.run("history restore s3://telemetry/raw/ --yes"))

    # A customer sends a file, and gets the result by a link that was made with the personal key.
    footage = tmp_path / "footage.mp4"
    footage.write_bytes(content("footage", 9 * MIB))
    upload_url = receive_an_upload(cinema, new_tab(), footage)
    link = json.loads(cinema.run("share --json create s3://masters/final/ --for 90d"))
    assert round((link["expires_ms"] - link["created_ms"]) / 86_400_000) == 30

    # The links outlast the sign-in. At the next one their maker finds both, and revokes them.
    cinema.tab.click("Sign out")
    expect(cinema.tab.main).to_contain_text("Sign in to Holdfast")
    assert fetch(upload_url)[0] == 200 and fetch(link["url"] + "cut.mov")[2] == content("final/cut.mov", MIB)
    cinema.counted.update(sent_bytes=MIB)
    assert len(json.loads(cinema.run("share --json list"))["shares"]) == 2
    robotics.run(f"share revoke {link['id']}", status=1)
    rows = cinema.tab.sign_in_through(provider, provider_id, cinema.member).main.locator("tbody tr")
    expect(rows).to_contain_text(["masters/final/", "9.0 MiB of 20.0 MiB used by 1 file"])
    for left in [1, 0]:
        cinema.tab.click("Revoke", rows.first)
        cinema.tab.confirm()
        expect(rows).to_have_count(left)
    assert [fetch(it)[0] for it in [upload_url, link["url"] + "cut.mov"]] == [403, 403]

    # A bucket changes hands. Its space moves with it, and its past traffic does not.
    store.admin("bucket move handover --to treasury --yes")
    owners["handover"] = treasury
    robotics.counted.subtract(stored_bytes=50 * KIB)
    treasury.counted.update(stored_bytes=50 * KIB)
    assert treasury.get("handover", "receipts") == content("receipts", 50 * KIB)
    assert robotics.refused("get_object", Bucket="handover", Key="receipts") == "AccessDenied"
    drift = apply(store, file.replace('"handover"\naccount = "robotics"', '"handover"\naccount = "treasury"'), "--check")
    assert drift["changes"] == drift["undeclared"] == []

    check_the_bill(store, teams, treasury, span)

    for team in [robotics, treasury]:
        team.tab = new_tab().sign_in(team.key)
    look_around(cinema, ["masters"], "11.0 MiB", span)
    look_around(robotics, ["telemetry"], "140 KiB", span)
    look_around(treasury, ["handover", "ledgers"], "165 KiB", span)
    for team in teams:
        seen = "\n".join(team.seen)
        assert all(it in seen for it in [team.name, team.id, team.member, team.bucket])
        foreign = [name for other in teams if other is not team for name in other.names()] + [receiver_url]
        leaks = {it: seen[max(seen.index(it) - 100, 0):][:200] for it in foreign if it in seen}
        assert leaks == {}, team.name
