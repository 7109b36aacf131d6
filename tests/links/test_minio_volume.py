"""`holdfast server` and `import start` on the folders of a stopped MinIO."""

import contextlib
import hashlib
import json
import os
import random
import shutil
import subprocess
import time
import types

import pytest
from botocore.exceptions import ClientError
from lab import ROOT, ROOT_KEY, Store, fetch, free_port, wait
from lab.advice import Advice, findings
from lab.proxies import get_from, start_proxy
from minio_lab import Probe, key_of_user
from stores import (
    code,
    contents,
    fill,
    listing,
    new_bucket,
    put_parts,
    refused,
    state,
    versions,
)

KMS = {"MINIO_KMS_SECRET_KEY": "main:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="}
COMPRESSION = {"MINIO_COMPRESSION_ENABLE": "on", "MINIO_COMPRESSION_ALLOW_ENCRYPTION": "on"}


class Volume(Store):
    """Folders on which MinIO and Holdfast run in turn, with the same arguments and variables."""

    def __init__(self, folders="data", release="minio", key=ROOT_KEY, **variables):
        super().__init__(key=key)
        self.folders, self.release = folders, release
        self.s3_url, self.admin_url = self.url(free_port()), self.url(free_port())
        self.environment = {name: it for name, it in self.environment.items() if not name.startswith("HOLDFAST_")}
        self.environment |= {"MINIO_ROOT_USER": key[0], "MINIO_ROOT_PASSWORD": key[1], "MINIO_CI_CD": "1", "MINIO_BROWSER": "off",
                             "MC_HOST_old": self.s3_url.replace("//", f"//{key[0]}:{key[1]}@"), **variables}
        (self.folder / "bin/mc").symlink_to(ROOT / "target/minio/bin/mc")

    def __enter__(self):
        return self

    def command(self, program, s3_url):
        return program, "server", self.folders, "--address", s3_url.removeprefix("http://")

    def start(self, *options):
        self.run("server", *self.command(self.binary, self.s3_url), "--console-address", self.admin_url.removeprefix("http://"), *options)
        self.await_port("server", self.s3_url.rpartition(":")[2], "/minio/health/live")

    def refusal(self):
        return self.shell(f"timeout 60 {' '.join(self.command(self.binary, self.s3_url))} 2>&1; test $? = 1")

    @contextlib.contextmanager
    def minio(self, url=None):
        process = self.run("minio", *self.command(ROOT / "target" / self.release / "bin/minio", url or self.s3_url))
        s3 = self.client("s3", url=url)
        wait("MinIO", lambda: fetch(f"{url or self.s3_url}/minio/health/cluster")[0] == 200 and not code(s3.list_buckets))
        yield s3
        process.terminate()
        self.processes.remove(process)
        process.wait()
        self.backdate()

    def backdate(self):
        """A release waits until MinIO has been quiet for 35 s."""
        for scratch in self.folder.glob("**/.minio.sys/tmp"):
            for path in [*scratch.iterdir(), scratch]:
                os.utime(path, (time.time() - 60,) * 2)

    def files_of_minio(self):
        found = (it for it in self.folder.glob("d*/**/*") if it.is_file() and "_holdfast" not in str(it))
        return {it: hashlib.md5(it.read_bytes()).digest() for it in found}

    def log(self):
        return (self.folder / "server.log").read_text()


def sample():
    """Four drives with objects, users and a CORS origin."""
    store = Volume("d{1...4}", key=("rootuser", "rootsecret"), **KMS)
    shutil.copytree(ROOT / "links/minio/samples/2025", store.folder, dirs_exist_ok=True)
    return store


