//! Runs `SeaweedFS` on loopback, and inspects its bucket independently of the code under test.

use std::fs;
use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;
use xtask::workspace;
use xtask_rig::cluster::{Kind, Node};
use xtask_rig::port::Port;
use xtask_rig::wait::eventually;
use xtask_rig::wire::connect;

const VERSION: &str = "4.18";
pub(super) const BUCKET: &str = "bucket";
pub(super) const ACCESS_KEY: &str = "dummy-access-key";
pub(super) const SECRET: &str = "dummy-secret-for-loopback";

/// A running server with one bucket.
pub(super) struct S3 {
    server: Node,
    _ports: Vec<Port>,
}

impl S3 {
    pub(super) fn start(dir: &Path) -> Result<Self> {
        let (mut server, config) = (Node::new(0, Kind::Alluvium, dir)?, dir.join("s3.json"));
        let keys = json!([{"accessKey": ACCESS_KEY, "secretKey": SECRET}]);
        // The checks send unsigned requests. The server still verifies signed ones.
        let identities = json!({"identities": [
            {"name": "alluvium", "credentials": keys, "actions": ["Read", "Write", "List"]},
            {"name": "anonymous", "actions": ["Admin"]},
        ]});
        fs::write(&config, identities.to_string())?;
        fs::create_dir(&server.log_dirs[0])?;
        // Without `HOME` and `WEED_*`, the user's own configuration does not apply.
        let mut weed = Command::new("env");
        weed.arg("-i").arg(install()?).args(["-logtostderr", "server", "-s3"]);
        weed.args(["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        weed.args(["-s3.port.iceberg=0", "-volume.max=64", "-master.volumeSizeLimitMB=256"]);
        weed.args(["-master.peers=none", "-volume.minFreeSpace=0"]);
        weed.arg("-dir").arg(&server.log_dirs[0]).arg("-s3.config").arg(config);
        weed.arg(format!("-s3.port={}", server.port.number()));
        weed.arg(format!("-s3.port.grpc={}", server.internal_port.number()));
        let mut ports = Vec::new();
        for service in ["master", "volume", "filer"] {
            for flag in ["port", "port.grpc"] {
                let port = Port::reserve()?;
                weed.arg(format!("-{service}.{flag}={}", port.number()));
                ports.push(port);
            }
        }
        server.spawn(&weed)?;
        let what = format!("the startup in {}", server.log.display());
        let s3 = Self { server, _ports: ports };
        eventually(&what, || s3.call("PUT", "", &[]))?;
        eventually(&what, || s3.call("PUT", "ready", &[0; 4096]))?;
        Ok(s3)
    }

    pub(super) const fn port(&self) -> u16 {
        self.server.port.number()
    }

    /// Sends a request for a key, and returns the body of a successful response.
    pub(super) fn call(&self, method: &str, key: &str, body: &[u8]) -> Result<Vec<u8>> {
        let (host, size) = (&self.server.port, body.len());
        // HTTP/1.0 rules out a chunked response.
        let head = format!(
            "{method} /{BUCKET}/{key} HTTP/1.0\r\nHost: {host}\r\nContent-Length: {size}\r\n"
        );
        let (head, body) = exchange(self.port(), &head, body)?;
        ensure!(head.starts_with("HTTP/1.0 2"), "{method} {key}: {}", body.escape_ascii());
        Ok(body)
    }

    /// Returns the sorted keys under a prefix.
    pub(super) fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let query = format!("?list-type=2&max-keys=10000&prefix={prefix}/");
        let xml = String::from_utf8(self.call("GET", &query, &[])?)?;
        ensure!(xml.contains("<IsTruncated>false"), "the listing of {prefix} is incomplete");
        let keys = xml.split("<Key>").filter_map(|it| it.split_once("</Key>"));
        let mut keys: Vec<_> = keys.map(|it| it.0.to_owned()).collect();
        keys.sort();
        Ok(keys)
    }
}

/// Sends one HTTP request on a new connection, and returns the response's head and body.
pub(super) fn exchange(port: u16, head: &str, body: &[u8]) -> Result<(String, Vec<u8>)> {
    let mut socket = connect(&format!("127.0.0.1:{port}"))?;
    socket.get_mut().write_all(&[head.as_bytes(), b"Connection: close\r\n\r\n", body].concat())?;
    // SeaweedFS sometimes keeps the connection open, so reading to its end would hang.
    read_message(&mut socket, !head.starts_with("HEAD"))
}

/// Reads the head of a request or response, and the body that `Content-Length` announces.
pub(super) fn read_message(from: &mut impl BufRead, has_body: bool) -> Result<(String, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(from.read_line(&mut head)? > 0, "the HTTP message is incomplete");
    }
    let lowercase = head.to_ascii_lowercase();
    ensure!(!lowercase.contains("\ntransfer-encoding:"), "chunked bodies are not implemented");
    let size = lowercase.lines().find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; size.filter(|_| has_body).map_or(Ok(0), str::parse)?];
    from.read_exact(&mut body)?;
    Ok((head, body))
}

/// Returns `weed` from `PATH`, or installs it from conda-forge.
fn install() -> Result<PathBuf> {
    let prefix = workspace::tools().join(format!("seaweedfs-{VERSION}"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain([prefix.join("bin")]);
    if let Some(weed) = dirs.map(|dir| dir.join("weed")).find(|it| it.is_file()) {
        return Ok(weed);
    }
    ensure!(workspace::has("micromamba"), "install micromamba, or `weed` of SeaweedFS {VERSION}");
    let mut create = workspace::command("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    workspace::run(create.arg("--prefix").arg(&prefix).arg(format!("seaweedfs={VERSION}")))?;
    Ok(prefix.join("bin/weed"))
}
