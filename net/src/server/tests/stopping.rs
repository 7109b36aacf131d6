//! Tests that a shutdown finishes the requests in flight, but only until its deadline.

use std::io::Write as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use super::{Client, Limits, Server, Stopped, WAIT};
use crate::server::limits::UNSENT_BYTES;

async fn in_flight(server: &Server) -> Client {
    let mut client = server.connect().await;
    client.send("GET /wait HTTP/1.1\r\nHost: h\r\n\r\n").await;
    while server.service.waiting.load(Ordering::SeqCst) == 0 {
        sleep(Duration::from_millis(5)).await;
    }
    client
}

#[tokio::test]
async fn requests_in_flight_are_finished_and_idle_connections_closed() {
    let mut server = Server::start().await;
    let mut idle = server.connect().await;
    idle.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(idle.response().await.0, 200);
    let mut silent = server.connect().await;
    let mut busy = in_flight(&server).await;

    server.begin_stop();
    assert!(idle.is_closed_within(WAIT).await);
    assert!(silent.is_closed_within(WAIT).await);
    assert!(
        TcpStream::connect(server.address).await.is_err(),
        "nobody listens any more"
    );
    assert!(!server.stopped.is_finished());
    server.service.go_on.notify_waiters();
    assert_eq!(busy.response().await, (200, "waited".to_owned()));
    assert!(busy.is_closed_within(WAIT).await);
    let stopped = timeout(WAIT, server.stopped).await.unwrap().unwrap();
    assert_eq!(stopped, Stopped { cut_connections: 0 });
}

#[tokio::test]
async fn requests_that_wait_to_be_accepted_are_served() {
    let mut server = Server::start().await;
    // Nothing here yields, so the server first runs after the stop.
    let queued = [(); 20].map(|()| {
        let mut stream = std::net::TcpStream::connect(server.address).unwrap();
        let request = b"GET / HTTP/1.1\r\nHost: h\r\n\r\n";
        stream.write_all(request).unwrap();
        stream
    });
    server.begin_stop();
    timeout(WAIT, server.stopped).await.unwrap().unwrap();
    for stream in queued {
        let response = std::io::read_to_string(stream).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert!(response.contains("connection: close"), "{response}");
    }
}

#[tokio::test]
async fn unread_requests_on_used_connections_are_served() {
    let (mut server, request) = (Server::start().await, b"GET / HTTP/1.1\r\nHost: h\r\n\r\n");
    let mut clients = Vec::new();
    for _ in 0..20 {
        let mut client = server.connect().await;
        client.send(request).await;
        assert_eq!(client.response().await.0, 200);
        clients.push(client);
    }
    // Nothing here yields, so the server first runs after the stop.
    for client in &clients {
        assert_eq!(client.0.try_write(request).unwrap(), request.len());
    }
    server.begin_stop();
    for mut client in clients {
        assert_eq!(client.response().await.0, 200);
    }
}

#[tokio::test]
async fn a_half_read_head_on_a_used_connection_is_served() {
    let mut server = Server::start().await;
    let (mut idle, mut client) = (server.connect().await, server.connect().await);
    client.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(client.response().await.0, 200);
    client.send("GET / HTTP/1.1\r\nHo").await;
    // The server reads that while it serves the other connection.
    idle.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(idle.response().await.0, 200);
    server.begin_stop();
    assert!(idle.is_closed_within(WAIT).await);
    client.send("st: h\r\n\r\n").await;
    assert_eq!(client.response().await.0, 200);
}

#[tokio::test(start_paused = true)]
async fn connections_without_a_whole_head_end_before_a_short_deadline() {
    let mut server = Server::with(Limits {
        stop_deadline: Duration::from_millis(800),
        ..Limits::default()
    })
    .await;
    let _unused = std::net::TcpStream::connect(server.address).unwrap();
    let mut begun = std::net::TcpStream::connect(server.address).unwrap();
    begun.write_all(b"GET / HTTP/1.1\r\nHo").unwrap();
    server.begin_stop();
    assert_eq!(
        server.stopped.await.unwrap(),
        Stopped { cut_connections: 0 }
    );
}

/// Half of the kernel's limit for unsent bytes, so the server writes them at once.
const TAIL_BYTES: usize = UNSENT_BYTES as usize / 2;

/// A client whose response has been written, and waits in the server's kernel.
async fn with_unsent_response(server: &Server) -> Client {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut client = Client(socket.connect(server.address).await.unwrap());
    let head = format!("PUT /echo HTTP/1.1\r\nHost: h\r\nContent-Length: {TAIL_BYTES}\r\n\r\n");
    client.send(head + &"x".repeat(TAIL_BYTES)).await;
    client.0.peek(&mut [0]).await.unwrap();
    client
}

#[tokio::test]
async fn the_end_of_a_response_survives_input_during_a_stop() {
    let mut server = Server::start().await;
    let mut client = with_unsent_response(&server).await;
    server.begin_stop();
    let early = timeout(Duration::from_millis(200), &mut server.stopped).await;
    assert!(early.is_err(), "the stop did not wait for the response");
    client.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(client.response().await, (200, "x".repeat(TAIL_BYTES)));
    drop(client);
    let stopped = timeout(WAIT, server.stopped).await.unwrap().unwrap();
    assert_eq!(stopped, Stopped { cut_connections: 0 });
}

#[tokio::test]
async fn an_unsent_response_counts_as_cut_unless_its_client_has_left() {
    let mut server = Server::with(Limits {
        stop_deadline: Duration::from_secs(1),
        ..Limits::default()
    })
    .await;
    let _stalled = with_unsent_response(&server).await;
    let leaving = with_unsent_response(&server).await;
    server.begin_stop();
    tokio::task::yield_now().await;
    drop(leaving);
    let stopped = timeout(WAIT, server.stopped).await.unwrap().unwrap();
    assert_eq!(stopped, Stopped { cut_connections: 1 });
}

#[tokio::test]
async fn at_the_deadline_what_is_left_is_cut_and_counted() {
    let stop_deadline = Duration::from_millis(200);
    let mut server = Server::with(Limits {
        stop_deadline,
        ..Limits::default()
    })
    .await;
    let mut busy = in_flight(&server).await;
    server.begin_stop();
    let stopped = timeout(WAIT, server.stopped).await.unwrap().unwrap();
    assert_eq!(stopped, Stopped { cut_connections: 1 });
    assert!(busy.is_closed_within(WAIT).await);
}

#[tokio::test]
async fn a_client_that_leaves_ends_its_request() {
    let server = Server::start().await;
    let busy = in_flight(&server).await;
    drop(busy);
    let left = async {
        while !server.service.left.load(Ordering::SeqCst) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT, left)
        .await
        .expect("the handler's future is dropped");
    server.assert_well().await;
}
