//! A request ends when hyper has taken the last bytes of its response. These tests check that a
//! slow client still receives them.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use super::{Client, Limits, Server, WAIT, tls};

/// Long enough for a handshake and a request on a busy machine.
const SHORT: Duration = Duration::from_secs(2);
const BIG_BYTES: usize = 64 << 20;
const HELLO: &str = "GET /hello HTTP/1.1\r\nHost: h\r\n\r\n";

/// Connects with a small receive buffer.
async fn connect(server: &Server) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket.connect(server.address).await.unwrap()
}

/// Requests a big response and reads its head. The body is one piece, so the request has ended by
/// then.
async fn read_head(server: &Server, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) {
    let request = b"GET /big HTTP/1.1\r\nHost: h\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(WAIT, stream.read_u8()).await.unwrap().unwrap());
    }
    assert_eq!(server.service.outcomes.lock().unwrap().len(), 1);
}

async fn read_body(stream: &mut (impl AsyncRead + Unpin)) {
    let read = timeout(3 * WAIT, stream.read_exact(&mut vec![0; BIG_BYTES])).await;
    read.unwrap().expect("the answer is whole");
}

#[tokio::test]
async fn the_idle_timeout_does_not_cut_an_answer() {
    let server = Server::with(Limits {
        idle_timeout: SHORT,
        ..Limits::default()
    })
    .await;
    let mut stream = connect(&server).await;
    read_head(&server, &mut stream).await;
    sleep(SHORT * 2).await;
    read_body(&mut stream).await;
    assert!(
        Client(stream).is_closed_within(WAIT).await,
        "now it is idle"
    );
}

#[tokio::test]
async fn the_idle_timeout_does_not_cut_an_answer_over_tls() {
    let limits = Limits {
        idle_timeout: SHORT,
        ..Limits::default()
    };
    let (pair, cert) = tls::Pair::new();
    let (server, _) = tls::server(pair.files(), limits).await;
    let secured = tls::handshake(connect(&server).await, &cert, &[]).await;
    let mut stream = secured.unwrap();
    read_head(&server, &mut stream).await;
    sleep(SHORT * 2).await;
    read_body(&mut stream).await;
}

#[tokio::test]
async fn a_new_connection_does_not_cut_an_answer() {
    let server = Server::with(Limits {
        max_connections: 1,
        ..Limits::default()
    })
    .await;
    let mut stream = connect(&server).await;
    read_head(&server, &mut stream).await;
    let mut newcomer = server.connect().await;
    newcomer.send(HELLO).await;
    assert_eq!(newcomer.response().await.0, 503);
    read_body(&mut stream).await;
}

#[tokio::test]
async fn a_pipelined_request_does_not_cut_an_answer() {
    let server = Server::with(Limits {
        head_timeout: SHORT,
        ..Limits::default()
    })
    .await;
    let mut client = Client(connect(&server).await);
    read_head(&server, &mut client.0).await;
    client.send(HELLO).await;
    sleep(SHORT * 2).await;
    read_body(&mut client.0).await;
    assert_eq!(client.response().await, (200, "GET h /hello".to_owned()));
}
