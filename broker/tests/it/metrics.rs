//! The Prometheus endpoint, and the shipped alert rules against a real scrape.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use alluvium_record_format::{BatchSettings, Offset};

use crate::client::{Client, TestBroker, encode_batch, record};
use crate::disk::{Killed, logged, stderr_lines};

const RULES: &str = include_str!("../../../docs/alerts/rules.yml");
const RELEASED: &str = include_str!("../../../xtask/golden/alluvium-0.1.0/metrics.txt");

/// A broker in its own process, so that its metrics are not mixed with those of other tests.
struct Process {
    _child: Killed,
    log: Box<dyn Iterator<Item = String>>,
}

impl Process {
    fn start(data: &Path, flags: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_alluvium-broker"));
        command.args(["--listen=127.0.0.1:0", "--metrics=127.0.0.1:0", "--data"]).arg(data);
        command.args(flags).env("RUST_LOG", "info").stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let log = stderr_lines(&mut child);
        Self { _child: Killed(child), log: Box::new(log) }
    }

    fn logged_address(&mut self, field: &str) -> SocketAddr {
        logged(&mut self.log, field)
    }
}

/// Scrapes until there is a sample that starts with `series`, and returns that scrape.
fn wait_for(addr: SocketAddr, series: &str) -> String {
    let began = Instant::now();
    loop {
        let (mut socket, mut text) = (TcpStream::connect(addr).unwrap(), String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut text).unwrap();
        let mut rests = text.lines().filter_map(|line| line.strip_prefix(series));
        if rests.any(|rest| rest.is_empty() || rest.starts_with([' ', '{'])) {
            return text;
        }
        assert!(began.elapsed() < Duration::from_mins(1), "no {series} in {text}");
        thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_scrape_has_every_released_metric_and_every_series_in_the_rules() {
    let disk = tempfile::tempdir().unwrap();
    let flags = [
        "--set=log.cleanup.policy=compact",
        "--set=log.roll.ms=1",
        "--set=log.cleaner.backoff.ms=50",
    ];
    let mut broker = Process::start(disk.path(), &flags);
    let addr = broker.logged_address("metrics=");
    let mut client = Client::connect(broker.logged_address("listening="));
    client.create("t", 1);
    for ms in [1_000, 2_000] {
        let batch = encode_batch(BatchSettings::new(Offset::new(0)), [record(b"v", ms).key(b"k")]);
        assert_eq!(client.produce("t", batch.into()).error_code, 0);
    }
    let words = RULES.split([' ', '\n', '(', ')', '[']);
    let ours = |word: &&str| {
        ["log_", "net_", "broker_", "replication_"].iter().any(|it| word.starts_with(it))
    };
    let used: Vec<_> = words.filter(ours).collect();
    assert!(used.contains(&r#"log_flush_seconds{quantile="0.99"}"#), "{used:?}");
    for series in used.into_iter().chain(RELEASED.lines()) {
        wait_for(addr, series);
    }
}

#[test]
fn a_stalled_startup_reports_the_logs_left_to_load() {
    let disk = tempfile::tempdir().unwrap();
    // Loading stalls once its log messages fill the stderr pipe, which this test stops reading.
    for partition in 0..2_000 {
        fs::create_dir(disk.path().join(format!("{}-{partition}", "t".repeat(240)))).unwrap();
    }
    let mut broker = Process::start(disk.path(), &[]);
    let shown = wait_for(broker.logged_address("metrics="), "log_remaining_to_load");
    assert!(!shown.contains("log_remaining_to_load 0"), "{shown}");
}

#[test]
fn partition_metrics_are_opt_in() {
    let disk = tempfile::tempdir().unwrap();
    for round in 0..2 {
        let broker = TestBroker::start_with(disk.path(), |settings| {
            settings.metrics = Some(([127, 0, 0, 1], 0).into());
        });
        broker.client().create(&format!("t{round}"), 1);
        broker.client().append("t0", &["a", "b"]);
        let shown = wait_for(broker.metrics_addr(), r#"broker_requests_total{api="Produce"}"#);
        assert!(!shown.contains("log_partition_"), "{shown}");
        assert!(broker.stop());
    }
    let size = fs::metadata(disk.path().join("t0-0/00000000000000000000.log")).unwrap().len();
    let mut broker = Process::start(disk.path(), &["--partition-metrics"]);
    let addr = broker.logged_address("metrics=");
    let expected = [
        ("size_bytes", size),
        ("segments", 1),
        ("start_offset", 0),
        ("end_offset", 4),
        ("high_watermark", 4),
    ];
    for (name, value) in expected {
        wait_for(addr, &format!(r#"log_partition_{name}{{topic="t0",partition="0"}} {value}"#));
    }
}
