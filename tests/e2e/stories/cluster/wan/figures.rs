//! Measures latency, copying cost and lag between regions. Run by `tests/perf/regions`.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::bodies::Body;
use super::{ASYNC, MODES, await_copies, create_buckets, items, retry};
use crate::support::client::{Call, Client, Payload};
use crate::support::cluster::Role;
use crate::support::http;
use crate::support::lab::Site::{East, West};
use crate::support::lab::network::{Quality, Traffic};
use crate::support::lab::{Lab, TWO_REGIONS};

const ROUND_TRIP_MS: u64 = 60;
/// 40 Mbit/s.
const LINK_BYTES_PER_SECOND: u64 = 5_000_000;
/// Several times the objective, so that a growing backlog shows.
const LOAD_SECONDS: u64 = 90;
const OBJECTIVE: Duration = Duration::from_secs(15);

#[test]
#[ignore = "a benchmark: tests/perf/regions"]
fn measure() {
    let lab = Lab::start("wan-figures", TWO_REGIONS, 0);
    create_buckets(&lab);
    put_round_trips(&lab);
    first_bytes(&lab);
    copy_cpu_time(&lab);
    header(&[
        "size",
        "versions",
        "link load",
        "within 15 s",
        "median lag",
        "longest lag",
        "database's share of the link",
    ]);
    for len in [2 << 20, 256 << 10] {
        lag(&lab, len);
    }
}

/// Counts the round trips that a PUT waits for by how much longer it takes with a long delay than with none.
fn put_round_trips(lab: &Lab) {
    const LONG_MS: u64 = 150;
    header(&["PUT of 256 KiB", "gateway", "round trips", "ms at 60 ms"]);
    for (site, place) in [
        (East, "in the leader's region"),
        (West, "in the other region"),
    ] {
        let client = lab.client(site);
        for mode in MODES {
            // The runs without delay also open connections and prepare statements.
            let [none, usual, long] =
                [(0, 15), (ROUND_TRIP_MS, 3), (LONG_MS, 5)].map(|(ms, runs)| {
                    lab.network.set_all(Quality::round_trip_ms(ms));
                    median_ms(runs, || {
                        let (call, began) = (put(mode, Body::new(256 << 10)), Instant::now());
                        retry(&client, &call, 200);
                        began.elapsed()
                    })
                });
            println!(
                "| `{mode}` | {place} | {:.1} | {usual:.0} |",
                (long - none) / LONG_MS as f64
            );
        }
    }
}

fn first_bytes(lab: &Lab) {
    lab.network.set_all(Quality::round_trip_ms(ROUND_TRIP_MS));
    lab.client(East).create_bucket("uncopied");
    let [east, west] = [East, West].map(|site| {
        let body = Body::new(4 << 20);
        retry(&lab.client(site), &put("uncopied", body), 200);
        Call::object("GET", "uncopied", &body.key())
    });
    header(&[
        "first byte of 4 MiB, gateway",
        "local, ms",
        "read-through, ms",
    ]);
    for (site, place, gets) in [
        (East, "in the leader's region", [&east, &west]),
        (West, "in the other region", [&west, &east]),
    ] {
        let [local, remote] =
            gets.map(|get| median_ms(7, || first_byte(&lab.client(site), get).unwrap()));
        println!("| {place} | {local:.0} | {remote:.0} |");
    }
}

/// The time to the first byte of the body.
fn first_byte(client: &Client, get: &Call) -> io::Result<Duration> {
    let (request, mut stream) = (client.signed(get), http::connect(client.address)?);
    let began = Instant::now();
    stream.write_all(&request)?;
    let mut answer = BufReader::new(stream);
    assert_eq!(http::read_response(&mut answer, "HEAD")?.status, 200);
    answer.fill_buf()?;
    let took = began.elapsed();
    io::copy(&mut answer, &mut io::sink())?;
    Ok(took)
}

/// The objects are written before their bucket wants copies, so only the copying is measured.
fn copy_cpu_time(lab: &Lab) {
    const OBJECTS: u64 = 16;
    const LEN: u64 = 16 << 20;
    lab.network.set_all(Quality::default());
    lab.client(East).create_bucket("backfill");
    for _ in 0..OBJECTS {
        retry(&lab.client(East), &put("backfill", Body::new(LEN)), 200);
    }
    await_copies(lab);
    lab.network.set_all(Quality::round_trip_ms(ROUND_TRIP_MS));
    let parts = [(East, Role::Node), (West, Role::Worker), (West, Role::Node)];
    let cpu = || parts.map(|(site, role)| lab.pids(site, role).map(cpu_seconds).sum::<f64>());
    let link = || {
        lab.network.bytes_to(West, Traffic::Storage) + lab.network.bytes_to(East, Traffic::Storage)
    };
    let (before, link_before) = (cpu(), link());
    lab.admin(East, &["bucket", "set-policy", "backfill", ASYNC]);
    await_copies(lab);
    let (after, bytes) = (cpu(), (OBJECTS * LEN) as f64);
    let [source, worker, target] = [0, 1, 2].map(|at| (after[at] - before[at]) * 1e9 / bytes);
    header(&[
        "copying, CPU-s/GB",
        "source nodes",
        "worker",
        "target nodes",
        "together",
        "link bytes per byte",
    ]);
    println!(
        "| {OBJECTS} objects of 16 MiB | {source:.1} | {worker:.1} | {target:.1} | {:.1} | {:.3} |",
        source + worker + target,
        (link() - link_before) as f64 / bytes
    );
}

