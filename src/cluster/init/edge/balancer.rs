//! The configuration of HAProxy and keepalived, which serve a region's *shared address*: an IP
//! address that moves between the machines.
//!
//! HAProxy passes TCP through, so TLS ends at the gateways, and it forwards each client's address
//! with the PROXY protocol. On the cluster's machines it connects to the gateways from the shared
//! address, so they need to trust only that one address as a proxy. Adding a machine therefore
//! changes no gateway's settings, and local programs can still connect to port 9000 directly.

use std::net::{IpAddr, SocketAddr};

use holdfast_types::Region;

use super::address::Address;
use crate::cluster::init::folder::Files;
use crate::cluster::init::machine::Machine;
use crate::cluster::init::plan::Plan;

pub(super) fn haproxy(plan: &Plan, region: &Region, address: &Address) -> String {
    let port = address.port(plan.edge.https);
    let listen = match address.shared {
        Some(ip) => format!(
            "bind {} transparent\n    source {}",
            SocketAddr::new(ip, port),
            // HAProxy would parse the end of an IPv6 address as a port.
            if ip.is_ipv6() {
                format!("{ip}:")
            } else {
                ip.to_string()
            }
        ),
        None if plan.machines[0].address.is_ipv6() => format!("bind :::{port} v4v6"),
        None => format!("bind :{port}"),
    };
    let (mut servers, mut checks) = (String::new(), String::new());
    let tls = if plan.edge.https {
        " check-ssl verify none"
    } else {
        ""
    };
    for machine in plan.nodes_in(region) {
        let (name, host) = (&machine.name, machine.host());
        servers += &format!("    server {name} {host}:9000 send-proxy-v2 track health/{name}\n");
        checks += &format!("    server {name} {host}:9001 check{tls}\n");
    }
    include_str!("../templates/haproxy.cfg")
        .replace("@LISTEN@", &listen)
        .replace("@SERVERS@\n", &servers)
        .replace("@CHECKS@\n", &checks)
}

pub(super) fn add_files(plan: &Plan, machine: &Machine, files: &mut Files) {
    let address = plan.edge.address(&machine.region);
    let Some((address, ip)) = address.and_then(|it| Some((it, it.shared?))) else {
        return files.add(VARIABLES_FILE, "shared_address=\n");
    };
    files.add(
        VARIABLES_FILE,
        &format!(
            "shared_address={ip}\nshared_port={}\n",
            address.port(plan.edge.https)
        ),
    );
    files.add(
        "etc/holdfast/haproxy.cfg",
        &(haproxy(plan, &machine.region, address) + MONITOR_FRONTEND),
    );
    files.add(
        "etc/systemd/system/holdfast-haproxy.service",
        include_str!("../templates/holdfast-haproxy.service"),
    );
    files.add(
        "etc/systemd/system/holdfast-keepalived.service",
        include_str!("../templates/holdfast-keepalived.service"),
    );
    files.add(
        "usr/lib/holdfast/check-haproxy",
        include_str!("../templates/check-haproxy.sh"),
    );
    // In keepalived, a standby with a lower priority waits longer before it takes the address.
    // Spread the priorities, so that two machines don't take it at once. The priorities of machines
    // with adjacent IP addresses differ by 37.
    let priority = 1 + u32::from(last_byte(machine.address)) * 37 % 254;
    let keepalived = include_str!("../templates/keepalived.conf")
        .replace("@ROUTER_ID@", &last_byte(ip).max(1).to_string())
        .replace("@PRIORITY@", &priority.to_string())
        .replace("@ADDRESS@", &ip.to_string());
    files.add("keepalived.conf.in", &keepalived);
}

const fn last_byte(ip: IpAddr) -> u8 {
    match ip {
        IpAddr::V4(ip) => ip.octets()[3],
        IpAddr::V6(ip) => ip.octets()[15],
    }
}

/// Read by `install-edge.sh`.
const VARIABLES_FILE: &str = "address.sh";
const MONITOR_FRONTEND: &str = "
# For keepalived's check.
frontend monitor
    mode http
    bind 127.0.0.1:9002
    monitor-uri /
";