def test_a_volume_is_served_at_once_and_released_by_one_command():
    def check():
        assert store.read("plain", "big.txt") == b"line of text 123\n" * 200_000 and store.read("plain", "small") == b"new"
        assert listing(store, "plain") == ["big.txt", "kms.txt", "s3.txt", "small"]
        assert store.s3.head_object(Bucket="plain", Key="kms.txt")["ServerSideEncryption"] == "AES256"
        narrow = store.client("s3", ("svc1", "svc1secret"))
        assert [code(narrow.get_object, Bucket="plain", Key="s3.txt"), code(narrow.put_object, Bucket="plain", Key="k")] == [None, "AccessDenied"]
        allowed = [fetch(f"{store.s3_url}/plain/small", headers={"Origin": f"https://{it}.example"})[1]["Access-Control-Allow-Origin"] for it in "ab"]
        assert allowed == ["https://a.example", None]

    with sample() as store:
        (store.folder / "d2/plain/note").write_text("loose")
        before = store.files_of_minio()
        store.start()
        store.s3.put_object(Bucket="plain", Key="small", Body=b"new")
        store.s3.delete_object(Bucket="plain", Key="empty")
        check()
        store.admin("import status --watch")
        assert "MinIO would not see new writes" in store.log()
        assert "d2/plain/note" in Advice(store, "minio-volume").run_advised("import release --all", exit_code=1)
        assert store.files_of_minio() == before
        assert "is released" in store.admin("import release --all --yes")
        assert [it.name for it in store.files_of_minio() if "_minio-released" not in str(it)] == ["note"]
        assert store.stop() == 0
        store.start()
        check()
        assert len(versions(store, "locked")["a"]) == 3 and not findings(store, "minio-volume")
        assert not list(store.folder.glob("d*/*/master-keys"))


def answers(store, seed):
    """The responses to seeded reads by root."""
    rng, found = random.Random(seed), []

    def answer(call, **arguments):
        try:
            response = getattr(store.s3, call)(**arguments)
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"]
        body = hashlib.md5(response["Body"].read()).hexdigest() if "Body" in response else None
        fields = ["ETag", "ContentLength", "ContentRange", "LastModified", "ContentType", "ObjectLockMode", "ObjectLockRetainUntilDate", "Status", "TagSet"]
        return body, [response.get(it) for it in fields]

    for bucket in ["plain", "versions", "locked"]:
        keys = sorted(listed := versions(store, bucket, page=3))
        found += [listed, contents(store, bucket), answer("get_bucket_versioning", Bucket=bucket), answer("get_bucket_tagging", Bucket=bucket)]
        for _ in range(25):
            key, start = rng.choice([*keys, "absent"]), rng.choice([0, 1, 65_535, 1 << 20, (5 << 20) + 3])
            found.append((bucket, key, start, answer("get_object", Bucket=bucket, Key=key, Range=f"bytes={start}-{start + rng.randrange(1 << 21)}")))
            found.append((key, answer("head_object", Bucket=bucket, Key=key)))
            names = listing(store, bucket, rng.choice([1, 4, 1000]), Prefix=key[:rng.randrange(4)], Delimiter=rng.choice(["", "/"]))
            # Unlike AWS, MinIO lists a folder that has only deleted objects.
            found.append([it for it in names if it != "gone/"])
    return found


POLICIES = {
    "reader": [("Allow", ["s3:GetObject", "s3:ListBucket"], "rights/*")],
    "homes": [("Allow", ["s3:*"], "rights/home/${aws:username}/*")],
    "careful": [("Allow", ["s3:*"], "*"), ("Deny", ["s3:DeleteObject", "s3:DeleteBucket", "s3:ForceDeleteBucket"], "*")],
}


def habits(store, user):
    s3, place = store.client("s3", key_of_user(user)), {"Bucket": "rights", "Key": f"home/{user}/k"}
    return [code(s3.list_buckets) or [it["Name"] for it in s3.list_buckets()["Buckets"]],
            code(s3.put_object, **place, ACL="public-read", Tagging="a=b"),
            code(s3.copy_object, Bucket="rights", Key=f"home/{user}/copy", CopySource=place),
            code(s3.get_object, Bucket="rights", Key=f"home/{user}/absent")]


