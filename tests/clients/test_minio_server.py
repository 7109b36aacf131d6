"""`holdfast server` and `--minio-compat`, with mc, MinIO's SDK, django-storages and curl."""

import contextlib
import io
import json
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess
import threading

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from conftest import error_of, needs_own_server
from django.conf import settings
from django.core.files.base import ContentFile
from lab import BINARY, ROOT, BareCluster, Store, fetch, free_port, wait
from lab.advice import findings
from minio import Minio
from minio.commonconfig import SnowballObject
from minio.credentials import AssumeRoleProvider
from minio.error import S3Error
from storages.backends.s3 import S3Storage

pytestmark = needs_own_server
KEY = ("admin@example.com", "minio-password")
ORIGIN = {"Origin": "https://app.example"}


class Server(Store):
    def __init__(self, *folders, **variables):
        super().__init__(key=KEY)
        self.folders = folders
        self.environment = {name: it for name, it in self.environment.items() if not name.startswith(("HOLDFAST_", "AWS_"))}
        self.environment |= {"MINIO_ROOT_USER": KEY[0], "MINIO_ROOT_PASSWORD": KEY[1], "MINIO_CI_CD": "1", **variables}
        (self.folder / "bin/mc").symlink_to(ROOT / "target/minio/bin/mc")

    def start(self, *options):
        s3, admin = free_port(), free_port()
        self.s3_url, self.admin_url = self.url(s3), self.url(admin)
        self.run("server", self.binary, "server", *self.folders, "--address", f"127.0.0.1:{s3}", "--console-address", f"127.0.0.1:{admin}", *options)
        self.await_port("server", s3, "/minio/health/cluster")

    def sdk(self, **options):
        return Minio(self.s3_url.removeprefix("http://"), **{"access_key": KEY[0], "secret_key": KEY[1], "secure": False, **options})


@pytest.fixture(scope="module")
def server():
    store = Server("data", MINIO_DEFAULT_BUCKETS="media, site:download,drop:public", MINIO_DOMAIN="s3.example", MINIO_UPDATE="off")
    store.shell("mkdir -p data/store data/metadata data/Invalid data/files && touch data/files/one")
    with store:
        yield store
        assert store.stop() == 0


def test_folders_and_variables_become_buckets(server):
    names = {it.name for it in server.sdk().list_buckets()}
    assert names >= {"store", "metadata", "media", "site"} and "files" not in names
    server.s3.put_object(Bucket="site", Key="k", Body=b"x")
    assert fetch(f"{server.s3_url}/k", headers={"Host": "site.s3.example"})[2] == b"x"
    assert [fetch(f"{server.s3_url}/{it}/k", "PUT", b"y")[0] for it in ["media", "site", "drop"]] == [403, 403, 200]
    assert "metadata" in server.admin("bucket list")
    log = (server.folder / "server.log").read_text()
    for text in ["ignoring MINIO_UPDATE:", "files does not become a bucket", "Invalid does not", "allow every origin"]:
        assert text in log


def test_a_plus_in_a_copy_source_is_a_plus_also_for_policies(server):
    def copy(key):
        request = AWSRequest("PUT", f"{server.s3_url}/media/copy", {"x-amz-copy-source": "/media/a+b"})
        S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
        return fetch(request.url, "PUT", None, dict(request.headers))[0]

    for key in ["a+b", "a b"]:
        server.s3.put_object(Bucket="media", Key=key, Body=key.encode())
    for name, source, status in [("space", "media/a b", 403), ("plus", "media/a+b", 200)]:
        condition = {"StringEquals": {"s3:x-amz-copy-source": source}}
        assert copy(server.new_user(name, ("s3:GetObject", "*"), ("s3:PutObject", "*", condition))) == status
    assert server.read("media", "copy") == b"a+b"


def test_the_private_acl_may_be_put(server):
    server.s3.put_object(Bucket="media", Key="private")
    server.s3.put_object_acl(Bucket="media", Key="private", ACL="private")
    server.s3.put_bucket_acl(Bucket="media", ACL="private")
    assert error_of(server.s3.put_object_acl, Bucket="media", Key="private", ACL="public-read") == "AccessControlListNotSupported"


