"""SSE-KMS with a key file and with a real Vault."""

import base64
import http.server
import json
import os
import shutil
import subprocess

import pytest
from calls import ACCOUNT, client, error_of, everywhere, gateways, new_key_line, refusal
from issuers import Background
from lab import BINARY, ROOT, Serve, fetch, free_port, wait

KMS = {"ServerSideEncryption": "aws:kms"}
SECRET_TEXT = b"plain text that no drive may hold. " * 9000


def context(**pairs):
    return {"SSEKMSEncryptionContext": base64.b64encode(json.dumps(pairs).encode()).decode()}


def set_default(store, bucket, key):
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key}}
    store.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})


@everywhere
def test_objects_are_encrypted_by_request_and_by_default(store, bucket):
    s3, first_part = client(store, "s3"), os.urandom(5 << 20)
    response = s3.put_object(Bucket=bucket, Key="asked", Body=SECRET_TEXT, **KMS, **context(team="a"))
    assert json.loads(base64.b64decode(response["SSEKMSEncryptionContext"])) == {"team": "a"}
    set_default(store, bucket, "alias/other")
    s3.put_object(Bucket=bucket, Key="default", Body=SECRET_TEXT)
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/asked")
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **KMS, SSEKMSKeyId="main")["UploadId"]
    tags = [s3.upload_part(**upload, PartNumber=1, Body=first_part)["ETag"],
            s3.upload_part_copy(**upload, PartNumber=2, CopySource=f"{bucket}/default")["CopyPartResult"]["ETag"]]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": n + 1, "ETag": it} for n, it in enumerate(tags)]})
    reader = client(store, "s3", url=gateways(store)[-1])
    for key, key_id in {"asked": "main", "default": "alias/other", "copy": "alias/other", "parts": "main"}.items():
        response = reader.get_object(Bucket=bucket, Key=key, Range=f"bytes=-{len(SECRET_TEXT)}")
        assert (response["ServerSideEncryption"], response["SSEKMSKeyId"]) == ("aws:kms", key_id), key
        assert response["Body"].read() == SECRET_TEXT, key
    assert store.read(bucket, "parts") == first_part + SECRET_TEXT
    assert subprocess.run(["grep", "-rqF", SECRET_TEXT[:30], store.folder], check=False).returncode == 1
    assert error_of(s3.put_object, Bucket=bucket, Key="x", **KMS, SSEKMSKeyId="missing") == "InvalidArgument"


def test_the_alias_of_aws_selects_the_default_key_of_the_server(store, bucket):
    set_default(store, bucket, "other")
    upload = {"Bucket": bucket, "Key": "k", **KMS, "SSEKMSKeyId": "alias/aws/s3"}
    assert client(store, "s3").put_object(**upload, Body=b"x")["SSEKMSKeyId"] == "main"
    assert store.read(bucket, "k") == b"x"
    set_default(store, bucket, f"arn:aws:kms:us-east-1:{ACCOUNT}:alias/aws/s3")
    assert client(store, "s3").put_object(Bucket=bucket, Key="k")["SSEKMSKeyId"] == "main"
    other_only = client(store, "s3", store.new_user(bucket, ("s3:*", "*"), ("kms:*", f"arn:aws:kms:us-east-1:{ACCOUNT}:key/other")))
    assert error_of(other_only.put_object, **upload) == "AccessDenied"


def test_using_a_key_is_a_right_of_its_own(store, bucket):
    arn, on_team = f"arn:aws:kms:us-east-1:{ACCOUNT}:key/main", {"StringEquals": {"kms:EncryptionContext:team": "a"}}
    writer = client(store, "s3", store.new_user(f"{bucket}-w", ("s3:*", "*"), ("kms:GenerateDataKey", arn)))
    reader = client(store, "s3", store.new_user(f"{bucket}-r", ("s3:*", "*"), ("kms:Decrypt", arn, on_team)))
    for team in "ab":
        writer.put_object(Bucket=bucket, Key=team, Body=b"x", **KMS, **context(team=team))
    assert reader.get_object(Bucket=bucket, Key="a")["Body"].read() == b"x"
    for call, arguments in [
        (reader.get_object, {"Key": "b"}),
        (reader.put_object, {"Key": "c", **KMS}),
        (writer.get_object, {"Key": "a"}),
        (writer.copy_object, {"Key": "c", "CopySource": f"{bucket}/a"}),
        (writer.put_object, {"Key": "c", **KMS, "SSEKMSKeyId": "other"}),
    ]:
        assert error_of(call, Bucket=bucket, **arguments) == "AccessDenied", arguments


