//! Proxies (links) between processes that can simulate a partition. Each connection is attributed
//! to the process that opened it. A cut link holds data back without notifying either end, like a
//! network that drops packets, and delivers it once the link is healed.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use super::server::binary;

/// The destination of a link.
#[derive(Debug, Clone)]
pub enum End {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// The traffic that a cut blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cut {
    /// All traffic.
    Everything,
    /// Only responses. Requests still arrive.
    Answers,
    /// All traffic on connections that were opened before this time. Later connections work.
    OpenedBefore(Instant),
}

/// A proxy that listens until the test process exits.
#[derive(Debug)]
pub struct Link {
    /// The address that it listens on.
    pub listen: SocketAddr,
    /// The active cuts, by process id.
    cuts: Arc<Mutex<Vec<(u32, Cut)>>>,
    round_trips: Arc<AtomicU64>,
    answer_delay: Arc<Mutex<Duration>>,
}

/// A Sync message of PostgreSQL's protocol.
const PING: &[u8] = b"S\0\0\0\x04";

impl Link {
    /// Starts a proxy that forwards to `end`.
    pub fn to(end: End) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port is free");
        let link = Self {
            listen: listener.local_addr().expect("it has an address"),
            cuts: Arc::default(),
            round_trips: Arc::default(),
            answer_delay: Arc::default(),
        };
        let (listen, cuts, end) = (link.listen, link.cuts.clone(), Arc::new(end));
        let (count, delay) = (link.round_trips.clone(), link.answer_delay.clone());
        thread::spawn(move || {
            for from in listener.incoming().flatten() {
                let (end, cuts, count) = (end.clone(), cuts.clone(), count.clone());
                let delay = delay.clone();
                thread::spawn(move || pass(from, &end, listen, &cuts, count, delay));
            }
        });
        link
    }

    /// Returns how many times PostgreSQL clients have sent data. Excludes the ping that a pool
    /// sends on a returned connection, for which no request waits.
    pub fn round_trips(&self) -> u64 {
        self.round_trips.load(Ordering::SeqCst)
    }

    /// Cuts the link for the process `pid` until it is healed.
    pub fn cut(&self, pid: u32, cut: Cut) {
        self.cuts.lock().unwrap().push((pid, cut));
    }

    /// Delays each piece of every response, until the link is healed.
    pub fn delay_answers(&self, delay: Duration) {
        *self.answer_delay.lock().unwrap() = delay;
    }

    /// Removes all cuts and delays.
    pub fn heal(&self) {
        self.delay_answers(Duration::ZERO);
        self.cuts.lock().unwrap().clear();
    }
}

/// A socket that can be cloned, so that separate threads can read and write it.
trait Stream: Read + Write + Send + Sized + 'static {
    fn again(&self) -> io::Result<Self>;
    fn end(&self, how: Shutdown) -> io::Result<()>;
}

impl Stream for TcpStream {
    fn again(&self) -> io::Result<Self> {
        self.try_clone()
    }

    fn end(&self, how: Shutdown) -> io::Result<()> {
        self.shutdown(how)
    }
}

impl Stream for UnixStream {
    fn again(&self) -> io::Result<Self> {
        self.try_clone()
    }

    fn end(&self, how: Shutdown) -> io::Result<()> {
        self.shutdown(how)
    }
}

fn pass(
    from: TcpStream,
    end: &End,
    listen: SocketAddr,
    cuts: &Arc<Mutex<Vec<(u32, Cut)>>>,
    round_trips: Arc<AtomicU64>,
    delay: Arc<Mutex<Duration>>,
) -> io::Result<()> {
    from.set_nodelay(true)?;
    // Finding the opener takes seconds on a busy machine, so data waits for it only while the link has a cut.
    let (port, found) = (from.peer_addr()?.port(), Arc::new(OnceLock::new()));
    let result = found.clone();
    thread::spawn(move || result.set(opener(port, listen.port())));
    let opener = found;
    match end {
        End::Tcp(address) => {
            let to = TcpStream::connect(address)?;
            to.set_nodelay(true)?;
            join(from, to, opener, cuts, round_trips, delay)
        }
        End::Unix(path) => join(
            from,
            UnixStream::connect(path)?,
            opener,
            cuts,
            round_trips,
            delay,
        ),
    }
}

fn join(
    from: TcpStream,
    to: impl Stream,
    opener: Arc<OnceLock<Option<u32>>>,
    cuts: &Arc<Mutex<Vec<(u32, Cut)>>>,
    round_trips: Arc<AtomicU64>,
    delay: Arc<Mutex<Duration>>,
) -> io::Result<()> {
    let opened = Instant::now();
    let holds = |kinds: &'static [Cut]| {
        let (cuts, opener) = (cuts.clone(), opener.clone());
        move || {
            let cuts = cuts.lock().unwrap().clone();
            let mut cuts = cuts.iter();
            let applies = |cut: &Cut| match cut {
                Cut::OpenedBefore(moment) => opened < *moment,
                _ => kinds.contains(cut),
            };
            cuts.any(|(pid, cut)| applies(cut) && Some(*pid) == *opener.wait())
        }
    };
    let (requests, answers) = ((from.again()?, to.again()?), (to, from));
    let held = holds(&[Cut::Everything]);
    let count = move |sent: &[u8]| {
        round_trips.fetch_add(u64::from(sent != PING), Ordering::SeqCst);
    };
    thread::spawn(move || copy(requests.0, requests.1, held, count));
    let held = holds(&[Cut::Everything, Cut::Answers]);
    let wait = move |_: &[u8]| {
        let delay = *delay.lock().unwrap();
        thread::sleep(delay);
    };
    thread::spawn(move || copy(answers.0, answers.1, held, wait));
    Ok(())
}

/// Forwards data until either side closes. While `is_held` is true, forwards nothing, not even the
/// close.
fn copy(
    mut from: impl Stream,
    mut to: impl Stream,
    is_held: impl Fn() -> bool,
    see: impl Fn(&[u8]),
) {
    let mut buffer = vec![0; 256 << 10];
    loop {
        let read = from.read(&mut buffer).unwrap_or(0);
        while is_held() {
            thread::sleep(Duration::from_millis(10));
        }
        if read == 0 {
            to.end(Shutdown::Write).ok();
            return;
        }
        see(&buffer[..read]);
        if to.write_all(&buffer[..read]).is_err() {
            from.end(Shutdown::Both).ok();
            return;
        }
    }
}

/// The server process that opened the connection from port `from` to port `to`, both of 127.0.0.1.
fn opener(from: u16, to: u16) -> Option<u32> {
    let connections = fs::read_to_string("/proc/net/tcp").ok()?;
    let ends = [format!("0100007F:{from:04X}"), format!("0100007F:{to:04X}")];
    let mut lines = connections.lines().filter(|line| line.contains(&ends[0]));
    let inode = lines.find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (fields.get(1..3)? == ends).then(|| fields.get(9).copied())?
    })?;
    let socket = PathBuf::from(format!("socket:[{inode}]"));
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut servers = processes.filter(|it| {
        let program = fs::read_link(it.path().join("exe"));
        program.is_ok_and(|it| it.file_name() == binary().file_name())
    });
    let found = servers.find(|it| {
        let files = fs::read_dir(it.path().join("fd")).into_iter().flatten();
        let mut files = files.flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|it| it == socket))
    })?;
    found.file_name().to_str()?.parse().ok()
}
