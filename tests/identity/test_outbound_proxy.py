"""Requests to providers, Vault, links and webhooks through an HTTP proxy."""

import base64
import contextlib
import http.server
import select
import socket
import ssl

import pytest
from issuers import Background
from lab import ROOT_KEY, Serve, wait
from lab.host import self_signed


class Handler(http.server.BaseHTTPRequestHandler):
    def do_CONNECT(self):
        if self.headers["Proxy-Authorization"] != f"Basic {base64.b64encode(self.server.credentials).decode()}":
            self.send_error(407)
            return
        self.server.seen.append(self.path)
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", int(self.path.rpartition(":")[2]))) as target:
            self.wfile.write(b"HTTP/1.0 200 Connection established\r\nVia: test\r\n\r\n")
            other = {target: self.connection, self.connection: target}
            while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                other[source].sendall(data)

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.seen.append(self.path)
        self.send_response(204)
        self.end_headers()

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Recorder(Background):
    """A proxy to ports of this machine, or a target. `seen` has the targets of its requests."""

    def new_server(self):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self.seen = server.seen = []
        server.credentials = b"ann:p@ss"
        return server


@pytest.fixture
def proxy(tmp_path):
    (tmp_path / "credentials").write_text("\ufeffann:p@ss\r\n")
    with Recorder() as proxy:
        proxy.config = f'[outbound]\nproxy = "{proxy.url}"\nproxy_credentials_file = "{tmp_path}/credentials"\n'
        yield proxy


def try_webhook(store, name, url):
    store.admin(f"webhook create {name} --url {url}/{name} --allow-loopback")
    return store.admin(f"webhook test {name} 2>&1 || true")


def test_each_service_is_reached_through_the_proxy(proxy, provider, serve, tmp_path):
    certificate, key = self_signed(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    (tmp_path / "token").write_text("token")
    with Recorder() as hook, Recorder() as vault:
        vault.server.socket = tls.wrap_socket(vault.server.socket, server_side=True)
        kms = f'[kms]\nvault_url = "https://127.0.0.1:{vault.port}"\nvault_ca_file = "{certificate}"\nvault_token_file = "{tmp_path}/token"'
        with Serve(proxy.config + kms) as store:
            store.admin(f"iam oidc-provider set {provider.url} --audience holdfast")
            (store.folder / "secret").write_text(ROOT_KEY[1])
            store.admin(f"link add other --url {serve.s3_url} --allow-loopback --remote-access-key {ROOT_KEY[0]} --remote-secret-file secret")
            try_webhook(store, "first", hook.url)
            wait("the check of the token", lambda: vault.seen)
            assert {f"http://{it}" for it in proxy.seen} == {provider.url, serve.s3_url, hook.url, vault.url}
            proxy.server.credentials = b"ann:new"
            assert "407: check outbound.proxy_credentials_file" in try_webhook(store, "second", hook.url)
            assert hook.seen == ["/first"]


@pytest.mark.parametrize(("setting", "hosts"), [
    ("", [["127.0.0.1"], ["[::1]"]]),
    ('proxy_resolves = [".LocalHost"]', [["localhost"]]),
    ('no_proxy = ["localhost", ""]', [[]]),
])
def test_the_address_is_checked_on_every_route(proxy, setting, hosts):
    with Recorder() as hook, Serve(proxy.config + setting) as store:
        url = f"http://localhost:{hook.port}"
        assert "is a blocked address" in store.admin(f"webhook create blocked --url {url} 2>&1 || true")
        try_webhook(store, "allowed", url)
        assert hook.seen == ["/allowed"] and [it.rpartition(":")[0] for it in proxy.seen] in hosts