def test_a_store_on_four_folders_survives_the_first_and_reports_its_health(tmp_path):
    (tmp_path / "secret").write_text(f"{KEY[1]}\r\n")
    older = {"MINIO_ROOT_USER": "", "MINIO_ROOT_PASSWORD": "", "MINIO_ACCESS_KEY": KEY[0], "MINIO_SECRET_KEY_FILE": str(tmp_path / "secret")}
    with Server("disk{01...04}", **older, MINIO_REGION_NAME="eu-west-1", MINIO_DEFAULT_BUCKETS="films") as store:
        store.admin("master-key rotate")
        user = store.new_user("app", ("s3:GetObject", "*"))
        store.s3.put_object(Bucket="films", Key="k", Body=bytes(1 << 20), ServerSideEncryption="AES256")
        assert store.s3.get_bucket_location(Bucket="films")["LocationConstraint"] == "eu-west-1"
        assert store.stop() == 0
        shutil.rmtree(store.folder / "disk01")
        store.start()
        assert store.client("s3", user).get_object(Bucket="films", Key="k")["Body"].read() == bytes(1 << 20)
        store.shell("mv disk02 lost")
        wait("the failed check", lambda: fetch(f"{store.s3_url}/minio/health/cluster")[0] == 503)
        assert fetch(f"{store.s3_url}/minio/health/live", "HEAD")[0] == 200


def test_a_store_on_four_folders_takes_a_new_disk_by_its_mount_point():
    with Server("disk{1...4}") as store:
        lost = next(it["id"] for it in json.loads(store.admin("status --json"))["drives"] if "/disk3/" in it["path"])
        assert store.stop() == 0
        store.shell("rm -r disk3; mkdir disk3")
        store.start()
        store.admin(f"drive replace {lost} {store.folder}/disk3 --shared-disk")
        assert store.stop() == 0
        store.start()
        assert store.sdk().list_buckets() == []
        assert len(list(store.folder.glob("disk3/keys/share-*"))) == 1


def test_a_store_on_four_folders_keeps_the_newest_master_keys_until_they_move_to_the_environment():
    with Server("disk{1...4}") as store:
        def export(name):
            store.admin(f"--data disk1/_holdfast master-key export --to {name}")
            return (store.folder / name).read_text()

        file, older = store.folder / "disk1/_holdfast/master-keys", export("older")
        store.admin("master-key rotate")
        newer = export("newer")
        assert store.stop() == 0
        file.write_text(older)
        store.start()
        assert export("merged") == newer and not file.exists()
        assert store.stop() == 0
        store.environment["HOLDFAST_MASTER_KEYS"] = ",".join(it.split()[1] for it in newer.splitlines() if it[0] != "#")
        store.start()
        assert {it.name for it in store.folder.glob("disk*/_*/keys/*")} == {".gitignore"}