@pytest.mark.parametrize(("release", "folders", "variables"), [
    ("minio", "data", {}), ("minio", "d{1...4}", KMS | COMPRESSION), ("minio-2023", "data", KMS | COMPRESSION), ("minio-2023", "d{1...6}", {}),
], ids=["2025 one", "2025 four encrypted", "2023 one encrypted", "2023 six"])
def test_the_answers_are_those_of_minio(release, folders, variables):
    def rights_of(user):
        allowed = probe.allowed(key_of_user(user))
        # The older release has no GetObjectAttributes, and takes it for a GET.
        return habits(store, user), {it for it in allowed if release == "minio" or "attributes" not in it}

    def answers_through_proxy():
        return answers(types.SimpleNamespace(s3=store.client("s3", url=proxy)), 7)

    def reads_through_proxy():
        return {it: get_from(it, f"{proxy}/office/a")[0] for it in ["127.0.0.7", "127.9.9.9"]}

    # Half of the cases trust the proxy.
    is_trusted = folders == "data"
    with Volume(folders, release, **variables) as store:
        proxy = start_proxy(store, "nginx" if release == "minio" else "haproxy", store.s3_url)
        with store.minio():
            new_bucket(store, "office", versioned=False)
            store.s3.put_object(Bucket="office", Key="a", Body=b"content")
            store.s3.put_bucket_policy(Bucket="office", Policy=json.dumps({"Version": "2012-10-17", "Statement": [{
                "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::office/*",
                "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/24"}}}]}))
            new_bucket(store, "plain", versioned=False)
            new_bucket(store, "versions")
            new_bucket(store, "locked", versioned=False, ObjectLockEnabledForBucket=True)
            for bucket in ["plain", "versions"]:
                fill(store, bucket)
            for algorithm in ["AES256", "aws:kms"] if variables else []:
                put_parts(store, "plain", f"{algorithm}.txt", [5 << 20, 70_000], ServerSideEncryption=algorithm)
                store.s3.put_object(Bucket="plain", Key=algorithm, Body=random.randbytes(200_000), ServerSideEncryption=algorithm)
            held = store.s3.put_object(Bucket="locked", Key="k", Body=b"x", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate="2090-01-01")
            store.shell("mc ilm rule add old/versions --noncurrent-expire-newer 30")
            for user, statements in POLICIES.items():
                document = [{"Effect": effect, "Action": actions, "Resource": [f"arn:aws:s3:::{on}"]} for effect, actions, on in statements]
                (store.folder / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": document}))
                store.shell(f"mc admin policy create old {user} policy.json && mc admin user add old {' '.join(key_of_user(user))} && "
                            f"mc admin policy attach old {user} --user {user}")
            probe = Probe(store, "rights")
            rights = list(map(rights_of, POLICIES))
            expected = answers_through_proxy()
            assert reads_through_proxy() == {"127.0.0.7": 200, "127.9.9.9": 403}
        if folders != "data":
            shutil.rmtree(store.folder / "d2")
            for shard in (store.folder / "d3").glob("plain/**/part.1"):
                shard.write_bytes(shard.read_bytes()[:-1] + b"?")
        store.start(*["--client-address", "x-forwarded-for", "--trusted-proxies", "127.0.0.1"] if is_trusted else [])
        assert answers_through_proxy() == expected
        assert reads_through_proxy() == {"127.0.0.7": 200 if is_trusted else 403, "127.9.9.9": 403}
        assert list(map(rights_of, POLICIES)) == rights
        store.admin("import status --watch")
        assert code(store.s3.delete_object, Bucket="locked", Key="k", VersionId=held["VersionId"], BypassGovernanceRetention=True) == "AccessDenied"
        assert json.loads(store.admin("status --json"))["verdict"] == "healthy"
        store.admin("import release --all --yes")
        assert answers(store, 7) == expected
        assert not [it for it in store.files_of_minio() if "_minio-released" not in str(it)]


def test_a_minio_that_runs_again_is_noticed_and_followed():
    with Volume() as store:
        store.start()
        new_bucket(store, "trial", versioned=False)
        assert store.stop() == 0
        with store.minio() as s3:
            s3.create_bucket(Bucket="films")
            for key in ["changed", "deleted", "kept"]:
                s3.put_object(Bucket="films", Key=key, Body=b"1")
        store.start()
        store.admin("import status --watch")
        store.s3.put_object(Bucket="films", Key="ours", Body=b"1")
        with store.minio(store.url(free_port())) as s3:
            s3.put_object(Bucket="films", Key="changed", Body=b"2")
            s3.delete_object(Bucket="films", Key="deleted")
            s3.create_bucket(Bucket="later")
            assert "stop it" in refused(store, "import release --all --yes")
        advice = Advice(store, "minio-volume", "has run there")
        assert (listing(store, "films"), store.read("films", "changed")) == (["changed", "kept", "ours"], b"2")
        assert "MinIO has run" in refused(store, "import release --all --yes")
        assert "before MinIO ran again" in advice.run_advised("import sync --all --delete", exit_code=1)
        store.admin("link resolve films --key ours --keep here")
        store.admin("import status --watch")
        assert "restart it" in refused(store, "import release --all --yes") and findings(store, "minio-volume", "has run there")
        assert store.stop() == 0
        store.start()
        advice.await_end()
        assert [it["Name"] for it in store.s3.list_buckets()["Buckets"]] == ["films", "films-deleted-at-source", "later", "trial"]
        store.admin("import status --watch")
        store.admin("import release --all --yes")
        assert (listing(store, "films"), store.read("films", "changed")) == (["changed", "kept", "ours"], b"2")


def test_what_minio_has_revoked_since_a_trial_is_revoked_at_the_next_start():
    users = ["kept", "deleted", "narrowed", "rotated"]
    with Volume() as store:
        with store.minio():
            store.shell("mc mb old/films && mc anonymous set download old/films")
            store.s3.put_object(Bucket="films", Key="public", Body=bytes(2000))
            store.shell("mc quota set old/films --size 1KiB")
            for user in users:
                store.shell(f"mc admin user add old {' '.join(key_of_user(user))} && mc admin policy attach old readwrite --user {user}")
            store.shell("mc admin user svcacct add old kept --access-key service --secret-key secret-of-service")
        store.start()
        store.admin("import status --watch")
        assert code(store.s3.put_object, Bucket="films", Key="more", Body=b"x") == "QuotaExceeded"
        assert store.stop() == 0
        with store.minio() as s3:
            store.shell("""set -e; mc anonymous set none old/films; mc quota clear old/films; mc admin user svcacct rm old service
                mc admin user rm old deleted; mc admin policy detach old readwrite --user narrowed; mc admin user add old rotated another-secret""")
            s3.put_object(Bucket="films", Key="private")
            s3.delete_object(Bucket="films", Key="public")
        store.start()
        assert fetch(f"{store.s3_url}/films/private")[0] == 403
        works = [it for it in [*users, "service"] if not code(store.client("s3", key_of_user(it)).get_object, Bucket="films", Key="private")]
        assert works == ["kept"] and findings(store, "minio-setting-ignored", "key service")


def test_policies_and_quotas_follow_minio_after_a_trial():
    def is_public(path):
        return fetch(f"{store.s3_url}/{path}")[0] == 200

    with Volume() as store:
        with store.minio() as s3:
            store.shell("""set -e; mc mb old/closed old/gone old/site; mc anonymous set download old/closed; mc quota set old/site --size 1KiB
                mc anonymous set download old/site/a/; mc anonymous set download old/site/b/""")
            for bucket, key in [("closed", "k"), ("gone", "k"), ("site", "a/k"), ("site", "b/k")]:
                s3.put_object(Bucket=bucket, Key=key)
        store.start()
        store.admin("import status --watch")
        store.shell("holdfast mc anonymous set none old/site/a/")
        assert [is_public(it) for it in ["closed/k", "site/a/k", "site/b/k"]] == [True, False, True]
        assert store.stop() == 0
        with store.minio() as s3:
            for_bob = {"Effect": "Allow", "Principal": {"AWS": ["bob"]}, "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::closed/*"]}
            s3.put_bucket_policy(Bucket="closed", Policy=json.dumps({"Version": "2012-10-17", "Statement": [for_bob]}))
            store.shell("mc quota set old/site --size 1MiB && mc rb --force old/gone")
            s3.put_object(Bucket="site", Key="large", Body=bytes(5000))
        store.start()
        assert not is_public("closed/k")
        assert "can't sync bucket gone" in refused(store, "import sync --all --delete")
        assert state(store, "site")["problems"] == 1 and "before MinIO ran again" in store.admin("link conflicts site")
        store.admin("link resolve site --all --keep here")
        store.admin("import sync site")
        assert state(store, "site")["problems"] == 0 and not is_public("site/a/k")
        assert [code(store.s3.put_object, Bucket="site", Key="more", Body=bytes(it)) for it in [2 << 20, 5000]] == ["QuotaExceeded", None]
        assert "Its listings fail" in str(findings(store, "minio-volume", "bucket gone"))