def test_a_new_line_in_the_key_file_rotates_a_key(store, bucket, key_file):
    s3, base, lines = client(store, "s3"), key_file.read_text(), [new_key_line(bucket) for _ in range(2)]
    for number in range(2):
        key_file.write_text(base + "".join(lines[:number + 1]))
        s3.put_object(Bucket=bucket, Key=str(number), Body=b"x", **KMS, SSEKMSKeyId=bucket)
    assert store.read(bucket, "0") == b"x"
    key_file.write_text(base + lines[1])
    assert store.read(bucket, "1") == b"x"
    assert "no longer accepts" in refusal(s3.get_object, Bucket=bucket, Key="0")["Error"]["Message"]
    key_file.write_text(base + "".join(lines))


def test_a_copy_to_another_region_needs_no_key(cluster, name, key_file):
    cluster.admin(f"policy create {name} --copies 2 --region-copy west")
    cluster.admin(f"bucket create {name} --policy {name}")
    cluster.s3.put_object(Bucket=name, Key="a", Body=SECRET_TEXT, **KMS)
    hidden = key_file.rename(key_file.with_name("hidden"))
    try:
        worker = cluster.run("w2", BINARY, "worker", "--config", "w2.toml", "--data", "w2", "--admin-listen", f"127.0.0.1:{free_port()}")
        wait("the copy", lambda: cluster.s3.head_object(Bucket=name, Key="a")["ReplicationStatus"] == "COMPLETED")
        worker.terminate()
        worker.wait()
    finally:
        hidden.rename(key_file)
    assert cluster.read(name, "a") == SECRET_TEXT


def test_the_status_of_a_cluster_shows_the_key_that_a_gateway_lacks(cluster, name, key_file):
    before = key_file.read_text()
    cluster.s3.create_bucket(Bucket=name)
    writer, reader = (client(cluster, "s3", url=it) for it in gateways(cluster))
    key_file.write_text(before + new_key_line(name))
    writer.put_object(Bucket=name, Key="a", Body=b"x", **KMS, SSEKMSKeyId=name)
    key_file.write_text(before)
    assert error_of(reader.get_object, Bucket=name, Key="a") == "ServiceUnavailable"
    wait("the finding", lambda: f"could not use KMS key {name}" in cluster.admin("status"))