@pytest.mark.parametrize(("command", "variables", "message"), [
    ("server old", {}, "no readable .minio.sys/format.json"),
    ("server new old", {}, "no readable .minio.sys/format.json"),
    ("server new", {"MINIO_AUDIT_WEBHOOK_ENABLE_1": "on"}, "set the variable MINIO_AUDIT_WEBHOOK_ENABLE_1=off"),
    ("server new", {"MINIO_KMS_KES_ENDPOINT": "https://kes.example"}, "no equivalent"),
    ("server new", {"MINIO_BROWSER": "never"}, "write on or off"),
    ("server new", {"MINIO_SCHEME": "https", "MINIO_CERTS_DIR": "none"}, "public.crt"),
    ("serve --data old", {}, "holdfast admin import start"),
    ("serve --data old", {"MINIO_ROOT_USER": "admin"}, "ignoring MINIO_ROOT_USER"),
    ("server new", {"MINIO_ROOT_USER": "admin"}, "no default credentials"),
    ("server new", {"MINIO_DEFAULT_BUCKETS": "site:open"}, "after the colon"),
    ("server new{1..4}", {}, "three dots"),
    ("server new{1...999999}", {}, "fewer folders"),
    ("server http://minio{1...4}/data", {}, "cluster init"),
])
def test_a_refused_start_changes_nothing(tmp_path, command, variables, message):
    (tmp_path / "old/.minio.sys").mkdir(parents=True)
    done = subprocess.run([BINARY, *command.split()], env=variables, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1 and message in done.stderr
    assert sorted(it.name for it in tmp_path.rglob("*")) == [".minio.sys", "old"]


def test_serve_does_not_start_empty_on_the_folder_of_server(server):
    with pytest.raises(AssertionError, match="--data data/_holdfast"):
        server.shell("timeout 60 holdfast serve --data data")


def test_mc(server):
    server.shell(f"""set -e; mc alias set local {server.s3_url} {KEY[0]} {KEY[1]}; mc ready local; mkdir pages; echo hello >pages/a
        mc mb --region eu-north-1 local/pages; mc anonymous set download local/pages; mc mirror -a pages local/pages
        mc cp --tags 'kind=red apple' --attr Colour=red pages/a local/pages/b""")
    assert fetch(f"{server.s3_url}/pages/a")[2] == b"hello\n"
    assert "`download`" in server.shell("mc anonymous get local/site")
    for condition in ["--tags 'kind=red apple'", "--metadata X-Amz-Meta-Colour=red"]:
        assert server.shell(f"mc find local/pages {condition}").split() == ["local/pages/b"]
    for command, message in [("watch local/pages", "`Watch` is not supported"), ("ls --zip local/pages/a.zip/", "ZIP extraction"),
                             ("event add local/pages arn:minio:sqs::hook:webhook", "Unable to validate"),
                             ("admin user add local app app-password", "--access-key USER")]:
        assert message in server.shell(f"timeout 60 mc {command} 2>&1 || true")


def test_the_own_mc_runs_a_set_up_script(server):
    def mc(words):
        return server.shell(f"MC_CONFIG_DIR=own holdfast mc {words}")

    server.shell("mkdir -p seed/css && echo hello >seed/index.html && echo a >seed/css/a.css")
    for words in [f"config host add my {server.s3_url} {' '.join(KEY)} --api S3v4", "ready my", "mb my/seeded", "mb -p my/seeded", "version enable my/seeded",
                  "cp --recursive seed/ my/seeded/www", "--quiet cp seed/index.html my/seeded", "cp -r my/seeded/www back/", "policy set download my/seeded/www"]:
        mc(words)
    assert server.shell("diff -r seed back/www") == "" and "is enabled" in mc("version info my/seeded")
    status, headers, _ = fetch(f"{server.s3_url}/seeded/www/index.html")
    assert (status, headers["Content-Type"], fetch(f"{server.s3_url}/seeded/index.html")[0]) == (200, "text/html", 403)
    assert [it.split()[-1] for it in mc("ls my/seeded").splitlines()] == ["index.html", "www/"]
    for words, message in [("mb my/seeded", "exists already"), (f"alias set bad {server.s3_url} a wrong", "InvalidAccessKeyId"),
                           ("cp seed/index.html typo/seeded/", "begins with an alias"), ("admin user add my a b", "holdfast admin")]:
        assert message in mc(f"{words} 2>&1; test $? = 1")
    mc("anonymous set none my/seeded")
    assert fetch(f"{server.s3_url}/seeded/www/index.html")[0] == 403
    mc("rm -r --force my/seeded/www")
    assert server.keys("seeded") == ["index.html"]


def test_a_folder_that_appears_after_the_start_becomes_a_bucket(server):
    server.shell("mkdir data/later")
    wait("the bucket", lambda: server.sdk().bucket_exists("later"))


def test_the_rights_that_minio_implies_need_no_allow_but_obey_a_deny(server):
    key = server.new_user("narrow", (["s3:GetObject", "s3:PutObject"], "arn:aws:s3:::media/*"), ("s3:GetBucketLocation", "arn:aws:s3:::media"))
    s3, sts, place = server.client("s3", key), server.client("sts", key), {"Bucket": "media", "Key": "tagged"}
    assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == ["media"]
    s3.put_object(**place, ACL="public-read", Tagging="a=b")
    s3.copy_object(Bucket="media", Key="copy", CopySource=place)
    assert server.s3.get_object_tagging(Bucket="media", Key="copy")["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert [error_of(s3.get_object, Bucket=it, Key="absent") for it in ["media", "store"]] == ["NoSuchKey", "AccessDenied"]
    assert error_of(s3.put_object_tagging, **place, Tagging={"TagSet": []}) == error_of(s3.get_object_tagging, **place) == "AccessDenied"
    assert error_of(server.client("s3", server.new_user("stranger", ("s3:GetObject", "*"))).list_buckets) == "AccessDenied"

    actions = ["s3:PutObjectTagging", "s3:ListAllMyBuckets", "s3:ForceDeleteBucket", "sts:AssumeRole", "sts:GetSessionToken"]
    deny = {"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Action": actions, "Resource": "*"}}
    server.client("iam").put_user_policy(UserName="narrow", PolicyName="deny", PolicyDocument=json.dumps(deny))
    refused = [error_of(s3.put_object, **place, Tagging="a=b"), error_of(s3.list_buckets), error_of(assume, sts=sts), error_of(sts.get_session_token)]
    assert refused == ["AccessDenied"] * 4 and not findings(server, "access-policy-ineffective")


def test_a_rule_that_keeps_three_versions_needs_no_days(server):
    rule = {"ID": "three", "Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 3}}
    server.s3.put_bucket_lifecycle_configuration(Bucket="media", LifecycleConfiguration={"Rules": [rule]})
    [stored] = server.s3.get_bucket_lifecycle_configuration(Bucket="media")["Rules"]
    assert stored["NoncurrentVersionExpiration"] == {"NewerNoncurrentVersions": 3, "NoncurrentDays": 1}


def test_protections_are_translated_and_an_older_store_is_told_which_it_lacks():
    class Protected(Server):
        scheme = "https"

        def url(self, port):
            return f"{self.scheme}://127.0.0.1:{port}"

        def await_port(self, name, port, path):
            wait(name, lambda: fetch(self.url(port) + path, tls=self.tls)[0] == 200)

    store = Protected("data", MINIO_CONFIG_ENV_FILE="config.env-file", MINIO_BROWSER="off", MINIO_DEFAULT_BUCKETS="films")
    store.shell("mkdir -p .minio/certs && cd .minio/certs && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout private.key "
                "-out public.crt -subj /CN=s3 -addext subjectAltName=IP:127.0.0.1 2>&1")
    (store.folder / "config.env-file").write_text("# MinIO\rexport MINIO_KMS_AUTO_ENCRYPTION=on\rMINIO_API_CORS_ALLOW_ORIGIN='https://*.own.example' # was *\r\n")
    store.tls = ssl.create_default_context(cafile=store.folder / ".minio/certs/public.crt")
    with pytest.raises(AssertionError, match="set MINIO_KMS_SECRET_KEY"):
        store.shell(f"timeout 60 holdfast server data --address 127.0.0.1:{free_port()} --console-address 127.0.0.1:{free_port()}")
    store.environment["HOLDFAST_MASTER_KEYS"] = "A" * 43 + "="
    with store:
        curl = f"curl -sSi --cacert .minio/certs/public.crt --aws-sigv4 aws:amz:us-east-1:s3 -u {':'.join(KEY)} {store.s3_url}/films/k"
        assert "x-amz-server-side-encryption: AES256" in store.shell(f"{curl} -T config.env-file")
        for origin, is_allowed in [("https://app.own.example", True), (ORIGIN["Origin"], False)]:
            assert ("access-control-allow-origin" in store.shell(f"{curl} -H 'Origin: {origin}'").lower()) == is_allowed
        assert fetch(f"{store.admin_url}/console/", tls=store.tls)[0] != 200
        assert store.stop() == 0
        store.shell("mv data/_holdfast data/.holdfast")
        store.scheme = "http"
        store.start()
        assert [it["cause"].split()[-1] for it in findings(store, "minio-setting-ignored")] == ["MINIO_BROWSER", "MINIO_CERTS_DIR", "MINIO_CONFIG_ENV_FILE"]
        assert findings(store, "hidden-folder") and store.keys("films") == ["k"]


def test_one_small_volume_is_usable_and_stores_little_more_than_its_objects():
    with contextlib.ExitStack() as stack:
        store = Server("data", MINIO_DEFAULT_BUCKETS="films")
        store.shell("mkdir data && mount -t tmpfs -o size=512m small data")
        stack.callback(store.close)
        stack.callback(subprocess.run, ["umount", "-l", store.folder / "data"], check=True)
        store.start()
        before = shutil.disk_usage(store.folder / "data").used
        for number in range(4):
            store.s3.put_object(Bucket="films", Key=str(number), Body=os.urandom(64 << 20))
        assert shutil.disk_usage(store.folder / "data").used - before < 1.15 * (256 << 20)
        assert "survive a damaged block" in (store.folder / "server.log").read_text()


def test_the_backup_of_the_manual_restores_a_volume_that_was_being_written():
    def write():
        while not stop.is_set():
            store.s3.put_object(Bucket="films", Key=str(len(written)), Body=(body := os.urandom([100, 300_000, 3 << 20][len(written) % 3])))
            written.append(body)

    [script] = re.findall(r"```sh\n(rsync .*?)```", (ROOT / "docs/backup-and-restore.md").read_text(), re.DOTALL)
    stop, written = threading.Event(), []
    with Server("data", MINIO_DEFAULT_BUCKETS="films") as store:
        (writer := threading.Thread(target=write)).start()
        wait("some writes", lambda: len(written) > 10)
        acknowledged, pid = list(written), store.processes[-1].pid
        store.shell(script.replace("docker pause minio", f"kill -STOP {pid}").replace("docker unpause minio", f"kill -CONT {pid}").replace("/backup/", "backup-"))
        stop.set()
        writer.join()
        assert store.stop() == 0
        store.shell("tar -C backup-data -cf archive.tar $(ls backup-data) && rm -rf data/* && tar -C data -xf archive.tar")
        store.start("--layout", "8+1")
        store.s3 = store.client("s3")
        assert [store.read("films", str(it)) for it in range(len(acknowledged))] == acknowledged
        store.admin("verify --deep")


def test_django_storages(server):
    if not settings.configured:
        settings.configure()
    storage = S3Storage(endpoint_url=server.s3_url, access_key=KEY[0], secret_key=KEY[1], bucket_name="media", default_acl="public-read")
    name = storage.save("photos/é 1.txt", ContentFile(b"picture"))
    url = storage.url(name)
    assert "AWSAccessKeyId=" in url and fetch(url)[2] == b"picture"
    assert fetch(url.partition("?")[0])[0] == 403
    assert b"<StringToSign>GET\n" in fetch(url.replace("photos", "others"))[2]
    assert storage.listdir("photos") == ([], ["é 1.txt"])
    storage.delete(name)
    assert not storage.exists(name)


def test_curl_uploads_into_a_bucket_with_default_retention(server):
    server.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    server.s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    curl = f"curl -sS --aws-sigv4 aws:amz:anywhere:s3 {server.s3_url}/locked/k -u {':'.join(KEY)}"
    assert server.shell(f"echo kept >file; {curl} -T file; {curl}") == "kept\n"
    assert "SignatureDoesNotMatch" in server.shell(f"{curl}-wrong")
    assert server.s3.head_object(Bucket="locked", Key="k")["ObjectLockMode"] == "GOVERNANCE"


def test_curl_signs_a_body_without_declaring_its_hash(server):
    curl = f"curl -sS --aws-sigv4 aws:amz:us-east-1:s3 {server.s3_url}/media/curl -X PUT --data-binary @body -u {':'.join(KEY)}"
    for size in [5, 1 << 20]:
        assert server.shell(f"truncate -s {size} body; {curl}") == ""
        assert "SignatureDoesNotMatch" in server.shell(f"truncate -s 3 body; {curl}-wrong")
        assert server.read("media", "curl") == bytes(size)
    assert "SignatureDoesNotMatch" in server.shell(f"truncate -s 2M body; {curl}-wrong")


def test_every_origin_is_allowed_until_a_bucket_has_rules(server):
    url = server.sdk().presigned_put_object("store", "k")
    preflight = ORIGIN | {"Access-Control-Request-Method": "PUT"}
    assert fetch(url, "OPTIONS", headers=preflight)[1]["Access-Control-Allow-Origin"] == ORIGIN["Origin"]
    assert "etag" in fetch(url, "PUT", b"x", ORIGIN)[1]["Access-Control-Expose-Headers"]
    server.s3.put_bucket_cors(Bucket="store", CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["https://own.example"], "AllowedMethods": ["PUT"]}]})
    assert fetch(url, "OPTIONS", headers=preflight)[0] == 403
    assert "Access-Control-Allow-Origin" not in fetch(url, "PUT", b"x", ORIGIN)[1]


