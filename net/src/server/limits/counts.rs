//! Limits on the number of connections and requests, per client and in total.
//!
//! One client must not shut out the others, so each client gets at most half of a limit. At the
//! limit, an idle connection is evicted: the longest idle one of the client with the most
//! connections. A new connection is refused only if none is idle. A trusted proxy may carry many
//! clients, so it has no per-client limit.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::server::activity::Activity;

/// Identifies a client for per-client limits: an IPv4 address, or an IPv6 /64 network, which is the
/// least that one customer gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClientKey(IpAddr);

impl ClientKey {
    /// Returns the key of the client at `address`.
    pub fn of(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = address.to_bits() & !u128::from(u64::MAX);
                IpAddr::V6(Ipv6Addr::from_bits(network))
            }
            address => address,
        })
    }

    /// Returns the key as a number.
    pub fn number(self) -> u128 {
        match self.0 {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(network) => network.to_bits(),
        }
    }
}

/// Counts per client and in total.
#[derive(Debug)]
struct Counts {
    by_client: HashMap<ClientKey, usize>,
    total: usize,
}

impl Counts {
    fn new() -> Self {
        Self {
            by_client: HashMap::new(),
            total: 0,
        }
    }

    fn count_for(&self, client: ClientKey) -> usize {
        self.by_client.get(&client).copied().unwrap_or(0)
    }

    fn add(&mut self, client: Option<ClientKey>) {
        self.total += 1;
        if let Some(client) = client {
            *self.by_client.entry(client).or_insert(0) += 1;
        }
    }

    fn remove(&mut self, client: Option<ClientKey>) {
        self.total -= 1;
        let Some(client) = client else {
            return;
        };
        if let Some(count) = self.by_client.get_mut(&client) {
            *count -= 1;
            if *count == 0 {
                self.by_client.remove(&client);
            }
        }
    }
}

/// The requests in flight.
#[derive(Debug)]
pub(crate) struct Requests {
    max: usize,
    counts: Mutex<Counts>,
}

/// A request's slot, which is released when dropped.
#[derive(Debug)]
pub(crate) struct RequestSlot {
    requests: Arc<Requests>,
    client: Option<ClientKey>,
}

impl Requests {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            counts: Mutex::new(Counts::new()),
        })
    }

    /// Acquires a slot, if one is free. `client` is `None` if no per-client limit applies.
    pub(crate) fn acquire(self: &Arc<Self>, client: Option<ClientKey>) -> Option<RequestSlot> {
        let mut counts = self.counts.lock();
        let exceeds_client_share =
            client.is_some_and(|client| counts.count_for(client) >= client_share(self.max));
        if counts.total >= self.max || exceeds_client_share {
            return None;
        }
        counts.add(client);
        Some(RequestSlot {
            requests: Arc::clone(self),
            client,
        })
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        self.requests.counts.lock().remove(self.client);
    }
}

/// The open connections.
#[derive(Debug)]
pub(crate) struct Connections {
    max: usize,
    table: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    counts: Counts,
    open: HashMap<u64, OpenConnection>,
    next_id: u64,
}

#[derive(Debug)]
struct OpenConnection {
    client: Option<ClientKey>,
    activity: Arc<Activity>,
    evicted: CancellationToken,
}

/// A connection's slot, which is released when dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    connections: Arc<Connections>,
    id: u64,
    evicted: CancellationToken,
}

impl Connections {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let table = Table {
            counts: Counts::new(),
            open: HashMap::new(),
            next_id: 0,
        };
        Arc::new(Self {
            max,
            table: Mutex::new(table),
        })
    }

    /// Acquires a slot. If none is free, evicts an idle connection.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        client: Option<ClientKey>,
        activity: &Arc<Activity>,
    ) -> Option<ConnectionSlot> {
        let mut table = self.table.lock();
        if !table.ensure_free_slot(client, self.max) {
            return None;
        }
        let id = table.next_id;
        table.next_id += 1;
        let evicted = CancellationToken::new();
        table.counts.add(client);
        table.open.insert(
            id,
            OpenConnection {
                client,
                activity: Arc::clone(activity),
                evicted: evicted.clone(),
            },
        );
        Some(ConnectionSlot {
            connections: Arc::clone(self),
            id,
            evicted,
        })
    }
}

impl Table {
    fn ensure_free_slot(&mut self, new_client: Option<ClientKey>, max: usize) -> bool {
        let share_is_full =
            new_client.is_some_and(|client| self.counts.count_for(client) >= client_share(max));
        let victim = if share_is_full {
            self.eviction_candidate(|open| open.client == new_client)
        } else if self.counts.total >= max {
            self.eviction_candidate(|_| true)
        } else {
            return true;
        };
        match victim {
            Some(id) => {
                self.remove(id);
                true
            }
            None => false,
        }
    }

    /// Returns the longest idle connection of the client with the most connections.
    fn eviction_candidate(&self, is_eligible: impl Fn(&OpenConnection) -> bool) -> Option<u64> {
        self.open
            .iter()
            .filter(|(_, open)| is_eligible(open))
            .filter_map(|(id, open)| {
                let idle = open.activity.idle_for()?;
                let client_connections = open
                    .client
                    .map_or(0, |client| self.counts.count_for(client));
                Some((client_connections, idle, *id))
            })
            .max()
            .map(|(_, _, id)| id)
    }