def test_a_moved_volume_is_found():
    with sample() as store:
        store.start()
        store.admin("import status --watch")
        assert store.stop() == 0
        store.shell("mkdir moved && mv d? moved")
        store.folders = "moved/d{1...4}"
        store.start()
        assert not findings(store, "minio-volume", "are missing")
        store.admin("import release plain --yes")


def test_files_of_minio_that_are_deleted_by_hand_cost_no_copy():
    with Volume() as store:
        with store.minio() as s3:
            for bucket, key in [("films", "old/a"), ("films", "new"), ("other", "k")]:
                code(s3.create_bucket, Bucket=bucket)
                s3.put_object(Bucket=bucket, Key=key, Body=b"x")
        store.start()
        store.admin("import status --watch")
        assert store.stop() == 0
        store.shell("rm -r data/films/old data/other && tar -cf all.tar data && rm -r data && tar -xf all.tar")
        store.start()
        assert [store.keys(it) for it in ["films", "other"]] == [["new", "old/a"], ["k"]]
        assert "import stop other --yes" in refused(store, "import release films --yes")
        Advice(store, "minio-volume", "bucket other").run_advised("import stop {} --yes")
        assert store.read("other", "k") == b"x" and store.stop() == 0
        store.shell("touch data/.minio.sys/tmp")
        store.start()
        store.admin("import status --watch")
        assert store.read("films-deleted-at-source", "old/a") == b"x"