def assume(sts, *statements):
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": action, "Resource": on} for action, on in statements]}
    issued = sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="any", Policy=json.dumps(policy))["Credentials"]
    return issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"]


def test_assume_role_without_a_role_never_adds_rights(server):
    user = server.new_user("app", ("s3:*", "arn:aws:s3:::media/*"), ("iam:CreateAccessKey", "*"))
    provider = AssumeRoleProvider(sts_endpoint=server.s3_url, access_key=user[0], secret_key=user[1])
    sdk = server.sdk(access_key=None, secret_key=None, region="us-east-1", credentials=provider)
    sdk.put_object("media", "own", io.BytesIO(b"x"), 1)
    for key, on_other_bucket in [(user, "AccessDenied"), (KEY, "NoSuchKey")]:
        session = assume(server.client("sts", key), (["s3:GetObject", "s3:ListBucket", "iam:*"], "*"))
        s3 = server.client("s3", session)
        assert s3.get_object(Bucket="media", Key="own")["Body"].read() == b"x"
        assert error_of(s3.put_object, Bucket="media", Key="own") == "AccessDenied"
        assert error_of(s3.get_object, Bucket="store", Key="none") == on_other_bucket
        assert error_of(server.client("iam", session).create_access_key) == "AccessDenied"
        assert error_of(assume, sts=server.client("sts", session)) == "AccessDenied"
    missing = {"RoleArn": "arn:aws:iam::100000000001:role/missing", "RoleSessionName": "any"}
    assert error_of(server.client("sts").assume_role, **missing) == "AccessDenied"