class Vault:
    """A server with storage in files, so that it can be stopped and sealed."""

    BINARY = ROOT / "target/vault/bin/vault"

    def __init__(self, folder):
        self.folder, self.url, self.root = folder, f"http://127.0.0.1:{free_port()}", ""
        listener = {"tcp": {"address": self.url.removeprefix("http://"), "cluster_address": f"127.0.0.1:{free_port()}", "tls_disable": True}}
        (folder / "vault.json").write_text(json.dumps({"storage": {"file": {"path": "data"}}, "listener": listener, "disable_mlock": True}))
        self.start()
        secrets = self.post("sys/init", secret_shares=1, secret_threshold=1)
        self.root, self.unseal_key = secrets["root_token"], secrets["keys"][0]
        self.unseal()
        self.post("sys/mounts/transit", type="transit")
        self.post("transit/keys/main")
        # The policy of docs/encryption.md.
        manual = (ROOT / "docs/encryption.md").read_text()
        self.post("sys/policies/acl/holdfast", policy=manual.split("<<'HCL'\n")[1].split("HCL")[0])
        self.issue_token("1h")

    def start(self):
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen([self.BINARY, "server", "-config", "vault.json"], cwd=self.folder, stdout=log, stderr=log)
        wait("Vault", lambda: fetch(f"{self.url}/v1/sys/seal-status")[0] == 200)

    def stop(self):
        self.process.kill()
        self.process.wait()

    def unseal(self):
        self.post("sys/unseal", key=self.unseal_key)
        wait("an active Vault", lambda: fetch(f"{self.url}/v1/sys/health")[0] == 200)

    def issue_token(self, ttl, **options):
        token = self.post("auth/token/create", policies=["holdfast"], ttl=ttl, **options)["auth"]["client_token"]
        (self.folder / "token").write_text(f"{token}\n")
        return token

    def post(self, path, **body):
        status, _, text = fetch(f"{self.url}/v1/{path}", "POST", json.dumps(body).encode(), {"X-Vault-Token": self.root})
        assert status in [200, 204], text
        return json.loads(text or "{}")

    def config(self, cache_seconds):
        return f"""[kms]
            vault_url = "{self.url}"
            vault_token_file = "{self.folder}/token"
            default_key = "main"
            cache_seconds = {cache_seconds}"""


@pytest.fixture
def vault(tmp_path):
    if not Vault.BINARY.exists() and os.environ.get("CI") != "true":
        pytest.skip("Vault is not installed: see tests/run")
    vault = Vault(tmp_path)
    yield vault
    vault.stop()


def test_vault_rotated_sealed_stopped_and_with_an_expired_token(vault):
    with Serve(vault.config(0)) as store:
        s3 = client(store, "s3")
        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="plain", Body=b"x", ServerSideEncryption="AES256")
        s3.put_object(Bucket="data", Key="old", Body=SECRET_TEXT, **KMS)
        vault.post("transit/keys/main/rotate")
        s3.put_object(Bucket="data", Key="new", Body=SECRET_TEXT, **KMS)
        vault.post("transit/keys/signing", type="ed25519")
        for unusable in ["missing", "signing"]:
            assert error_of(s3.put_object, Bucket="data", Key="x", **KMS, SSEKMSKeyId=unusable) == "InvalidArgument"

        def status(key="old"):
            return fetch(s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": key}))[0]

        def assert_only_kms_content_fails():
            assert (status(), status("plain")) == (503, 200)
            assert error_of(s3.put_object, Bucket="data", Key="x", **KMS) == "ServiceUnavailable"
            assert s3.head_object(Bucket="data", Key="old")["ContentLength"] == len(SECRET_TEXT)
            assert store.keys("data") == ["new", "old", "plain"]

        assert "could not use KMS" not in store.admin("status")
        vault.post("transit/keys/main/config", min_decryption_version=2)
        assert (status("old"), status("new")) == (503, 200)
        assert "could not use KMS key main" in store.admin("status")
        vault.post("transit/keys/main/config", min_decryption_version=1)
        vault.issue_token("1s", renewable=False)
        wait("the token's expiry", lambda: status() == 503)
        assert_only_kms_content_fails()
        assert "has expired" in (store.folder / "serve.log").read_text()
        vault.issue_token("1h")
        assert status() == 200
        vault.post("sys/seal")
        assert_only_kms_content_fails()
        vault.stop()
        assert_only_kms_content_fails()

        # A start, a repair and a verification of all blocks need no key service.
        doomed, spare = store.doomed_drive()
        store.processes[-1].terminate()
        store.processes[-1].wait()
        shutil.rmtree(doomed)
        store.restart()
        [drive] = [it["id"] for it in json.loads(store.admin("--json drive list"))["drives"] if it["state"] != "online"]
        store.admin(f"drive replace {drive} {spare} --shared-disk")
        wait("the repair", lambda: store.admin("repair run") and '"drained":true' in store.admin("--json drive list"))
        assert "redundancy is full" in store.admin("verify --deep")
        vault.start()
        vault.unseal()
        assert store.read("data", "old") == store.read("data", "new") == SECRET_TEXT


class Standby(Background):
    """Redirects to `active`. Like a strict Vault Proxy, it requires `X-Vault-Request`."""

    def __init__(self, active):
        super().__init__()
        self.active = active

    def new_server(self):
        active = self.active

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                self.send_response(307 if self.headers["X-Vault-Request"] == "true" else 412)
                self.send_header("Location", active + self.path)
                self.end_headers()

            do_POST = do_GET

        return http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Handler)