    fn remove(&mut self, id: u64) {
        if let Some(open) = self.open.remove(&id) {
            self.counts.remove(open.client);
            open.evicted.cancel();
        }
    }
}

impl ConnectionSlot {
    /// Completes when this connection has been evicted and has lost its slot.
    pub(crate) async fn wait_for_eviction(&self) {
        self.evicted.cancelled().await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.connections.table.lock().remove(self.id);
    }
}

/// Returns one client's share of a limit.
const fn client_share(max: usize) -> usize {
    max.div_ceil(2)
}

#[cfg(test)]
mod tests {
    use http::Version;

    use super::*;

    fn client(text: &str) -> ClientKey {
        ClientKey::of(text.parse().unwrap())
    }

    fn idle() -> Arc<Activity> {
        Arc::new(Activity::new())
    }

    fn busy() -> Arc<Activity> {
        let activity = idle();
        activity.request_began(Version::HTTP_11);
        activity
    }

    fn is_evicted(slot: &ConnectionSlot) -> bool {
        slot.evicted.is_cancelled()
    }

    #[test]
    fn client_key_is_an_ipv4_address_or_an_ipv6_64_network() {
        assert_eq!(client("192.0.2.1"), client("::ffff:192.0.2.1"));
        assert_ne!(client("192.0.2.1"), client("192.0.2.2"));
        assert_eq!(client("2001:db8:0:1::1"), client("2001:db8:0:1:ffff::9"));
        assert_ne!(client("2001:db8:0:1::1"), client("2001:db8:0:2::1"));
    }

    #[test]
    fn one_client_gets_at_most_half_of_the_request_slots() {
        let requests = Requests::new(4);
        let (a, b, c) = (client("1.1.1.1"), client("2.2.2.2"), client("3.3.3.3"));
        let first = requests.acquire(Some(a)).unwrap();
        let _second = requests.acquire(Some(a)).unwrap();
        assert!(requests.acquire(Some(a)).is_none(), "a has its half");
        let _b = requests.acquire(Some(b)).unwrap();
        let _proxy = requests.acquire(None).unwrap();
        assert!(requests.acquire(Some(c)).is_none(), "all are taken");
        assert!(requests.acquire(None).is_none(), "all are taken");
        drop(first);
        let _third = requests.acquire(Some(c)).unwrap();
        assert_eq!(requests.counts.lock().total, 4);
    }

    #[test]
    fn released_slots_leave_no_counts() {
        let requests = Requests::new(2);
        drop(requests.acquire(Some(client("1.1.1.1"))).unwrap());
        drop(requests.acquire(None).unwrap());
        let counts = requests.counts.lock();
        assert!(counts.by_client.is_empty() && counts.total == 0);
    }

    #[test]
    fn longest_idle_connection_of_the_client_with_most_connections_is_evicted() {
        let connections = Connections::new(4);
        let (a, b, c) = (client("1.1.1.1"), client("2.2.2.2"), client("3.3.3.3"));
        let lone = connections.acquire(Some(b), &idle()).unwrap();
        let old = connections.acquire(Some(a), &idle()).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(5));
        let young = connections.acquire(Some(a), &idle()).unwrap();
        let _c = connections.acquire(Some(c), &idle()).unwrap();
        let _newcomer = connections.acquire(Some(c), &idle()).unwrap();
        assert!(is_evicted(&old), "the longest idle of two");
        assert!(!is_evicted(&young) && !is_evicted(&lone));
        drop(old);
        assert_eq!(connections.table.lock().counts.total, 4, "given back once");
    }

    #[test]
    fn a_client_at_its_limit_evicts_only_its_own_connections() {
        let connections = Connections::new(4);
        let (a, b) = (client("1.1.1.1"), client("2.2.2.2"));
        let first = connections.acquire(Some(a), &idle()).unwrap();
        let _second = connections.acquire(Some(a), &busy()).unwrap();
        let lone = connections.acquire(Some(b), &idle()).unwrap();
        let _third = connections.acquire(Some(a), &busy()).unwrap();
        assert!(is_evicted(&first) && !is_evicted(&lone));
        assert!(
            connections.acquire(Some(a), &idle()).is_none(),
            "both of its places have requests"
        );
        assert!(connections.acquire(Some(b), &idle()).is_some());
    }

    #[test]
    fn a_new_connection_is_refused_if_none_is_idle() {
        let connections = Connections::new(2);
        let _one = connections
            .acquire(Some(client("1.1.1.1")), &busy())
            .unwrap();
        let two = connections.acquire(None, &busy()).unwrap();
        assert!(
            connections
                .acquire(Some(client("3.3.3.3")), &idle())
                .is_none()
        );
        drop(two);
        assert!(
            connections
                .acquire(Some(client("3.3.3.3")), &idle())
                .is_some()
        );
        assert!(
            connections.table.lock().open.len() == 1,
            "places not kept are free"
        );
    }
}