@pytest.mark.parametrize("versions", [False, True])
def test_a_listing_has_only_the_metadata_that_its_caller_may_read(server, versions):
    for key in ["folder/k", "open", "secret"]:
        server.s3.put_object(Bucket="metadata", Key=key, Metadata={"of": key, "a*b": "c"}, Tagging=f"of={key}")
    user = server.new_user(f"lister-{versions}", ("s3:List*", "*"), ("s3:Get*", "arn:aws:s3:::metadata/open"))
    sdk = server.sdk(access_key=user[0], secret_key=user[1], region="us-east-1")
    listed = sdk.list_objects("metadata", include_version=versions, extra_query_params={"metadata": "true"})
    assert [(it.metadata.get("X-Amz-Meta-Of"), it.tags) for it in listed if not it.is_dir] == [("open", {"of": "open"}), (None, None)]


def test_a_snowball_is_refused_by_name(server):
    with pytest.raises(S3Error, match="Snowball"):
        server.sdk().upload_snowball_objects("media", [SnowballObject("one", data=io.BytesIO(b"x"), length=1)])
    assert not any(it.endswith(".tar") for it in server.keys("media"))


@pytest.mark.parametrize(("arguments", "name"), [
    ("drop/kept -X DELETE -H x-minio-force-delete:true", "forced delete"),
    ("drop/kept?lambdaArn=upper", "Object Lambda"),
    ("drop -F key=kept -F x-minio-fanout-list={} -F file=new", "fan-out"),
])
def test_other_extensions_are_refused_by_name(server, arguments, name):
    server.s3.put_object(Bucket="drop", Key="kept", Body=b"old")
    assert name in server.shell(f"curl -sS {server.s3_url}/{arguments}")
    assert server.read("drop", "kept") == b"old"


