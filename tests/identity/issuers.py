"""OpenID Connect providers on this machine: a complete one, and a key server whose tokens the test writes."""

import http.client
import http.server
import json
import logging
import threading
import time
import urllib.parse
import warnings

from joserfc import jwk, jwt
from lab import fetch, free_port
from werkzeug.serving import make_server

with warnings.catch_warnings(record=True):
    import oidc_provider_mock

logging.getLogger("werkzeug").setLevel(logging.ERROR)


class Background:
    def __init__(self):
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"

    def __enter__(self):
        self.server = self.new_server()
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()


class Provider(Background):
    """oidc-provider-mock. Each start makes a new signing key."""

    def new_server(self):
        return make_server("127.0.0.1", self.port, oidc_provider_mock.app(), threaded=True)

    def rotate_key(self):
        self.__exit__()
        self.__enter__()

    def add_user(self, subject, **claims):
        url = f"{self.url}/users/{urllib.parse.quote(subject, safe='')}"
        assert fetch(url, "PUT", json.dumps(claims).encode(), {"Content-Type": "application/json"})[0] == 204

    def token(self, subject, audience="holdfast"):
        """An ID token, by the authorization code flow."""
        client = {"client_id": audience, "redirect_uri": "http://127.0.0.1/"}
        query = urllib.parse.urlencode({**client, "response_type": "code", "scope": "openid email profile"})
        connection = http.client.HTTPConnection("127.0.0.1", self.port)
        connection.request("POST", f"/oauth2/authorize?{query}", urllib.parse.urlencode({"sub": subject}),
                           {"Content-Type": "application/x-www-form-urlencoded"})
        [code] = urllib.parse.parse_qs(urllib.parse.urlsplit(connection.getresponse().headers["Location"]).query)["code"]
        connection.close()
        form = urllib.parse.urlencode({**client, "client_secret": "any", "grant_type": "authorization_code", "code": code})
        return json.loads(fetch(f"{self.url}/oauth2/token", "POST", form.encode())[2])["id_token"]


class KeyServer(Background):
    """Publishes the public halves of `keys`, which are named by their algorithms."""

    def __init__(self):
        super().__init__()
        rsa = jwk.RSAKey.generate_key(2048)
        self.keys = {"RS256": rsa, "PS384": rsa, "ES256": jwk.ECKey.generate_key("P-256"),
                     "EdDSA": jwk.OKPKey.generate_key("Ed25519")}

    def new_server(self):
        owner = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                keys = [{**key.as_dict(private=False), "kid": name} for name, key in owner.keys.items()]
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps({"issuer": owner.url, "jwks_uri": f"{owner.url}/keys", "keys": keys}).encode())

            def log_message(self, *_):
                pass

        return http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Handler)

    def token(self, algorithm="RS256", key=None, **changed):
        """A claim that is `None` is left out."""
        claims = {"iss": self.url, "aud": "holdfast", "sub": "job", "exp": int(time.time()) + 600, **changed}
        claims = {name: value for name, value in claims.items() if value is not None}
        with warnings.catch_warnings(record=True):
            return jwt.encode({"alg": algorithm, "kid": algorithm}, claims, key or self.keys[algorithm], [algorithm])
