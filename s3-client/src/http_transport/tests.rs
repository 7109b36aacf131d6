//! Tests the stall timeouts against a server that hangs.

use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::{StreamExt, TryStreamExt};
use holdfast_net::Allowance;
use http::{Request, Response, request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{advance, pause, resume, timeout};

use super::{Credentials, Endpoint, HttpTransport, STALL_TIMEOUT};
use crate::{Body, Error, Key, Transport};

const HEAD_OF_TWO_BYTES: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n";

/// A request whose head the server has read.
struct Exchange {
    server: TcpStream,
    upload: UnboundedSender<Bytes>,
    response: JoinHandle<Result<Response<Body>, Error>>,
}

async fn begin(request: request::Builder) -> Exchange {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let transport = HttpTransport::new(&Endpoint {
        url: &format!("http://{}", listener.local_addr().unwrap()),
        allowance: Allowance {
            loopback: true,
            ..Allowance::default()
        },
        ca_pem: None,
        region: "us-east-1",
        is_virtual_hosted: false,
        credentials: Credentials {
            key: Key {
                access_key: "key".to_owned(),
                secret_key: "secret".to_owned(),
            },
            session_token: None,
        },
    })
    .unwrap();
    let (upload, body) = unbounded();
    let request = request.body(body.map(Ok).boxed()).unwrap();
    let response = tokio::spawn(async move { transport.send(request).await });
    let (mut server, mut head) = (listener.accept().await.unwrap().0, Vec::new());
    while !head.ends_with(b"\r\n\r\n") {
        head.push(server.read_u8().await.unwrap());
    }
    Exchange {
        server,
        upload,
        response,
    }
}

/// Awaits a future with the clock paused. It is paused only here, because a paused clock also skips
/// waits for a socket.
async fn fast_forward<T>(wait: impl Future<Output = T>) -> T {
    pause();
    let output = timeout(Duration::from_secs(3600), wait)
        .await
        .expect("no timeout ended the wait");
    resume();
    output
}

#[tokio::test]
async fn a_request_without_a_response_times_out() {
    for (request, seconds) in [
        (Request::get("/b/k"), 30),
        (Request::post("/b/k?uploads="), 30),
        (Request::post("/b/k?uploadId=1"), 600),
    ] {
        let exchange = begin(request).await;
        let result = fast_forward(exchange.response).await.unwrap();
        assert!(matches!(result, Err(Error::Stalled(after)) if after == seconds));
    }
}

#[tokio::test]
async fn a_download_that_stops_halfway_times_out() {
    let mut exchange = begin(Request::get("/b/k")).await;
    exchange
        .server
        .write_all(&[HEAD_OF_TWO_BYTES, b"x"].concat())
        .await
        .unwrap();
    let mut body = exchange.response.await.unwrap().unwrap().into_body();
    assert_eq!(body.try_next().await.unwrap().unwrap(), "x");
    assert!(matches!(
        fast_forward(body.try_next()).await,
        Err(Error::Stalled(30))
    ));
}

#[tokio::test]
async fn a_slow_upload_does_not_time_out() {
    let mut exchange = begin(Request::put("/b/k").header("content-length", "8")).await;
    for _ in 0..8 {
        fast_forward(advance(STALL_TIMEOUT / 4)).await;
        exchange
            .upload
            .unbounded_send(Bytes::from_static(b"x"))
            .unwrap();
        assert_eq!(exchange.server.read_u8().await.unwrap(), b'x');
    }
    exchange.server.write_all(HEAD_OF_TWO_BYTES).await.unwrap();
    assert_eq!(exchange.response.await.unwrap().unwrap().status(), 200);
}

#[tokio::test]
async fn an_upload_that_a_proxy_has_buffered_gets_time_to_drain() {
    for (len, seconds) in [(1, 30), (100 << 10, 80), (4 << 20, 300)] {
        let mut exchange = begin(Request::put("/b/k").header("content-length", len)).await;
        let mut bytes = vec![0_u8; len];
        exchange
            .upload
            .unbounded_send(bytes.clone().into())
            .unwrap();
        exchange.server.read_exact(&mut bytes).await.unwrap();
        let result = fast_forward(exchange.response).await.unwrap();
        assert!(matches!(result, Err(Error::Stalled(after)) if after == seconds));
    }
}
