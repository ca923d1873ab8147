//! URLs, object keys and manifests.

use std::fs;

use alluvium_record_format::{Codec, compress};
use alluvium_tiered::{Bucket, ObjectKind, SegmentKey};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::fixture::{Fixture, count_objects};

fn zstd(bytes: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    compress(Codec::Zstd, None, bytes, &mut frame).unwrap();
    frame
}

/// Rewrites a segment in compressed chunks, and returns its manifest.
fn compress_segment(it: &Fixture, index: usize, chunk_bytes: usize) -> Value {
    let (log, manifest) = (it.path(index, ObjectKind::Log), it.path(index, ObjectKind::Manifest));
    let frames: Vec<_> = fs::read(&log).unwrap().chunks(chunk_bytes).map(zstd).collect();
    fs::write(log, frames.concat()).unwrap();
    let int = |value: usize| u32::try_from(value).unwrap().to_be_bytes();
    let (mut table, (last, others)) = (int(frames.len()).to_vec(), frames.split_last().unwrap());
    if let Some(base) = others.iter().map(Vec::len).min() {
        table.extend(int(base).into_iter().chain([2]));
        table.extend(others.iter().flat_map(|frame| int(frame.len() - base).into_iter().skip(2)));
    }
    table.extend(int(last.len()));
    let mut json: Value = serde_json::from_slice(&fs::read(&manifest).unwrap()).unwrap();
    (json["compression"], json["encryption"]) = (true.into(), Value::Null);
    json["chunkIndex"] = json!({
        "type": "variable",
        "originalChunkSize": chunk_bytes,
        "originalFileSize": it.segment(index).size_bytes,
        "transformedChunks": BASE64_STANDARD.encode(zstd(&table)),
    });
    fs::write(manifest, json.to_string()).unwrap();
    json
}

#[test]
fn compressed_chunks_are_read() {
    let it = Fixture::remote(3);
    let original = fs::read(it.path(0, ObjectKind::Log)).unwrap();
    for (index, chunk_bytes) in [1000, original.len() / 5, 4 << 20].into_iter().enumerate() {
        compress_segment(&it, index, chunk_bytes);
    }
    it.assert_committed(0..30);
    assert_eq!(it.bucket.read_range(&it.segment(0).key, 999..3001).unwrap(), original[999..3001]);
}

#[test]
fn encrypted_malformed_and_oversized_manifests_are_refused() {
    let it = Fixture::remote(1);
    let valid = compress_segment(&it, 0, 1000);
    let bomb = BASE64_STANDARD.encode(zstd(&vec![0; 8 << 20]));
    for (member, value, cause) in [
        ("/encryption", json!({ "aad": "" }), "encrypted"),
        ("/version", json!("2"), "version"),
        ("/version", json!(" ".repeat(1 << 20)), "expected at most"),
        ("/compression", json!(false), "compression"),
        ("/chunkIndex/originalChunkSize", json!(0), "originalChunkSize"),
        ("/chunkIndex/originalChunkSize", json!(999), "chunk 0"),
        ("/chunkIndex/originalFileSize", json!(-1), "originalFileSize"),
        ("/chunkIndex/originalFileSize", json!(i32::MAX), "exceed the limit"),
        ("/chunkIndex/transformedChunks", json!(bomb), "transformedChunks"),
        ("/segmentIndexes/leaderEpoch/size", json!(i64::MAX), "exceed the limit"),
        ("/segmentIndexes/offset/position", json!(8), "offset"),
        ("/remoteLogSegmentMetadata/endOffset", json!(-1), "offset range"),
    ] {
        let mut json = valid.clone();
        *json.pointer_mut(member).unwrap() = value;
        fs::write(it.path(0, ObjectKind::Manifest), json.to_string()).unwrap();
        let error = it.read_error();
        assert!(error.contains(cause), "{member}: {error}");
    }
}

#[test]
fn keys_round_trip() {
    let name =
        "a-b.c--Z6vvmajTWKDBUTV6SQA-Q/42/00000000000000000007-adh9f8BMS4anaUnD8KWfWg.indexes";
    let (key, kind) = SegmentKey::parse(name).unwrap();
    assert_eq!(
        (&*key.partition.topic, key.start_offset.get(), kind),
        ("a-b.c", 7, ObjectKind::Indexes)
    );
    for (valid, invalid) in [("a-b.c", ".."), ("/42", "/+42"), ("007", "7"), ("xes", "xes#1")] {
        assert_eq!(SegmentKey::parse(&name.replace(valid, invalid)), None);
    }
}

#[test]
fn deletion_removes_staging_files_but_no_foreign_object() {
    let it = Fixture::remote(1);
    let staged = it.path(0, ObjectKind::Log).with_extension("log#1");
    fs::write(&staged, "").unwrap();
    for number in 0..2000 {
        fs::write(staged.with_file_name(format!("{number}.log")), "").unwrap();
    }
    let bucket = Bucket::open(&format!("file://{}/", it.remote.path().display())).unwrap();
    assert_eq!(count_objects(&bucket), 2003);
    bucket.delete_all(&*it.catalog).unwrap();
    assert_eq!((count_objects(&bucket), staged.exists()), (2000, false));
}

#[test]
fn invalid_urls_are_refused_without_echoing_credentials() {
    let options = (Bucket::options().set("endpoint", "http://127.0.0.1:0"))
        .set("access_key_id", "dummy")
        .set("secret_access_key", "hunter2");
    for (url, cause) in [
        ("s3://me:hunter2@bucket/logs", "credentials"),
        ("s3://me:a/hunter2@bucket", "credentials"),
        ("s3://bucket?sig=hunter2", "credentials"),
        ("s3:/me:hunter2@bucket", "such as"),
        ("s3://", "bucket name"),
        ("ftp://bucket", "must be a path"),
        ("file://relative", "absolute"),
        ("", "such as"),
    ] {
        let text = format!("{:?} {options:?}", options.open(url).unwrap_err());
        assert!(text.contains(cause) && !text.contains("hunter2"), "{text}");
    }
}
