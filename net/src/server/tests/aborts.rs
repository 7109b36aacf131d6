//! Each request that is refused or cut off is reported once, with its reason.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::time::sleep;
use tracing::Level;

use super::super::Pressure;
use super::super::activity::Activity;
use super::super::exchange::Exchange;
use super::{AbortReason, Client, Limits, Server};
use crate::server::body::response::ResponseBody;

const SHORT: Duration = Duration::from_millis(200);
const BIG: &str = "GET /big HTTP/1.1\r\nHost: h\r\n\r\n";
const HALF_AN_UPLOAD: &str = "PUT /echo HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\nx";

async fn send(server: &Server, request: &str) -> Client {
    let mut client = server.connect().await;
    client.send(request).await;
    client
}

/// Sends a request, and waits until the service is blocked on it.
async fn waiting(server: &Server, method: &str) -> Client {
    let before = server.service.waiting.load(Ordering::SeqCst);
    let request = format!("{method} /wait HTTP/1.1\r\nHost: h\r\n\r\n");
    let client = send(server, &request).await;
    while server.service.waiting.load(Ordering::SeqCst) == before {
        sleep(Duration::from_millis(5)).await;
    }
    client
}

#[tokio::test]
async fn a_stalled_or_wrong_request_is_reported() {
    let server = Server::with(Limits {
        head_timeout: SHORT,
        body_idle_timeout: SHORT,
        write_timeout: SHORT,
        ..Limits::default()
    })
    .await;
    let many_headers = format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(300));
    for (request, reason) in [
        ("no request line\r\n\r\n", AbortReason::BadHead),
        ("GET / HTTP/1.1\r\nno colon\r\n\r\n", AbortReason::BadHead),
        (many_headers.as_str(), AbortReason::BadHead),
        ("GET /hello HTTP/1.1\r\n\r\n", AbortReason::BadHead),
        ("GET /hello HTTP/1.1\r\nHo", AbortReason::SlowHead),
        (HALF_AN_UPLOAD, AbortReason::SlowUpload),
        (BIG, AbortReason::SlowDownload),
        (
            "GET /panic HTTP/1.1\r\nHost: h\r\n\r\n",
            AbortReason::ServerError,
        ),
    ] {
        let _client = send(&server, request).await;
        assert_eq!(server.take_aborts(1).await, [reason], "{request}");
    }
    drop(waiting(&server, "GET").await);
    assert_eq!(server.take_aborts(1).await, [AbortReason::ClientClosed]);
    server.assert_well().await;
    assert_eq!(server.take_aborts(0).await, []);
}

#[tokio::test]
async fn a_body_of_unknown_length_is_complete_only_at_its_end() {
    for (polls, expected) in [(1, Some(AbortReason::ClientClosed)), (3, None)] {
        let (report, reported) = mpsc::channel();
        let mut exchange = Exchange::begin(
            Arc::new(Activity::new()),
            &Request::new(()).into_parts().0,
            ([127, 0, 0, 1], 1).into(),
            Level::DEBUG,
            Box::new(move |_, reason| report.send(reason).unwrap()),
        );
        let frames = ["a", "b"].map(|text| Ok::<_, !>(Frame::data(Bytes::from(text))));
        let response = Response::new(StreamBody::new(futures::stream::iter(frames)));
        exchange.set_response(&response);
        let mut body = ResponseBody::new(response.into_body(), exchange);
        for _ in 0..polls {
            let _frame = body.frame().await;
        }
        drop(body);
        assert_eq!(reported.try_recv().unwrap(), expected);
    }
}

#[tokio::test]
async fn writes_have_a_limit_of_their_own_and_a_stop_cuts_off_the_rest() {
    let mut server = Server::with(Limits {
        max_requests: 4,
        max_writes: 2,
        stop_deadline: SHORT,
        ..Limits::default()
    })
    .await;
    let _write = waiting(&server, "DELETE").await;
    let mut refused = send(&server, "DELETE /x HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(refused.response().await.0, 503);
    assert_eq!(server.take_aborts(1).await, [AbortReason::TooManyWrites]);
    let queued = "PUT /queued HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    assert!(server.exchange(queued).await.starts_with("HTTP/1.1 200"));
    let _read = waiting(&server, "GET").await;
    assert_eq!(send(&server, BIG).await.response().await.0, 503);
    assert_eq!(server.take_aborts(1).await, [AbortReason::TooManyRequests]);
    server.begin_stop();
    assert_eq!(server.take_aborts(2).await, [AbortReason::Shutdown; 2]);
}

#[tokio::test]
async fn memory_pressure_ends_a_stalled_upload_and_no_download() {
    let server = Server::with(Limits {
        pressure: Pressure::new(|| true),
        // Connections are checked four times within this timeout.
        idle_timeout: Duration::from_secs(4),
        ..Limits::default()
    })
    .await;
    let mut download = send(&server, BIG).await;
    for _ in 0..2 {
        let _upload = send(&server, HALF_AN_UPLOAD).await;
        assert_eq!(server.take_aborts(1).await, [AbortReason::UploadEvicted]);
    }
    assert_eq!(download.response().await.1.len(), 64 << 20);
}

#[test]
fn the_limits_grow_with_memory_as_far_as_the_open_files_allow() {
    let limits = |files, gib: u64| {
        let it = Limits::for_process(files, gib << 30);
        (it.max_connections, it.max_requests, it.max_writes)
    };
    assert_eq!(limits(1 << 20, 0), (8192, 2048, 2048));
    assert_eq!(limits(1 << 20, 8), (32_768, 8192, 8192));
    assert_eq!(limits(u64::MAX, 1024), (131_072, 32_768, 32_768));
    assert_eq!(limits(20_000, 24), (3333, 3333, 833));
    assert_eq!(limits(1024, 24), (170, 170, 42));
    let small = Limits::for_process(1 << 20, 256 << 20);
    assert_eq!(
        (
            small.max_connections,
            small.max_requests,
            small.buffer_bytes
        ),
        (1024, 256, 80 << 10)
    );
}