def test_serve_keeps_its_defaults(holdfast, s3, bucket):
    status, _, body = fetch(f"{holdfast.endpoint}/minio/health/live")
    assert status == 404 and b"--minio-compat" in body
    assert fetch(f"{holdfast.endpoint}/{bucket}", "OPTIONS", headers=ORIGIN | {"Access-Control-Request-Method": "POST"})[0] == 403
    assert error_of(assume, sts=holdfast.client("sts")) == "ValidationError"
    assert error_of(s3.put_object, Bucket=bucket, Key="k", ACL="public-read") == "AccessControlListNotSupported"


def test_a_cluster_has_the_same_setting():
    with BareCluster('[cluster]\nlayout = "copies:1"', environment={"HOLDFAST_MINIO_COMPAT": "true"}) as cluster:
        cluster.start_role("worker", "w1", port := free_port())
        cluster.admin_url = cluster.url(port)
        cluster.add_node("n1", "a")
        cluster.s3_url = cluster.start_gateway("g1")
        assert [fetch(f"{cluster.s3_url}/minio/health/{it}")[0] for it in ["live", "ready", "cluster", "cluster/read"]] == [200] * 4
        cluster.s3.create_bucket(Bucket="films", CreateBucketConfiguration={"LocationConstraint": "eu-north-1"})
        s3 = cluster.client("s3", assume(cluster.client("sts"), ("s3:PutObject", "*")))
        assert fetch(s3.generate_presigned_url("put_object", {"Bucket": "films", "Key": "k"}), "PUT")[0] == 200
        assert error_of(s3.get_object, Bucket="films", Key="k") == "AccessDenied"
        cluster.shell("holdfast cluster init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --drive /srv/disk1 --minio-compat")
        assert "\nminio_compat = true\n" in next(cluster.folder.glob("holdfast-cluster/machines/m3/**/holdfast.toml")).read_text()


