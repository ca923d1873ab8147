//! TLS connections.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use alluvium_broker::KernelTlsMode;
use alluvium_zerocopy_net::kernel_tls::KernelTlsAcceptor;
use kafka_protocol::messages::FetchRequest;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ResolvesServerCertUsingSni, ServerConfig};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::client::{Client, TestBroker, batch, fetch};

/// A certificate for `localhost`, with the files that the broker reads it from.
pub(crate) struct Certificate {
    der: CertificateDer<'static>,
    pub(crate) files: [PathBuf; 2],
}

impl Certificate {
    pub(crate) fn new(folder: &Path) -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let files = ["cert.pem", "key.pem"].map(|name| folder.join(name));
        fs::write(&files[0], made.cert.pem()).unwrap();
        fs::write(&files[1], made.signing_key.serialize_pem()).unwrap();
        Self { der: made.cert.der().clone(), files }
    }

    /// Connects as a client that trusts this certificate.
    pub(crate) fn connect(&self, addr: SocketAddr) -> StreamOwned<ClientConnection, TcpStream> {
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone()).unwrap();
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let name = ServerName::try_from("localhost").unwrap();
        let connection = ClientConnection::new(Arc::new(config), name).unwrap();
        let socket = TcpStream::connect(addr).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        StreamOwned::new(connection, socket)
    }
}

#[test]
fn tls_client_is_served_and_plaintext_client_is_disconnected() {
    let disk = tempfile::tempdir().unwrap();
    let certificate = Certificate::new(disk.path());
    let [cert, key] = certificate.files.clone();
    let data = disk.path().join("data");
    fs::create_dir(&data).unwrap();
    let broker = TestBroker::start_with(&data, |settings| settings.tls = Some((cert, key)));
    let mut plain = Client::connect(broker.addr);
    plain.socket.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff]).unwrap();

    let mut client = Client::over(certificate.connect(broker.addr));
    client.create("t", 1);
    let value = "v".repeat(100_000);
    let sent = batch(&[&*value; 8]);
    assert_eq!(client.append("t", &["a"]), 0);
    let appended = client.produce("t", sent.clone());
    assert_eq!((appended.error_code, appended.base_offset), (0, 1));
    let read = client.fetch("t", 1);
    assert_eq!((read.error_code, read.high_watermark), (0, 9));
    let records = read.records.unwrap();
    // Skip the base offset and leader epoch, which the broker assigns.
    assert!(records.len() == sent.len() && records[16..] == sent[16..]);

    let mut answer = Vec::new();
    // Expect at most a TLS alert before the connection closes.
    plain.socket.read_to_end(&mut answer).ok();
    assert!(answer.len() < 10, "{answer:?}");
    assert!(broker.stop());
}

/// Returns whether kernel TLS supports key updates, or `None` if it is unavailable.
pub(crate) fn kernel_key_updates() -> Option<bool> {
    let resolver = Arc::new(ResolvesServerCertUsingSni::new());
    let config = ServerConfig::builder().with_no_client_auth().with_cert_resolver(resolver);
    KernelTlsAcceptor::new(config).ok().map(|kernel| kernel.supports_key_update())
}

/// Returns the number of kernel TLS connections. Only the `cargo xtask ktls` guest has no others.
fn kernel_connections() -> Option<u32> {
    std::env::var_os("ALLUVIUM_KTLS")?;
    let stat = fs::read_to_string("/proc/net/tls_stat").unwrap();
    let count = stat.lines().find_map(|line| line.strip_prefix("TlsCurrTxSw")).unwrap();
    Some(count.trim().parse().unwrap())
}

#[test]
fn kernel_tls_modes_survive_key_updates_and_send_close_notify() {
    let key_updates = kernel_key_updates();
    let mut modes =
        vec![(KernelTlsMode::Auto, key_updates == Some(true)), (KernelTlsMode::Never, false)];
    modes.extend(key_updates.map(|_| (KernelTlsMode::Always, true)));
    for (mode, uses_kernel) in modes {
        let disk = tempfile::tempdir().unwrap();
        let certificate = Certificate::new(disk.path());
        let broker = TestBroker::start_with(&disk.path().join("data"), |settings| {
            settings.tls = Some(certificate.files.clone().into());
            settings.kernel_tls = mode;
        });
        let mut client = Client::over(certificate.connect(broker.addr));
        client.create("t", 1);
        if let Some(count) = kernel_connections() {
            assert_eq!(count, u32::from(uses_kernel), "{mode:?}");
        }
        // A key update during a long poll must not look like a disconnect.
        client.send(12, &fetch("t", 0).with_min_bytes(1).with_max_wait_ms(60_000));
        if !uses_kernel || key_updates == Some(true) {
            client.socket.conn.refresh_traffic_keys().unwrap();
            client.socket.flush().unwrap();
        }
        let sent = batch(&[&"v".repeat(300_000)]);
        let mut producer = Client::over(certificate.connect(broker.addr));
        assert_eq!(producer.produce("t", sent.clone()).error_code, 0);
        let response = client.receive::<FetchRequest>(12);
        assert!(response.responses[0].partitions[0].records.as_ref().unwrap()[16..] == sent[16..]);
        assert_eq!(client.append("t", &["a"]), 1);
        assert!(broker.stop());
        assert_eq!(client.socket.read(&mut [0]).unwrap(), 0, "{mode:?}");
    }
}
