//! A proxy in front of PostgreSQL that delays requests or forgets connections. A forgotten
//! connection stays open at both ends but forwards nothing.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::server::postgres;

/// Only the connections of the pool send this.
pub(super) const POOLED: &str = "PREPARE holdfast_";

pub(super) struct Firewall {
    pub(super) listen: SocketAddr,
    flows: Mutex<Vec<Arc<Flow>>>,
    delay: Mutex<Duration>,
    trigger: Mutex<Option<&'static str>>,
}

#[derive(Default)]
struct Flow {
    is_pooled: AtomicBool,
    is_forgotten: AtomicBool,
}

impl Firewall {
    pub(super) fn start() -> Arc<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let listen = listener.local_addr().unwrap();
        let firewall = Arc::new(Self {
            listen,
            flows: Mutex::default(),
            delay: Mutex::default(),
            trigger: Mutex::default(),
        });
        let shared = Arc::clone(&firewall);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || shared.forward(&client));
            }
        });
        firewall
    }

    pub(super) fn forget_all(&self) {
        for flow in self.flows.lock().unwrap().iter() {
            flow.is_forgotten.store(true, SeqCst);
        }
    }

    pub(super) fn forget_pooled(&self) {
        for flow in self.flows.lock().unwrap().iter() {
            flow.is_forgotten
                .fetch_or(flow.is_pooled.load(SeqCst), SeqCst);
        }
    }

    /// From now on, forgets each connection that sends this text.
    pub(super) fn forget_at(&self, text: Option<&'static str>) {
        *self.trigger.lock().unwrap() = text;
    }

    /// Sets the delay of requests, including those that are already being delayed.
    pub(super) fn delay_requests(&self, delay: Duration) {
        *self.delay.lock().unwrap() = delay;
    }

    fn wait(&self) {
        let arrived = Instant::now();
        let left = || self.delay.lock().unwrap().checked_sub(arrived.elapsed());
        while let Some(left) = left() {
            thread::sleep(left.min(Duration::from_millis(100)));
        }
    }

    fn forward(&self, client: &TcpStream) {
        client.set_nodelay(true).ok();
        let server = &UnixStream::connect(postgres().socket()).unwrap();
        let flow = Arc::new(Flow::default());
        self.flows.lock().unwrap().push(Arc::clone(&flow));
        thread::scope(|scope| {
            scope.spawn(|| flow.copy(server, client, |_| ()));
            flow.copy(client, server, |sent| {
                self.wait();
                let has = |text: &str| String::from_utf8_lossy(sent).contains(text);
                flow.is_pooled.fetch_or(has(POOLED), SeqCst);
                flow.is_forgotten
                    .fetch_or(self.trigger.lock().unwrap().is_some_and(has), SeqCst);
            });
            if !flow.is_forgotten.load(SeqCst) {
                server.shutdown(Shutdown::Both).ok();
            }
        });
    }
}

impl Flow {
    fn copy(&self, mut from: impl Read, mut to: impl Write, inspect: impl Fn(&[u8])) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            inspect(&buffer[..len]);
            if !self.is_forgotten.load(SeqCst) && to.write_all(&buffer[..len]).is_err() {
                return;
            }
        }
    }
}
