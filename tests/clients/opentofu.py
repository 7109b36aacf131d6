"""OpenTofu with the AWS provider against the real binary: `tests/run full opentofu`.

The file's name keeps it out of `tests/run full clients`, because the provider is large. HOLDFAST_TEST_OPENTOFU is the
conda-forge environment with both programs.
"""

import json
import os
import pathlib
import shutil
import subprocess

import pytest
from conftest import ACCESS_KEY, ROOT, SECRET_KEY, error_of, fetch, own_server
from test_notifications import admin

PREFIX = pathlib.Path(os.environ.get("HOLDFAST_TEST_OPENTOFU", ROOT / "target/opentofu")).resolve()


@pytest.fixture
def holdfast():
    with own_server("--website-domain", "web.localhost") as server:
        yield server


@pytest.fixture
def tofu(holdfast, tmp_path):
    shutil.copy(pathlib.Path(__file__).with_suffix(".tf"), tmp_path)
    settings = tmp_path / "tofurc"
    settings.write_text(f'provider_installation {{\n  filesystem_mirror {{ path = "{PREFIX}/plugins" }}\n}}\n')
    variables = {
        "PATH": os.environ["PATH"], "HOME": str(tmp_path), "TF_CLI_CONFIG_FILE": str(settings),
        "AWS_EC2_METADATA_DISABLED": "true", "TF_VAR_endpoint": holdfast.endpoint,
        "TF_VAR_access_key": ACCESS_KEY, "TF_VAR_secret_key": SECRET_KEY,
        # The provider puts the account id before the host of S3 Control. With the server as its proxy, neither that
        # request nor any other leaves this machine.
        "HTTP_PROXY": holdfast.endpoint, "HTTPS_PROXY": holdfast.endpoint}

    def run(*arguments):
        done = subprocess.run([PREFIX / "bin/tofu", *arguments, "-no-color"], cwd=tmp_path, env=variables,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=900, check=False)
        assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}\n{holdfast.log_text()}"
        return done.stdout

    return run


def test_apply_plan_and_destroy(holdfast, tofu):
    admin(holdfast, "webhook", "create", "hook", "--url", holdfast.endpoint, "--allow-loopback", "--allow-private")
    tofu("init")
    tofu("apply", "-auto-approve")
    # Exits with 2 if the plan is not empty.
    tofu("plan", "-detailed-exitcode")

    deploy = holdfast.client("s3", json.loads(tofu("output", "-json"))["key"]["value"])
    deploy.put_object(Bucket="site", Key="404.html", Body=b"not here")
    assert deploy.list_objects_v2(Bucket="site")["KeyCount"] == 2
    assert error_of(deploy.delete_object, Bucket="site", Key="index.html") == "AccessDenied"
    assert fetch(holdfast.endpoint, Host="site.web.localhost") == (200, b"<h1>Hello</h1>")
    assert fetch(f"{holdfast.endpoint}/missing", Host="site.web.localhost") == (403, b"not here")

    tofu("destroy", "-auto-approve")
    iam = holdfast.client("iam")
    assert iam.list_users()["Users"] == []
    assert iam.list_groups()["Groups"] == []
    assert iam.list_policies(Scope="Local")["Policies"] == []
    assert holdfast.client("s3").list_buckets()["Buckets"] == []
    assert error_of(deploy.list_buckets) == "InvalidAccessKeyId"
