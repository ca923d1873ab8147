//! Listener addresses and connection limits, in both modes.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use alluvium_broker::{Args, Settings};
use alluvium_metadata::Message;
use clap::Parser;
use kafka_protocol::messages::MetadataRequest;
use tempfile::{TempDir, tempdir};
use testkit::eventually;

use crate::client::{Client, TestBroker, framed, read_frame};
use crate::cluster::settings;
use crate::controller::Quorum;

fn start(quorum: Option<&Quorum>, set: &[&str]) -> (TestBroker, TempDir) {
    let disk = tempdir().unwrap();
    let mut args =
        Args::parse_from(["broker", "--set=listener.security.protocol.map=CLIENT:PLAINTEXT"]);
    args.data = Some(disk.path().into());
    args.set.extend(set.iter().map(ToString::to_string));
    let settings = quorum
        .map_or_else(|| Settings::read(&args).unwrap(), |it| settings(it, 1, disk.path(), set));
    (TestBroker::with_settings(settings), disk)
}

/// Opens `count` connections, and returns those on which the broker answers `ApiVersions`.
fn admitted(addr: SocketAddr, count: usize) -> Vec<TcpStream> {
    let open = |_| {
        let mut socket = TcpStream::connect(addr).unwrap();
        socket.write_all(&framed(&[0, 18, 0, 0, 0, 0, 0, 1, 0, 0])).ok()?;
        read_frame(&mut socket).ok().map(|_| socket)
    };
    (0..count).filter_map(open).collect()
}

#[test]
fn each_listener_advertises_its_own_name() {
    let own_name = dns_lookup::get_hostname().unwrap();
    for quorum in [None, Some(Quorum::start())] {
        let listeners = "listeners=CLIENT://localhost:0,PLAINTEXT://127.0.0.1:0";
        for (advertised, expected) in
            [("[::1]:7", Some("::1")), ("inner:0", Some("inner")), (":0", None)]
        {
            let set = [listeners, &format!("advertised.listeners=PLAINTEXT://{advertised}")];
            let (broker, _disk) = start(quorum.as_ref(), &set);
            let [first, second] = [0, 1].map(|at| {
                Client::connect(broker.addrs()[at])
                    .call(12, &MetadataRequest::default())
                    .brokers
                    .remove(0)
            });
            assert_eq!((&*first.host, first.port), ("localhost", broker.addr.port().into()));
            assert_eq!(
                second.port,
                if advertised.ends_with('7') { 7 } else { broker.addrs()[1].port().into() }
            );
            match expected {
                Some(host) => assert_eq!(&*second.host, host),
                None => assert_eq!(
                    &*second.host != "127.0.0.1",
                    dns_lookup::lookup_host(&own_name).is_ok()
                ),
            }
            broker.stop();
        }
    }
}

#[test]
fn a_limit_applies_to_its_listener_and_clients_cannot_lock_out_the_followers() {
    for (limit, standalone, clustered) in [
        ("listener.name.client.max.connections=2", [2, 4], [2, 4]),
        ("listener.name.plaintext.max.connections=2", [4, 2], [4, 2]),
        ("max.connections=3", [3, 0], [3, 4]),
        ("max.connections.per.ip=5", [4, 1], [4, 1]),
        ("max.connections.per.ip.overrides=::1:7, localhost:1", [1, 0], [1, 0]),
    ] {
        for (quorum, expected) in [(None, standalone), (Some(Quorum::start()), clustered)] {
            let listeners = "listeners=CLIENT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0";
            let (broker, _disk) = start(quorum.as_ref(), &[listeners, limit]);
            let open = [0, 1].map(|at| admitted(broker.addrs()[at], 4));
            assert_eq!(open.map(|it| it.len()), expected, "{limit}");
            eventually(|| admitted(broker.addr, 4).len() == expected[0]);
        }
    }
}

#[test]
fn dynamic_limits_apply_without_a_restart() {
    let quorum = Quorum::start();
    let (broker, _disk) = start(Some(&quorum), &["max.connections=1"]);
    for (node, key, limit) in [
        (None, "max.connections", 4),
        (Some(1), "listener.name.client.max.connections", 3),
        (None, "max.connections.per.ip", 2),
    ] {
        quorum.commit([Message::broker_config(node, key, Some(&limit.to_string()))]);
        eventually(|| admitted(broker.addr, 6).len() == limit);
    }
}

#[test]
fn the_creation_rate_delays_connections() {
    let (broker, _disk) =
        start(None, &["listeners=PLAINTEXT://127.0.0.1:0", "max.connection.creation.rate=2"]);
    let started = Instant::now();
    assert_eq!(admitted(broker.addr, 3).len(), 3);
    assert!(started.elapsed() >= Duration::from_secs(1));
}
