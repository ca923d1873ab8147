//! The cloud features of the executable.

mod refusals;
mod server;

use std::process::Command;

#[test]
fn each_feature_enables_its_url_scheme() {
    // Without a bucket name, no client is constructed.
    for url in ["s3://", "gs://", "az://"] {
        let output =
            Command::new(env!("CARGO_BIN_EXE_alluvium")).args(["stat", url]).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains("bucket name"), "{stderr}");
    }
}
