//! The S3 client, against a mock server on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use alluvium_log_manager::{Offset, Uuid};
use alluvium_tiered::{Bucket, PartitionId, SegmentKey};

#[test]
fn a_server_error_is_retried_and_echoed_credentials_are_removed() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = (Bucket::options()
        .set("aws_endpoint", format!("http://{}", listener.local_addr().unwrap())))
    .set("aws_access_key_id", "dummy-id")
    .set("aws_secret_access_key", "dummy-secret")
    .set("aws_session_token", "dummy-token");
    let server = thread::spawn(move || {
        ["503 Slow Down", "403 Forbidden"].map(|status| {
            let (mut socket, _) = listener.accept().unwrap();
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let request: String = lines.take_while(|line| !line.is_empty()).collect();
            let body = format!("dummy-id <Error><Code>AccessDenied</Code>{request}</Error>");
            write!(socket, "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}").unwrap();
            request
        })
    });
    let bucket = options.open("s3://bucket/logs/").unwrap();
    let key = SegmentKey::random(PartitionId::new("t", Uuid::default(), 0), Offset::new(0));
    let text = format!("{:?} {bucket:?}", bucket.manifest(&key).unwrap_err());
    assert!(text.contains("AccessDenied") && !text.contains("dummy"), "{text}");
    let [_, request] = server.join().unwrap();
    assert!(request.starts_with("GET /bucket/logs/t-") && request.contains("dummy-token"));
}
