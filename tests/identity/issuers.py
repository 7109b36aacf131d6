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
    """Publishes the public halves of `keys`, which are named by their algorithms, behind a redirect.

    `userinfo` has the response for each access token. An authorization code is redeemed for itself as both tokens.
    """

    def __init__(self):
        super().__init__()
        self.userinfo = {}
        rsa = jwk.RSAKey.generate_key(2048)
        self.keys = {"RS256": rsa, "PS384": rsa, "ES256": jwk.ECKey.generate_key("P-256"),
                     "EdDSA": jwk.OKPKey.generate_key("Ed25519")}

    def new_server(self):
        owner = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                if self.path == "/moved":
                    self.reply(302, {}, Location="/keys")
                elif self.path == "/keys":
                    self.reply(200, {"keys": [{**key.as_dict(private=False), "kid": name} for name, key in owner.keys.items()]})
                elif self.path == "/userinfo":
                    claims = owner.userinfo.get(self.headers["Authorization"].removeprefix("Bearer "))
                    self.reply(200 if claims else 401, claims)
                else:
                    endpoints = {f"{it}_endpoint": f"{owner.url}/{it}" for it in ["authorization", "token", "userinfo"]}
                    self.reply(200, {"issuer": owner.url, "jwks_uri": f"{owner.url}/moved", **endpoints})

            def do_POST(self):
                [code] = urllib.parse.parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())["code"]
                self.reply(200, {"id_token": code, "access_token": code})

            def reply(self, status, document, **headers):
                self.send_response(status)
                for header in headers.items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(json.dumps(document).encode())

            def log_message(self, *_):
                pass

        return http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Handler)

    def token(self, algorithm="RS256", key=None, **changed):
        """A claim that is `None` is left out."""
        claims = {"iss": self.url, "aud": "holdfast", "sub": "job", "exp": int(time.time()) + 600, **changed}
        claims = {name: value for name, value in claims.items() if value is not None}
        with warnings.catch_warnings(record=True):
            return jwt.encode({"alg": algorithm, "kid": algorithm}, claims, key or self.keys[algorithm], [algorithm])