def test_a_cluster_file_switches_running_and_new_gateways():
    def apply(text):
        (cluster.folder / "cluster.toml").write_text(text)
        return cluster.admin("apply cluster.toml")

    def is_on(url):
        return fetch(f"{url}/minio/health/live")[0] == 200

    abroad = {"CreateBucketConfiguration": {"LocationConstraint": "eu-north-1"}}
    with BareCluster('[cluster]\nlayout = "copies:1"') as cluster:
        cluster.start_role("worker", "w1", port := free_port())
        cluster.admin_url = cluster.url(port)
        cluster.add_node("n1", "a")
        cluster.s3_url = cluster.start_gateway("g1")
        for text, advice in [("minio_compat = true", "in the section"), ("gateway.any_region = true", "configuration file")]:
            with pytest.raises(AssertionError, match=advice):
                apply(text)
        assert not is_on(cluster.s3_url)
        assert "set minio_compat" in apply("[gateway]\nminio_compat = true\n[[bucket]]\nname = 'site'")
        assert error_of(cluster.s3.get_public_access_block, Bucket="site") == "NoSuchPublicAccessBlockConfiguration"
        assert is_on(cluster.start_gateway("g2"))
        cluster.environment["HOLDFAST_MINIO_COMPAT"] = "false"
        assert not is_on(cluster.start_gateway("g3"))
        wait("g1 to switch on", lambda: is_on(cluster.s3_url))
        cluster.s3.create_bucket(Bucket="films", **abroad)
        cluster.s3.put_object(Bucket="films", Key="k", ACL="public-read")
        assume(cluster.client("sts"), ("s3:*", "*"))
        exported = cluster.admin("export")
        assert "\n[gateway]\nminio_compat = true\n" in exported and "minio_compat" not in apply(exported)

        apply("gateway.minio_compat = false")
        wait("g1 to switch off", lambda: not is_on(cluster.s3_url))
        assert "LocationConstraint" in error_of(cluster.s3.create_bucket, Bucket="other", **abroad)


