"""TLS and SASL in front of librdkafka's mock of Kafka, which has neither.

librdkafka's own client signs in here too, so the exchange is not only what Holdfast expects.
"""

import base64
import contextlib
import hashlib
import hmac
import os
import socket
import socketserver
import ssl
import struct
import threading
from collections.abc import Generator, Iterator
from typing import BinaryIO

from lab.brokers import MockKafka

SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36
AUTHENTICATION_FAILED = 58


def read_frame(stream: BinaryIO) -> bytes:
    """Empty at the end of the stream."""
    return stream.read(int.from_bytes(stream.read(4)))


def sized(data: bytes, width: int = 4) -> bytes:
    return len(data).to_bytes(width) + data


def exchange(mechanism: str, user: str, password: str) -> Generator[bytes | None, bytes, bytes | None]:
    """The server's side of PLAIN or SCRAM. Returns its last message, or None for a wrong user or password."""
    first = (yield None).decode()
    if mechanism == "PLAIN":
        return b"" if first.split("\0")[1:] == [user, password] else None
    digest, salt, bare = f"sha{mechanism[-3:]}", os.urandom(16), first.split(",", 2)[2]
    name, nonce = bare.split(",")[:2]
    challenge = f"{nonce}server,s={base64.b64encode(salt).decode()},i=4096"
    final, proof = (yield challenge.encode()).decode().split(",p=")
    salted, signed = hashlib.pbkdf2_hmac(digest, password.encode(), salt, 4096), f"{bare},{challenge},{final}".encode()
    client_key, server_key = (hmac.digest(salted, it, digest) for it in [b"Client Key", b"Server Key"])
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), signed, digest)
    is_right = name == f"n={user}" and base64.b64decode(proof) == bytes(a ^ b for a, b in zip(client_key, signature))
    return b"v=" + base64.b64encode(hmac.digest(server_key, signed, digest)) if is_right else None


def relay(client: socket.socket, broker: socket.socket, user: str, password: str) -> None:
    """Passes requests on, once the client has signed in."""
    requests, responses, is_signed_in = client.makefile("rb"), broker.makefile("rb"), False
    while request := read_frame(requests):
        api, version, number, name_length = struct.unpack_from(">hh4sh", request)
        body = request[10 + name_length:]
        if api == SASL_HANDSHAKE:
            steps = exchange(body[2:].decode(), user, password)
            next(steps)
            response = number + struct.pack(">hi", 0, 1) + body
        elif api == SASL_AUTHENTICATE:
            try:
                message = steps.send(body[4:])
            except StopIteration as end:
                message, is_signed_in = end.value, end.value is not None
            response = number + struct.pack(">hh", AUTHENTICATION_FAILED * (message is None), -1) + sized(message or b"") + bytes(8)
        elif api == API_VERSIONS or is_signed_in:
            broker.sendall(sized(request))
            response = read_frame(responses)
            if api == API_VERSIONS and version < 3:
                added = struct.pack(">ihhhhhh", int.from_bytes(response[6:10]) + 2, SASL_HANDSHAKE, 0, 1, SASL_AUTHENTICATE, 1, 1)
                response = response[:6] + added + response[10:]
        else:
            return
        client.sendall(sized(response))


@contextlib.contextmanager
def secured(kafka: MockKafka, certificate: str, key: str, user: str, password: str) -> Iterator[None]:
    """Makes the brokers advertise ports that require TLS with this certificate on both sides, and a sign-in."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certificate)
    tls.load_cert_chain(certificate, key)
    tls.verify_mode, brokers = ssl.CERT_REQUIRED, {}

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with (contextlib.suppress(OSError), tls.wrap_socket(self.request, server_side=True) as client,
                  socket.create_connection(brokers[self.server]) as broker):
                relay(client, broker, user, password)

    kafka.call("set_apiversion", API_VERSIONS, 0, 2)
    with contextlib.ExitStack() as stack:
        for number, address in enumerate(kafka.address.split(","), 1):
            server = stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler))
            server.daemon_threads, brokers[server] = True, ("127.0.0.1", int(address.rpartition(":")[2]))
            threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
            stack.callback(server.shutdown)
            kafka.call("broker_set_host_port", number, *server.socket.getsockname())
        kafka.address = ",".join(f"127.0.0.1:{it.socket.getsockname()[1]}" for it in brokers)
        kafka.client = {"security.protocol": "SASL_SSL", "ssl.ca.location": certificate, "ssl.certificate.location": certificate,
                        "ssl.key.location": key, "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}
        yield