def test_a_drive_that_missed_the_release_does_not_stop_a_later_start():
    with sample() as store:
        store.shell("mv d2 unmounted")
        store.start()
        store.admin("import release --all --yes")
        assert store.stop() == 0
        store.shell("cp -a unmounted/. d2 && rm -r d?/_minio-released")
        store.start()
        assert store.read("plain", "small") == b"hello" and "ignoring MinIO's files in d2" in store.log()


def test_a_trial_store_with_a_bucket_of_the_same_name_stops_the_start():
    with Volume(MINIO_DEFAULT_BUCKETS="films") as store:
        store.start()
        store.s3.put_object(Bucket="films", Key="trial")
        assert store.stop() == 0
        with store.minio() as s3:
            s3.create_bucket(Bucket="films")
            s3.put_object(Bucket="films", Key="real")
        assert "move data/_holdfast and each folder _holdfast-drive elsewhere" in store.refusal()
        store.shell("mv data/_holdfast trial")
        store.start()
        assert store.keys("films") == ["real"]


def test_an_unsupported_object_is_named_and_blocks_the_release():
    with Volume(**KMS) as store:
        with store.minio() as s3:
            for bucket in ["films", "other"]:
                s3.create_bucket(Bucket=bucket)
                s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
            s3.put_object(Bucket="films", Key="damaged", Body=bytes(1 << 20))
            s3.put_object(Bucket="films", Key="sealed", Body=b"x", ServerSideEncryption="AES256")
        # Its seal names the key, so it no longer opens, as with another KMS.
        store.shell("mv data/films/sealed data/films/foreign && truncate -s 100 data/films/damaged/*/part.1")
        before = store.files_of_minio()
        store.start()
        assert "running MinIO" in refused(store, "import status --watch")
        once = store.client("s3", retries={"total_max_attempts": 1})
        assert [code(once.get_object, Bucket="films", Key=it) for it in listing(store, "films")] == ["ServiceUnavailable", "InvalidObjectState", None]
        assert "keys of bucket films" in refused(store, "import release other --yes")
        assert store.files_of_minio() == before
        store.admin("link resolve films --all --keep both")
        assert "came first: films" in store.admin("import release --all --yes")
        assert sorted(os.listdir(store.folder / "data/films")) == ["damaged", "foreign"]


