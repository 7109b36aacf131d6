"""The server of a mock cloud service: a real store or `aws.py` answers, and a test replaces some responses."""

import contextlib
import copy
import http.client
import http.server
import threading

from lab import free_port


def error(status, code, message="", headers=None):
    return status, headers or {}, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()


class Vendor(http.server.ThreadingHTTPServer):
    """`respond(request)` returns (status, headers, body), or None for the store's response. `requests` has all so far.

    `sent` has the size of each response to a GET of an object, whose body `deliver(request, body)` writes.
    """

    request_queue_size = 256

    def __init__(self, store=None, handler=None):
        super().__init__(("127.0.0.1", free_port()), handler or Request)
        self.target, self.s3_url = store and store.s3_url.removeprefix("http://"), f"http://127.0.0.1:{self.server_port}"
        self.requests, self.sent, self.respond = [], [], lambda _: None
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def deliver(self, request, body):
        request.wfile.write(body)

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Request(http.server.BaseHTTPRequestHandler):
    @property
    def key(self):
        return "".join(self.path.partition("?")[0].split("/", 2)[2:])

    def forward(self):
        with contextlib.closing(http.client.HTTPConnection(self.server.target)) as connection:
            connection.request(self.command, self.path, self.body or None, dict(self.headers))
            response = connection.getresponse()
            hidden = ("transfer-encoding", "connection", "server", "x-minio-")
            headers = {name.lower(): value for name, value in response.getheaders() if not name.lower().startswith(hidden)}
            return response.status, headers, response.read()

    def own_headers(self, _body):
        return {"x-amz-request-id": "1"}

    def serve(self):
        # The base class drops leading slashes.
        self.path = self.requestline.split()[1]
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        # One handler serves all requests of a connection.
        self.server.requests.append(copy.copy(self))
        status, headers, body = self.server.respond(self) or self.forward()
        if is_download := self.command == "GET" and self.key:
            self.server.sent.append(len(body))
        with contextlib.suppress(ConnectionError):
            self.send_response_only(status)
            for header in (self.own_headers(body) | headers).items():
                self.send_header(*header)
            self.end_headers()
            if is_download:
                self.server.deliver(self, body)
            elif self.command != "HEAD":
                self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve
