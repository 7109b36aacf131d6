//! A proxy in front of PostgreSQL that cuts connections at a chosen COMMIT.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::support::server::postgres;

/// A fault at the COMMIT with this number, counted from 1. The database executes that COMMIT.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// The connection is cut before the reply.
    LostReply(usize),
    /// The COMMIT is acknowledged, and all later commands are cut off as they begin.
    OutageAfter(usize),
}

pub(super) struct Proxy {
    pub(super) listen: SocketAddr,
    plan: Mutex<Option<Plan>>,
}

struct Plan {
    marker: String,
    fault: Option<Fault>,
    commits: usize,
}

impl Proxy {
    pub(super) fn start() -> Arc<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let proxy = Arc::new(Self {
            listen: listener.local_addr().unwrap(),
            plan: Mutex::default(),
        });
        let shared = Arc::clone(&proxy);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.forward(&client));
            }
        });
        proxy
    }

    /// Runs `request`, and counts the commits of the transactions that send `marker`.
    pub(super) fn during<T>(
        &self,
        marker: &str,
        fault: Option<Fault>,
        request: impl FnOnce() -> T,
    ) -> (T, usize) {
        *self.plan.lock().unwrap() = Some(Plan {
            marker: marker.to_owned(),
            fault,
            commits: 0,
        });
        let response = request();
        (response, self.plan.lock().unwrap().take().unwrap().commits)
    }

    fn forward(&self, client: &TcpStream) {
        client.set_nodelay(true).ok();
        let server = &UnixStream::connect(postgres().socket()).unwrap();
        let (loses_reply, mut is_marked) = (AtomicBool::new(false), false);
        thread::scope(|scope| {
            scope.spawn(|| {
                copy(server, client, |_| !loses_reply.load(SeqCst));
                client.shutdown(Shutdown::Both).ok();
            });
            copy(client, server, |sent| {
                self.passes(sent, &mut is_marked, &loses_reply)
            });
            server.shutdown(Shutdown::Both).ok();
        });
    }

    fn passes(&self, sent: &[u8], is_marked: &mut bool, loses_reply: &AtomicBool) -> bool {
        let sent = String::from_utf8_lossy(sent);
        let begins = sent.contains("BEGIN ISOLATION LEVEL READ COMMITTED");
        *is_marked &= !begins;
        let mut plan = self.plan.lock().unwrap();
        let Some(plan) = plan.as_mut() else {
            return true;
        };
        *is_marked |= sent.contains(&plan.marker);
        if *is_marked && (sent.contains("COMMIT\0") || sent.contains("COMMIT;")) {
            (plan.commits, *is_marked) = (plan.commits + 1, false);
            let is_chosen = matches!(plan.fault, Some(Fault::LostReply(it)) if it == plan.commits);
            loses_reply.store(is_chosen, SeqCst);
        }
        !(begins && matches!(plan.fault, Some(Fault::OutageAfter(it)) if it <= plan.commits))
    }
}

/// Forwards data until either side closes or `passes` rejects a chunk.
fn copy(mut from: impl Read, mut to: impl Write, mut passes: impl FnMut(&[u8]) -> bool) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        if !passes(&buffer[..len]) || to.write_all(&buffer[..len]).is_err() {
            return;
        }
    }
}