@pytest.mark.parametrize(("variables", "file", "message"), [
    ({"MINIO_KMS_SECRET_KEY": ""}, None, "set the value that MinIO had"),
    ({}, '{"version":"1","format":"fs","id":"1","fs":{"version":"2"}}', "running MinIO"),
])
def test_a_volume_that_cannot_be_read_is_refused_unchanged(variables, file, message):
    with sample() as store:
        store.environment |= variables
        if file:
            (store.folder / "d1/.minio.sys/format.json").write_text(file)
        assert message in store.refusal() and not list(store.folder.glob("d*/_holdfast*"))


def test_a_bucket_that_does_not_fit_is_served_and_moves_with_the_release():
    bodies = {f"film-{it}": random.randbytes(12 << 20) for it in range(16)}
    with Volume() as store, contextlib.ExitStack() as mounts:
        with store.minio() as s3:
            s3.create_bucket(Bucket="films")
            for key, body in bodies.items():
                s3.put_object(Bucket="films", Key=key, Body=body)
        store.shell("mv data old && mkdir data && mount -t tmpfs -o size=400m small data")
        mounts.callback(subprocess.run, ["umount", "-l", store.folder / "data"], check=True)
        store.shell("cp -a old/. data && rm -r old")
        store.start()
        assert "more free space" in store.admin("import status --watch")
        assert shutil.disk_usage(store.folder / "data").free > 150 << 20 and store.read("films", "film-3") == bodies["film-3"]
        assert "does not fit" in refused(store, "import verify films")
        Advice(store, "minio-volume", "does not fit").run_advised("import sync --all --delete")
        store.admin("import release --all --yes")
        assert {key: store.read("films", key) for key in store.keys("films")} == bodies


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_import_start_takes_folders(store, name):
    with sample() as old:
        folders = f"'{old.folder}/d{{1...4}}'"
        key = f"MINIO_KMS_SECRET_KEY={KMS['MINIO_KMS_SECRET_KEY']} holdfast admin --endpoint {store.admin_url}"
        assert "read-only" in store.shell(f"{key} import start plain --as {name} --from {folders} --mirror-back 2>&1; test $? = 1")
        store.shell(f"{key} import start plain --as {name} --from {folders} --link {name}")
        assert "users: 2" in store.shell(f"{key} import iam {folders} --root-user rootuser --dry-run")
        store.admin(f"import status --watch {name}")
        assert "stays in use for these buckets: locked" in store.admin(f"import release {name} --yes")
        assert state(store, name)["phase"] == "finished" and store.read(name, "kms.txt") == b"secret" * 20_000
        store.admin(f"link remove {name}")
