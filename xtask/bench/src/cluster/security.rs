//! The security settings of a benchmarked cluster, and its client's `SASL_SSL` connections.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::sync::Arc;

use anyhow::{Result, ensure};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CipherSuite, ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use xtask_rig::cluster::security::{PLAIN, password};
use xtask_rig::cluster::{Acl, Cluster, Operation, Resource};
use xtask_rig::wire::{read_frame, request};

/// Restricts every link to the cipher suite that the JVM prefers.
pub(super) const PROPERTIES: &str = "ssl.cipher.suites=TLS_AES_256_GCM_SHA384";
const CIPHER_SUITE: CipherSuite = CipherSuite::TLS13_AES_256_GCM_SHA384;

/// The key size of that cipher suite, which the results report.
pub(super) const KEY_BITS: f64 = 256.0;

/// The client's user, which is not a super user.
const USER: &str = "producer";

/// Returns `count` ACLs, of which the first lets the client write to `topic`.
///
/// The others are near misses: they name that topic, its prefix or the client's user.
pub(super) fn acls(topic: &str, count: usize) -> Vec<Acl> {
    let write = |user: &str, name: &str| Acl::allow(user, Operation::Write, Resource::Topic, name);
    let acl = |index: usize| {
        let (user, name) = (format!("service-{index}"), format!("{}-{index}", &topic[..1]));
        match index % 10 {
            _ if index == 0 => write(USER, topic),
            0 => write(&user, topic),
            1 => write(&user, &topic[..1]).prefixed(),
            2 => write(USER, &name),
            3 => Acl { is_allowed: false, ..write(USER, &name).prefixed() },
            4..7 => write(&user, &name).prefixed(),
            _ => write(&user, &name),
        }
    };
    (0..count).map(acl).collect()
}

/// Starts TLS on a socket, and authenticates with PLAIN.
pub(super) fn log_in(cluster: &Cluster, socket: TcpStream) -> Result<impl Read + Write + use<>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(cluster.authority()?.path())?)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions()?;
    let config = Arc::new(builder.with_root_certificates(roots).with_no_client_auth());
    let name = ServerName::from(IpAddr::from(Ipv4Addr::LOCALHOST));
    let mut connection = ClientConnection::new(config, name)?;
    connection.set_buffer_limit(None);
    let mut stream = StreamOwned::new(connection, socket);
    let token = format!("\0{USER}\0{}", password(USER));
    let handshake = request(17, 1, &[&u16::try_from(PLAIN.len())?.to_be_bytes(), PLAIN.as_bytes()]);
    let login = request(36, 1, &[&u32::try_from(token.len())?.to_be_bytes(), token.as_bytes()]);
    let mut response = Vec::new();
    for request in [handshake?, login?] {
        stream.write_all(&request)?;
        read_frame(&mut stream, &mut response)?;
        let code = response.get(4..6);
        ensure!(code == Some(&[0, 0]), "authentication failed with error code {code:?}");
    }
    let suite = stream.conn.negotiated_cipher_suite().map(|it| it.suite());
    ensure!(suite == Some(CIPHER_SUITE), "the broker chose {suite:?} instead of {CIPHER_SUITE:?}");
    Ok(stream)
}