/// User and kernel time, which Linux reports in hundredths of a second.
fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    fields
        .skip(11)
        .take(2)
        .map(|it| it.parse::<f64>().unwrap() / 100.0)
        .sum()
}

/// Writes in the east on a fixed schedule, at 80 % of the link's bandwidth.
fn lag(lab: &Lab, len: u64) {
    lab.network.set_all(Quality::default());
    await_copies(lab);
    lab.network.set_all(Quality {
        bytes_per_second: Some(LINK_BYTES_PER_SECOND),
        ..Quality::round_trip_ms(ROUND_TRIP_MS)
    });
    let count = (LINK_BYTES_PER_SECOND * 8 / 10 * LOAD_SECONDS).div_ceil(len);
    let (client, waiting) = (lab.client(East), Mutex::new(Vec::new()));
    let (began, database_before) = (
        Instant::now(),
        lab.network.bytes_to(West, Traffic::Database),
    );
    let percent_of_link = |bytes: u64| {
        100.0 * bytes as f64 / began.elapsed().as_secs_f64() / LINK_BYTES_PER_SECOND as f64
    };
    let write = || {
        let body = Body::new(len);
        retry(&client, &put(ASYNC, body), 200);
        waiting.lock().unwrap().push((body.key(), Instant::now()));
    };
    let mut lags = Vec::new();
    let load = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            thread::scope(|requests| {
                for number in 1..=count {
                    requests.spawn(write);
                    thread::sleep(
                        Duration::from_millis(LOAD_SECONDS * 1000 * number / count)
                            .saturating_sub(began.elapsed()),
                    );
                }
            });
            percent_of_link(count * len)
        });
        while !writer.is_finished()
            || waiting
                .lock()
                .unwrap()
                .iter()
                .any(|(_, at)| at.elapsed() < OBJECTIVE)
        {
            thread::sleep(Duration::from_millis(500));
            lags.extend(take_arrived(lab, &waiting));
        }
        writer.join().unwrap()
    });
    lags.retain(|&lag| lag <= OBJECTIVE);
    lags.sort();
    let ranked = |rank: u64| {
        lags.get(rank as usize)
            .map_or("over 15 s".to_owned(), |it| {
                format!("{:.1} s", it.as_secs_f64())
            })
    };
    println!(
        "| {} KiB | {count} | {load:.0} % | {:.1} % | {} | {} | {:.1} % |",
        len >> 10,
        100.0 * lags.len() as f64 / count as f64,
        ranked(count / 2),
        ranked(count - 1),
        percent_of_link(lab.network.bytes_to(West, Traffic::Database) - database_before)
    );
}

/// Removes the keys that the west has by now, and returns how long ago each was acknowledged.
fn take_arrived(lab: &Lab, waiting: &Mutex<Vec<(String, Instant)>>) -> Vec<Duration> {
    let asked = Instant::now();
    let pending = lab.admin(East, &["replication", "pending", West.name()]);
    let pending: BTreeSet<&str> = items(&pending["versions"])
        .map(|it| it["key"].as_str().unwrap())
        .collect();
    let mut waiting = waiting.lock().unwrap();
    let arrived = waiting.extract_if(.., |(key, at)| {
        *at < asked && !pending.contains(key.as_str())
    });
    arrived.map(|(_, at)| at.elapsed()).collect()
}

fn put(bucket: &str, body: Body) -> Call {
    Call::object("PUT", bucket, &body.key())
        .payload(Payload::Unsigned)
        .body(&body.bytes())
}

fn median_ms(runs: usize, run: impl FnMut() -> Duration) -> f64 {
    let mut times: Vec<Duration> = std::iter::repeat_with(run).take(runs).collect();
    times.sort();
    times[runs / 2].as_secs_f64() * 1000.0
}

fn header(columns: &[&str]) {
    println!(
        "\n| {} |\n{}|",
        columns.join(" | "),
        "|---".repeat(columns.len())
    );
}
