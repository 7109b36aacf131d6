"""The target of a webhook, on this machine."""

import contextlib
import http.server
import json
import threading

from .host import free_port


@contextlib.contextmanager
def event_receiver():
    """Gives its URL, and a list that gets the member `s3` of each event. Test events are left out."""
    events = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            events.extend(it["s3"] for it in body.get("Records", []))
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", free_port()), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", events
        finally:
            server.shutdown()
