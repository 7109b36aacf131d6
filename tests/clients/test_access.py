"""Runs the recipes of docs/access.md as they are printed, and checks what the page promises for each."""

import json
import re
import subprocess

import pytest
from conftest import (
    ACCESS_KEY,
    BINARY,
    ROOT,
    SECRET_KEY,
    error_of,
    fetch,
    needs_own_server,
    own_server,
)

pytestmark = needs_own_server

PAGE = (ROOT / "docs/access.md").read_text()
RECIPES = {int(number): script for number, script in
           re.findall(r"^### (\d+)\. .*?^```sh\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)}
DENIED = "AccessDenied"


@pytest.fixture(scope="module")
def holdfast():
    with own_server("--website-domain", "web.localhost") as server:
        yield server


@pytest.fixture(scope="module")
def s3(holdfast):
    client = holdfast.client("s3")
    client.create_bucket(Bucket="other")
    client.put_object(Bucket="other", Key="a", Body=b"other")
    return client


@pytest.fixture
def shell(holdfast, s3, tmp_path):
    """Runs a script with the root key, and returns its output."""
    variables = holdfast.environment()
    variables.update(
        AWS_ENDPOINT_URL=holdfast.endpoint, HOLDFAST_ADMIN_ENDPOINT=f"http://{holdfast.admin}",
        HOLDFAST_ACCESS_KEY=ACCESS_KEY, HOLDFAST_SECRET_KEY=SECRET_KEY, BINARY=str(BINARY.resolve()), no_proxy="*")

    def run(script):
        script = 'holdfast() { "$BINARY" "$@"; }\n' + script.replace(":9000/", f":{holdfast.s3.split(':')[1]}/")
        done = subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=tmp_path, env=variables,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def key_in(output):
    return re.search(r"access key +(\S+)\nsecret key +(\S+)", output).groups()


def read(client, bucket, key, **more):
    return client.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def test_each_recipe_has_a_test():
    assert list(RECIPES) == [int(found[1]) for name in globals() if (found := re.match(r"test_(\d+)_", name))]


def test_1_an_application_has_one_bucket(holdfast, shell):
    shop = holdfast.client("s3", key_in(shell(RECIPES[1])))
    shop.put_object(Bucket="shop", Key="a", Body=b"a")
    assert read(shop, "shop", "a") == b"a"
    shop.delete_object(Bucket="shop", Key="a")
    assert shop.list_objects_v2(Bucket="shop")["KeyCount"] == 0
    assert error_of(shop.get_object, Bucket="other", Key="a") == DENIED
    assert error_of(shop.delete_public_access_block, Bucket="shop") == DENIED


def test_2_a_group_reads_all_buckets_but_one(holdfast, shell):
    output = shell(RECIPES[2])
    ann = holdfast.client("s3", key_in(output))
    assert read(ann, "other", "a") == b"other"
    assert error_of(ann.put_object, Bucket="other", Key="b") == DENIED
    assert error_of(ann.list_objects_v2, Bucket="payroll") == DENIED
    command, explanation = re.search(r"```console\n\$ (.*?\n)(.*?)```", PAGE, re.DOTALL).groups()
    assert RECIPES[2].endswith(command)
    assert output.endswith(explanation), output
    assert "NoPayroll" in holdfast.log_text()


def test_3_each_user_has_a_home_folder(holdfast, shell):
    bob = holdfast.client("s3", key_in(shell(RECIPES[3])))
    bob.put_object(Bucket="home", Key="bob/a", Body=b"a")
    assert read(bob, "home", "bob/a") == b"a"
    assert bob.list_objects_v2(Bucket="home", Prefix="bob/")["KeyCount"] == 1
    assert error_of(bob.put_object, Bucket="home", Key="bobby/a") == DENIED
    assert error_of(bob.list_objects_v2, Bucket="home") == DENIED


def test_4_a_backup_job_destroys_no_version(holdfast, s3, shell):
    job = holdfast.client("s3", key_in(shell(RECIPES[4])))
    version = job.put_object(Bucket="vault", Key="a", Body=b"first")["VersionId"]
    job.put_object(Bucket="vault", Key="a", Body=b"second")
    job.delete_object(Bucket="vault", Key="a")
    assert error_of(job.delete_object, Bucket="vault", Key="a", VersionId=version) == DENIED
    assert error_of(job.put_bucket_versioning, Bucket="vault", VersioningConfiguration={"Status": "Suspended"}) == DENIED
    assert read(s3, "vault", "a", VersionId=version) == b"first"


def test_5_a_key_is_narrower_than_its_user(holdfast, shell):
    output = shell(RECIPES[5])
    assert re.search(r"expires +\d{4}-", output)
    key = key_in(output)
    courier = holdfast.client("s3", key)
    courier.put_object(Bucket="footage", Key="incoming/a")
    assert error_of(courier.get_object, Bucket="footage", Key="incoming/a") == DENIED
    assert error_of(courier.put_object, Bucket="footage", Key="a") == DENIED
    shell(f"holdfast admin iam key disable {key[0]}")
    assert error_of(courier.put_object, Bucket="footage", Key="incoming/b") == "InvalidAccessKeyId"


def test_6_a_folder_is_readable_but_not_listable(holdfast, s3, shell):
    assert shell(RECIPES[6]).endswith("poster\n")
    s3.put_object(Bucket="films", Key="a.mp4")
    for path in ["films/a.mp4", "films?prefix=posters/", "films/posters/missing"]:
        assert fetch(f"{holdfast.endpoint}/{path}")[0] == 403, path
    shell("holdfast admin bucket unpublish films")
    assert fetch(f"{holdfast.endpoint}/films/posters/a.txt")[0] == 403


def test_7_a_website_serves_its_index(shell):
    assert shell(RECIPES[7]).endswith("<h1>Hello</h1>\n")


def test_8_another_account_reads_a_shared_bucket(holdfast, s3, shell, tmp_path):
    daves_key = key_in(shell(RECIPES[8]))
    dave = holdfast.client("s3", daves_key)
    account = json.loads((tmp_path / "lab.json").read_text())
    lab = holdfast.client("s3", (account["access_key"], account["secret_key"]))
    s3.put_object(Bucket="datasets", Key="a", Body=b"a")
    for client in (lab, dave):
        assert read(client, "datasets", "a") == b"a"
        assert error_of(client.put_object, Bucket="datasets", Key="b") == DENIED
        assert error_of(client.get_object, Bucket="other", Key="a") == DENIED
    lab.create_bucket(Bucket="results")
    assert [one["Name"] for one in dave.list_buckets()["Buckets"]] == ["results"]
    assert error_of(s3.list_objects_v2, Bucket="results") == DENIED

    def run_with(key, words):
        return shell(f"unset HOLDFAST_ACCESS_KEY HOLDFAST_SECRET_KEY; AWS_ACCESS_KEY_ID={key[0]} AWS_SECRET_ACCESS_KEY={key[1]} holdfast {words}")

    run_with((account["access_key"], account["secret_key"]), "history keep s3://results 30d")
    lab.put_object(Bucket="results", Key="run", Body=b"run")
    assert "written" in run_with(daves_key, "history show s3://results/run")
    assert run_with(daves_key, f"admin usage --s3 {holdfast.endpoint} --csv").startswith("account_id,")


def test_9_a_deny_binds_the_root_key_which_can_remove_it(s3, shell):
    shell(RECIPES[9])
    assert error_of(s3.put_object, Bucket="records", Key="a") == DENIED
    explain = f"holdfast admin iam explain --as {ACCESS_KEY} PutObject s3://records/a"
    assert "OnlyTls" in shell(f"{explain} --source-ip 10.1.2.3")
    assert "OnlyOffice" in shell(f"{explain} --tls")
    assert shell(f"{explain} --tls --source-ip 10.1.2.3").startswith("allowed")
    s3.delete_bucket_policy(Bucket="records")
    s3.put_object(Bucket="records", Key="a")


def test_10_only_objects_with_a_public_acl_are_public(holdfast, s3, shell):
    assert shell(RECIPES[10]).endswith("face\n")
    s3.put_object(Bucket="avatars", Key="private")
    for path in ["avatars/private", "avatars"]:
        assert fetch(f"{holdfast.endpoint}/{path}")[0] == 403, path