def test_the_host_minio_names_no_bucket_and_a_rule_needs_no_filter(server):
    server.s3.put_object(Bucket="site", Key="page", Body=b"x")
    assert fetch(f"{server.s3_url}/site/page", headers={"Host": "minio.s3.example"})[2] == b"x"
    rule = {"ID": "all", "Status": "Enabled", "Expiration": {"Days": 900}}
    server.s3.put_bucket_lifecycle_configuration(Bucket="drop", LifecycleConfiguration={"Rules": [rule]})
    assert server.s3.get_bucket_lifecycle_configuration(Bucket="drop")["Rules"] == [rule | {"Filter": {}}]


def new_certificate(store, folder, name, key="ec -pkeyopt ec_paramgen_curve:P-256"):
    store.shell(f"mkdir -p {folder} && openssl req -x509 -newkey {key} -nodes -subj /CN={name} -addext subjectAltName=DNS:{name} "
                f"-keyout {folder}/private.key -out {folder}/public.crt")
    return ssl.PEM_cert_to_DER_cert((store.folder / folder / "public.crt").read_text())


def skip_without_ipv6():
    addresses = pathlib.Path("/proc/net/if_inet6")
    if not addresses.exists() or "lo\n" not in addresses.read_text():
        pytest.skip("this machine has no IPv6")


def test_localhost_means_both_loopback_addresses():
    skip_without_ipv6()
    store, s3, admin = Server("data"), free_port(), free_port()
    with contextlib.closing(store):
        store.run("server", store.binary, "server", "data", "--address", f"localhost:{s3}", "--console-address", f"localhost:{admin}")
        store.await_port("server", s3, "/minio/health/cluster")
        assert [fetch(it)[0] for it in [f"http://[::1]:{s3}/minio/health/live", f"http://[::1]:{admin}/healthz"]] == [200, 200]
        assert fetch(f"http://127.0.0.2:{s3}/")[0] == 0
        assert store.stop() == 0


def test_a_port_alone_listens_on_ipv6_too_and_subfolders_have_certificates():
    store, port = Server("data"), free_port()
    with contextlib.closing(store):
        main, other = new_certificate(store, "certs", "main.example"), new_certificate(store, "certs/other", "*.other.example")
        store.shell("mkdir certs/CAs certs/broken && echo x >certs/broken/public.crt")
        store.run("server", store.binary, "server", "data", "--address", f":{port}", "--console-address", f"127.0.0.1:{free_port()}", "-S", "certs")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        wait("the server", lambda: fetch(f"https://127.0.0.1:{port}/minio/health/live", tls=tls)[0] == 200)
        for name, expected in [("main.example", main), ("a.other.example", other), ("unknown.example", main), (None, main)]:
            with tls.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname=name) as connection:
                assert connection.getpeercert(binary_form=True) == expected, name
        assert "ignoring a TLS certificate: can't read certs/broken/private.key" in (store.folder / "server.log").read_text()
        skip_without_ipv6()
        assert fetch(f"https://[::1]:{port}/minio/health/live", tls=tls)[0] == 200


def test_an_unsupported_certificate_is_explained():
    store = Server()
    with contextlib.closing(store):
        new_certificate(store, "p521", "a.example", "ec -pkeyopt ec_paramgen_curve:P-521")
        new_certificate(store, "v1", "a.example")
        # OpenSSL 3.2 and newer create version 3 unless they are told otherwise.
        store.shell("cd v1 && new='openssl req -x509 -config /dev/null -key private.key -subj /CN=a -out public.crt' && { $new -x509v1 || $new; }")
        for folder, file, cause in [("p521", "private.key", "ECDSA of P-256 or P-384"), ("v1", "public.crt", "X.509 version 1")]:
            message = store.shell(f"timeout 20 holdfast server data -S {folder} --address 127.0.0.1:0 2>&1; test $? = 1")
            assert f"{folder}/{file}" in message and cause in message and "openssl req -x509" in message
