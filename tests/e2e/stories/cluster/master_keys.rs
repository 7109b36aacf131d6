//! A new master key is rolled out to one process at a time without failing any request. A process
//! that starts without the key is not ready.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::Value;

use super::{DEADLINE, start};
use crate::stories::encryption::Sse;
use crate::support::client::{Call, Client};
use crate::support::findings::await_first_finding;
use crate::support::http;
use crate::support::server::Server;

const BUCKET: &str = "sealed";
const VARIABLE: &str = "HOLDFAST_MASTER_KEYS";

#[test]
#[ignore = "long: use tests/run"]
fn a_new_master_key_is_rolled_out_while_clients_write_and_read() {
    let mut server = start("cluster-keys");
    let client = server.client();
    client.create_bucket(BUCKET);
    let old = of_state(&server, "newest").expect("the first start makes one");
    let said = server.admin_refuses(&["master-key", "rotate"]);
    assert!(said.contains(VARIABLE), "{said}");

    let over = AtomicBool::new(false);
    let new_key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
    let written = thread::scope(|scope| {
        let load = scope.spawn(|| write_and_read(&client, &over));
        let ending = StopOnDrop(&over);
        for name in ["w1", "w2", "g1", "g2"] {
            assert_eq!(of_state(&server, "newest"), Some(old.clone()), "{name}");
            let process = server.cluster().process(name);
            process.set_variable(VARIABLE, new_key);
            assert!(process.stop(), "{}", process.log());
            process.restart();
        }
        server.wait_until("the worker uses the new key", DEADLINE, |server| {
            of_state(server, "newest").is_some_and(|key| key == "450b25e9df484c70")
        });
        server.wait_until("all is under the new key", DEADLINE, |server| {
            let keys = keys(server);
            let old = keys.iter().find(|key| key["id"] == old);
            old.is_some_and(|key| key["blobs"] == 0)
        });
        drop(ending);
        load.join().expect("no request failed")
    });
    assert!(written > 0);

    // One gateway restarts without the new key.
    let other = server.cluster().process("g2").admin;
    let gateway = server.cluster().process("g1");
    gateway.set_variable(VARIABLE, "");
    assert!(gateway.stop(), "{}", gateway.log());
    gateway.restart();
    let ready = http::get(gateway.admin, "/readyz").expect("it answers");
    assert_eq!(ready.status, 503, "{}", ready.shown());
    assert!(
        ready.shown().contains("450b25e9df484c70"),
        "{}",
        ready.shown()
    );
    await_first_finding(other, "master-key-missing", "lacks a master key");
    let alone = client.through(vec![gateway.listen]);
    let call = Call::object("PUT", BUCKET, "k").body(b"hello");
    alone.expect(503, &Sse::Server.on_write(call));
    gateway.set_variable(VARIABLE, new_key);
    assert!(gateway.stop(), "{}", gateway.log());
    gateway.restart();
    server.finish_and_verify(DEADLINE);
}

/// Stops the load on drop, so that a failing test does not wait for it forever.
struct StopOnDrop<'o>(&'o AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Writes encrypted objects and reads them through the other gateway until `over` is set. Returns
/// their number. Retries only broken connections, which a stopping gateway causes.
fn write_and_read(client: &Client, over: &AtomicBool) -> u32 {
    let mut written = 0;
    while !over.load(Ordering::SeqCst) {
        let (key, body) = (written.to_string(), format!("hello {written}"));
        let put = Call::object("PUT", BUCKET, &key).body(body.as_bytes());
        for call in [Sse::Server.on_write(put), Call::object("GET", BUCKET, &key)] {
            let mut answers = (0..3).filter_map(|_| client.try_send(&call).ok());
            let answer = answers.next().expect("one of three attempts is answered");
            assert_eq!(answer.status, 200, "{}", answer.shown());
            if call.method == "GET" {
                assert_eq!(answer.body, body.as_bytes());
            }
        }
        written += 1;
    }
    written
}

fn keys(server: &Server) -> Vec<Value> {
    let listed = server.admin_json(&["master-key", "list"]);
    listed["keys"].as_array().expect("a list").clone()
}

/// Returns the id of the master key in this state.
fn of_state(server: &Server, state: &str) -> Option<String> {
    let keys = keys(server);
    let key = keys.iter().find(|key| key["state"] == state)?;
    Some(key["id"].as_str().expect("a name").to_owned())
}
