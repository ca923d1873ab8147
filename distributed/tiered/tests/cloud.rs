//! The S3 client, against a mock server on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::ops::Range;
use std::thread::{self, JoinHandle};

use alluvium_log_manager::Offset;
use alluvium_record_format::Uuid;
use alluvium_tiered::{Bucket, BucketOptions, PartitionId, SegmentKey};

/// Answers `N` requests and returns them. `respond` receives the number and text of each.
fn serve<const N: usize>(
    respond: fn(usize, &str) -> String,
) -> (BucketOptions, String, JoinHandle<[String; N]>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = Bucket::options()
        .set("aws_endpoint", format!("http://{address}"))
        .set("aws_access_key_id", "dummy-id")
        .set("aws_secret_access_key", "dummy-secret")
        .set("aws_session_token", "dummy-token");
    let server = thread::spawn(move || {
        std::array::from_fn(|number| {
            let (mut socket, _) = listener.accept().unwrap();
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let request: String = lines.take_while(|line| !line.is_empty()).collect();
            socket.write_all(respond(number, &request).as_bytes()).unwrap();
            request
        })
    });
    (options, address, server)
}

fn response(status: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
}

/// Returns a page of a listing, which continues if the page is full.
fn page(keys: Range<u32>) -> String {
    let token = "<NextContinuationToken>next</NextContinuationToken>";
    let token = if keys.len() == 1000 { token } else { "" };
    let fields = "<Size>1</Size><LastModified>2025-01-01T00:00:00Z</LastModified>";
    let objects: Vec<_> =
        keys.map(|it| format!("<Contents><Key>{it}</Key>{fields}</Contents>")).collect();
    response("200 OK", &format!("<ListBucketResult>{}{token}</ListBucketResult>", objects.concat()))
}

fn truncated_page() -> String {
    page(0..9)[..300].into()
}

fn list(options: &BucketOptions) -> Result<Vec<u32>, String> {
    let (bucket, mut keys) = (options.open("s3://bucket").unwrap(), Vec::new());
    let listed = bucket.list("", |key, _| {
        keys.push(key.parse().unwrap());
        Ok(())
    });
    listed.map(|()| keys).map_err(|error| error.to_string())
}

#[test]
fn a_truncated_listing_is_retried_and_visits_each_key_once() {
    let (options, ..) = serve::<5>(|number, request| match number {
        0 => response("200 OK", "<ListBucketResult><Contents>"),
        2 => truncated_page(),
        _ if request.contains("continuation-token") => page(1000..1005),
        _ => page(0..1000),
    });
    assert_eq!(list(&options), Ok((0..1005).collect()));
}

#[test]
fn a_listing_that_cannot_be_resumed_is_an_error() {
    let (always, ..) = serve::<5>(|_, _| truncated_page());
    let (deleted, ..) = serve::<3>(|number, _| match number {
        0 => page(0..1000),
        1 => truncated_page(),
        _ => page(1000..1005),
    });
    for options in [always, deleted] {
        assert!(list(&options).unwrap_err().contains("list response"));
    }
}

#[test]
fn settings_are_trimmed_or_refused_instead_of_causing_a_panic() {
    let (options, address, _) = serve::<1>(|_, _| page(0..1));
    let padded = (options.clone().set("aws_endpoint", format!("http://{address}/\r\n")))
        .set("aws_access_key_id", "dummy-id\n")
        .set("aws_session_token", "dummy-token\r");
    assert_eq!(list(&padded), Ok(vec![0]));
    for (key, value) in [("endpoint", &*address), ("region", "a b"), ("session_token", "dummy\nx")]
    {
        let error = options.clone().set(key, value).open("s3://bucket").unwrap_err().to_string();
        assert!(error.contains(key) && !error.contains(value), "{error}");
    }
}

#[test]
fn a_server_error_is_retried_and_echoed_credentials_are_removed() {
    let (options, _, server) = serve(|number, request| {
        let body = format!("dummy-id <Error><Code>AccessDenied</Code>{request}</Error>");
        response(["503 Slow Down", "403 Forbidden"][number], &body)
    });
    let bucket = options.open("s3://bucket/logs/").unwrap();
    let key = SegmentKey::random(PartitionId::new("t", Uuid::default(), 0), Offset::new(0));
    let text = format!("{:?} {bucket:?}", bucket.manifest(&key).unwrap_err());
    assert!(text.contains("AccessDenied") && !text.contains("dummy"), "{text}");
    let [_, request] = server.join().unwrap();
    assert!(request.starts_with("GET /bucket/logs/t-") && request.contains("dummy-token"));
}

#[test]
fn an_object_is_missing_only_if_its_bucket_exists() {
    fn not_found(code: &str) -> String {
        response("404 Not Found", &format!("<Error><Code>{code}</Code></Error>"))
    }
    let read = |(options, ..): (BucketOptions, String, JoinHandle<[String; 2]>)| {
        let key = SegmentKey::random(PartitionId::new("t", Uuid::default(), 0), Offset::new(0));
        options.open("s3://bucket").unwrap().manifest(&key).unwrap_err().to_string()
    };
    assert_eq!(read(serve(|_, _| not_found("NoSuchBucket"))), "bucket s3://bucket is unavailable");
    for server in [
        serve(|number, _| if number == 0 { not_found("NoSuchKey") } else { page(0..0) }),
        serve(|number, _| response(["404 Not Found", "403 Forbidden"][number], "")),
    ] {
        assert!(read(server).ends_with(".rsm-manifest is missing"));
    }
}

#[cfg(feature = "gcs")]
#[test]
fn anonymous_gcs_uploads_use_no_token() {
    use alluvium_tiered::{RemoteSegment, SegmentIndexes};

    let (_, address, server) = serve::<2>(|_, _| response("403 Forbidden", ""));
    // The static token keeps the client from asking a metadata service if this regresses.
    let options = Bucket::options()
        .set("google_base_url", format!("http://{address}"))
        .set("google_bearer_token", "dummy-token")
        .set("google_skip_signature", "true");
    let key = SegmentKey::random(PartitionId::new("t", Uuid::default(), 0), Offset::new(0));
    let (segment, log) =
        (RemoteSegment::new(key, Offset::new(0), 0), tempfile::tempfile().unwrap());
    let bucket = options.open("gs://bucket").unwrap();
    let error = bucket.upload(&segment, &log, &SegmentIndexes::default(), &mut drop).unwrap_err();
    assert!(error.to_string().contains("403"), "{error}");
    for request in server.join().unwrap() {
        assert!(request.starts_with("PUT") && !request.contains("dummy"), "{request}");
    }
}
