//! Tests that every response has exactly one `Date` header.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::Server;

fn assert_is_now(date: &str) {
    let said = httpdate::parse_http_date(date).unwrap();
    let off = said
        .duration_since(SystemTime::now())
        .unwrap_or_else(|behind| behind.duration());
    assert!(off < Duration::from_secs(60), "{date}");
}

#[tokio::test]
async fn each_answer_has_one_date_whoever_makes_it() {
    let server = Server::start().await;
    for (what, request) in [
        ("the service", "GET / HTTP/1.1\r\nHost: h\r\n"),
        (
            "a service that says when",
            "GET /1994 HTTP/1.1\r\nHost: h\r\n",
        ),
        ("a panic", "GET /panic HTTP/1.1\r\nHost: h\r\n"),
        ("a refusal", "GET / HTTP/1.1\r\n"),
        ("hyper", "GET / HTTP/1.1\r\nno header\r\n"),
    ] {
        let answer = server
            .exchange(format!("{request}Connection: close\r\n\r\n"))
            .await;
        let (head, _body) = answer.split_once("\r\n\r\n").unwrap();
        let lines = head.lines().filter_map(|line| line.split_once(": "));
        let dates: Vec<&str> = lines
            .filter(|(name, _)| name.eq_ignore_ascii_case("date"))
            .map(|(_, date)| date)
            .collect();
        assert_eq!(dates.len(), 1, "{what}: {head}");
        assert_is_now(dates[0]);
    }

    let io = TokioIo::new(server.connect().await.0);
    let (mut send, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io)
        .await
        .unwrap();
    tokio::spawn(connection);
    for path in ["/", "/1994", "/panic"] {
        let request = Request::get(format!("http://{}{path}", server.address));
        let request = request.body(Empty::<Bytes>::new()).unwrap();
        let answer = send.send_request(request).await.unwrap();
        let dates: Vec<_> = answer.headers().get_all("date").iter().collect();
        assert_eq!(dates.len(), 1, "{path}");
        assert_is_now(dates[0].to_str().unwrap());
    }
}