def test_a_narrow_token_behind_a_standby_is_checked_and_renewed(vault):
    vault.post("transit/keys/team")
    rules = [f'path "transit/{it}/team" {{ capabilities = ["update"] }}' for it in ["datakey/plaintext", "decrypt"]]
    vault.post("sys/policies/acl/team", policy="\n".join(rules))
    vault.post("auth/token/revoke", token=vault.issue_token("1h"))

    def use_token_near_its_end(max_ttl):
        """It has one of its 100 hours left."""
        token = vault.post("auth/token/create", policies=["team"], ttl="100h")["auth"]["client_token"]
        vault.post("auth/token/renew", token=token, increment="1h")
        vault.post("sys/auth/token/tune", default_lease_ttl="1h", max_lease_ttl=max_ttl)
        (vault.folder / "token").write_text(token)
        return token

    with Standby(vault.url) as standby, Serve(vault.config(0).replace(vault.url, standby.url)) as store:
        wait("a finding without a request", lambda: "has expired" in store.admin("status"))
        token = use_token_near_its_end("200h")
        wait("the renewal", lambda: vault.post("auth/token/lookup", token=token)["data"]["ttl"] > 3600)
        wait("the end of the finding", lambda: "Vault" not in store.admin("status"))
        s3 = client(store, "s3")
        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="a", Body=b"x", **KMS, SSEKMSKeyId="team")
        assert store.read("data", "a") == b"x"
        assert error_of(s3.put_object, Bucket="data", Key="b", **KMS, SSEKMSKeyId="taem") == "InvalidArgument"
        assert "Vault" not in store.admin("status")
        use_token_near_its_end("1h")
        wait("a finding before the expiry", lambda: "can't be extended" in store.admin("status"))
        assert error_of(s3.put_object, Bucket="data", Key="b", **KMS) == "ServiceUnavailable"
        assert "could not use KMS key main" in store.admin("status")


def test_a_token_is_judged_by_its_rights_in_the_mount(vault):
    vault.post("sys/policies/acl/holdfast", policy='path "transit/datakey/plaintext/main" { capabilities = ["update"] }')
    vault.post("auth/token/revoke", token=vault.issue_token("1h"))
    with Serve(vault.config(0)) as store:
        s3 = client(store, "s3")
        s3.create_bucket(Bucket="data")
        wait("a finding", lambda: "has expired" in store.admin("status"))
        vault.issue_token("1h", no_default_policy=True)
        wait("the end of the finding", lambda: "Vault" not in store.admin("status"))
        s3.put_object(Bucket="data", Key="a", **KMS)
        assert error_of(s3.put_object, Bucket="data", Key="a", **KMS, SSEKMSKeyId="team") == "InvalidArgument"
        assert "Vault" not in store.admin("status")
        vault.post("sys/policies/acl/holdfast", policy='path "other/*" { capabilities = ["update"] }')
        vault.issue_token("1h")
        assert error_of(s3.put_object, Bucket="data", Key="a", **KMS, SSEKMSKeyId="team") == "ServiceUnavailable"
        assert "has no rights in the mount transit" in store.admin("status")


def test_a_cached_key_outlasts_an_outage_of_vault(vault):
    with Serve(vault.config(3600)) as store:
        store.s3.create_bucket(Bucket="data")
        for key in "ab":
            store.s3.put_object(Bucket="data", Key=key, Body=b"x", **KMS)
            vault.stop()
            assert store.read("data", key) == b"x"
