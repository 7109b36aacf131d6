"""The Kubernetes recipe of docs/roles.md, with the API server as the issuer."""

import subprocess
import sys

import yaml
from conftest import SERVER
from namespace import manual, run, wait_until
from release import image

PROGRAM = """import boto3
s3 = boto3.client("s3")
s3.create_bucket(Bucket="models")
print(s3.list_buckets()["Buckets"][0]["Name"])"""


def test_a_service_account_gets_credentials_with_an_unmodified_sdk(namespace, authority):
    folder = namespace.folder
    (folder / "cluster-ca.pem").write_text(authority.read_text())
    with subprocess.Popen([image().binary, "serve"], cwd=folder, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until("it is ready", lambda: subprocess.run([image().binary, "admin", "ready"], cwd=folder, check=False).returncode == 0)
            namespace.run("bash", "-euo", "pipefail", "-c", f"API_SERVER={SERVER}\n{manual('Kubernetes', page='roles.md')}")
            pod = yaml.safe_load(manual("Kubernetes", "yaml", "roles.md"))
            variables = {it["name"]: it["value"] for it in pod["containers"][0]["env"]}
            variables |= {"AWS_ENDPOINT_URL": "http://127.0.0.1:9000", "AWS_WEB_IDENTITY_TOKEN_FILE": str(folder / "token"),
                          "AWS_EC2_METADATA_DISABLED": "true"}
            audience = pod["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"]["audience"]
            namespace.run("kubectl", "create", "namespace", "ml")

            def run_as(account, **options):
                namespace.run("kubectl", "-n", "ml", "create", "serviceaccount", account)
                (folder / "token").write_text(namespace.run("kubectl", "-n", "ml", "create", "token", account, "--audience", audience))
                return run(sys.executable, "-c", PROGRAM, env=variables, **options)

            assert "system:serviceaccount:ml:other" in run_as("other", fails=True)
            assert run_as(pod["serviceAccountName"]) == "models\n"
        finally:
            server.kill()
