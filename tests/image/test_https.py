"""The image as an HTTPS client: of an alert webhook, an identity provider and the source of an import, all on loopback."""

import contextlib
import http.server
import json
import re
import ssl
import subprocess
import threading

import pytest
from joserfc import jwk
from lab import ROOT, fetch, free_port, wait

KEY, SECRET = "IMAGETESTKEY", "a-secret-for-this-test"


def docker(*words, check=True, **options):
    done = subprocess.run(["docker", *words], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0 or not check, done.stdout + done.stderr
    return (done.stdout + done.stderr).strip()


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """A folder with a new authority, and a certificate from it for 127.0.0.1."""
    folder = tmp_path_factory.mktemp("certificates")
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    subprocess.run(["sh", "-ec", f"""{new} -subj /CN=authority -keyout authority.key -out authority.crt
        {new} -subj /CN=server -keyout tls.key -out tls.crt -CA authority.crt -CAkey authority.key \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
        chmod -R a+rX ."""], cwd=folder, check=True)
    return folder


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url = self.server.url
        documents = {
            "/.well-known/openid-configuration": {"issuer": url, "jwks_uri": f"{url}/keys"},
            "/keys": {"keys": [jwk.ECKey.generate_key("P-256", auto_kid=True).as_dict(private=False)]},
        }
        self.respond(documents[self.path])

    def do_POST(self):
        self.respond({})

    def respond(self, document):
        self.server.received[self.path] = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def mock(certificates):
    """A webhook and an identity provider. `received` has the last request body for each path."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificates / "tls.crt", certificates / "tls.key")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.url, server.received = f"https://127.0.0.1:{server.server_port}", {}
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def image_with_authority(image, certificates):
    """Built with the manual's Dockerfile."""
    [steps] = re.findall(r"```dockerfile\nFROM .*?\n(.*?)```", (ROOT / "docs/install.md").read_text(), re.DOTALL)
    (certificates / "Dockerfile").write_text(f"FROM {image}\n{steps}")
    docker("build", "--force-rm", "--network=none", "--iidfile=id", ".", cwd=certificates)
    built = (certificates / "id").read_text()
    yield built
    docker("rmi", built)


@contextlib.contextmanager
def store(image, *options, **settings):
    """The container and the S3 address of a running store."""
    address, admin = (f"127.0.0.1:{free_port()}" for _ in range(2))
    settings |= {"listen": address, "admin_listen": admin, "access_key": KEY, "secret_key": SECRET}
    variables = [f"--env=HOLDFAST_{name.upper()}={value}" for name, value in settings.items()]
    container = docker("run", "-d", "--network=host", *variables, *options, image).split()[0]
    url = f"{'https' if 'tls_cert' in settings else 'http'}://{admin}/readyz"

    def is_ready():
        assert docker("inspect", "-f", "{{.State.Running}}", container) == "true", docker("logs", container)
        return fetch(url, tls=ssl._create_unverified_context())[0] == 200

    try:
        wait("the store is ready", is_ready)
        yield container, address
    finally:
        docker("rm", "-fv", container)


def shell(container, command, **options):
    return docker("exec", container, "sh", "-ec", command, **options)


def test_it_trusts_the_public_authorities_and_no_others(image):
    docker("run", "--rm", "-i", "--network=none", "--entrypoint=bash", image, input=(ROOT / "tests/support/check-authorities").read_text())


def test_it_starts_with_an_https_webhook_and_refuses_an_unknown_authority(image, mock):
    with store(image, alerts_webhook=f"{mock.url}/alerts") as (container, _):
        assert "UnknownIssuer" in shell(container, "holdfast admin alert test", check=False)
    assert mock.received == {}


def test_alerts_and_identity_providers_use_the_authorities_of_the_image(image_with_authority, mock):
    with store(image_with_authority, alerts_webhook=f"{mock.url}/alerts") as (container, _):
        shell(container, "holdfast admin alert test")
        assert json.loads(mock.received["/alerts"])["text"]
        printed = shell(container, f"holdfast admin iam oidc-provider set {mock.url} --audience holdfast")
        assert "/keys" in mock.received and "warning" not in printed.lower(), printed


def test_an_import_uses_the_authorities_of_the_image(image_with_authority, certificates):
    curl = f"curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 -u {KEY}:{SECRET} -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
    settings = {"bucket": "films", "tls_cert": "/tls/tls.crt", "tls_key": "/tls/tls.key"}
    with (
        store(image_with_authority, f"--volume={certificates}:/tls:ro", **settings) as (_, source),
        store(image_with_authority) as (container, address),
    ):
        shell(container, f"""{curl} -T /bin/bash https://{source}/films/one
            echo {SECRET} >/tmp/secret
            holdfast admin import start films --from https://{source} --allow-loopback \
                --remote-access-key {KEY} --remote-secret-file /tmp/secret
            {curl} http://{address}/films/one | cmp - /bin/bash""")
