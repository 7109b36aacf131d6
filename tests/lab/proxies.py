"""nginx and HAProxy in front of a port, with their usual forwarding headers, and requests from a chosen address."""

import contextlib
import http.client
import urllib.parse

from .host import ROOT, free_port, listens, wait
from .store import Store

NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
http {{
  access_log off; ignore_invalid_headers off;
  client_body_temp_path nginx; proxy_temp_path nginx; fastcgi_temp_path nginx; uwsgi_temp_path nginx; scgi_temp_path nginx;
  server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://{target}; proxy_set_header Host $http_host; {options}; }} }}
}}
"""
HAPROXY = """global
  maxconn 100
listen front
  bind 127.0.0.1:{port}
  timeout connect 10s
  timeout client 5m
  timeout server 5m
  {options}
  server store {target}
"""
KINDS = {
    "nginx": "proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for",
    "nginx-s3": "client_max_body_size 0",
    "nginx-real-ip": "proxy_set_header X-Real-IP $remote_addr",
    "nginx-forwarded": "proxy_set_header Forwarded for=$remote_addr",
    "haproxy": "mode http\n  option forwardfor",
    "haproxy-send-proxy": "mode http\n  option forwardfor\n  default-server send-proxy",
    "haproxy-tcp": "mode tcp",
}


def start_proxy(store: Store, kind: str, target_url: str) -> str:
    """The URL of a new proxy, which ends with the store. It connects from 127.0.0.1."""
    port = free_port()
    file = store.folder / f"proxy-{port}.conf"
    if kind.startswith("nginx"):
        template, command = NGINX, [str(ROOT / "target/nginx/usr/sbin/nginx"), "-e", "stderr", "-p", str(store.folder), "-c"]
    else:
        template, command = HAPROXY, ["/usr/sbin/haproxy", "-f"]
    file.write_text(template.format(port=port, target=target_url.removeprefix("http://"), options=KINDS[kind]))
    process = store.run(file.stem, *command, file)

    def is_listening() -> bool:
        assert process.poll() is None, file.with_suffix(".log").read_text()
        return listens(port)

    wait(kind, is_listening)
    return f"http://127.0.0.1:{port}"


def get_from(address: str, url: str, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """The status and the body of a GET from a loopback address."""
    parts = urllib.parse.urlsplit(url)
    with contextlib.closing(http.client.HTTPConnection(parts.netloc, timeout=120, source_address=(address, 0))) as connection:
        connection.request("GET", url.removeprefix(f"http://{parts.netloc}"), headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()
