//! Backups against the documented refusals of S3 and GCS.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::server::{Server, serve};

struct Site {
    server: Server,
    dir: TempDir,
    env: Vec<(&'static str, &'static str)>,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("d/t-0")).unwrap();
        fs::write(dir.path().join(format!("d/t-0/{:020}.log", 0)), testkit::three_batches())
            .unwrap();
        let env = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "GOOGLE_BEARER_TOKEN"]
            .map(|it| (it, "dummy"));
        Self { server: Server::start(), dir, env: env.into() }
    }

    #[track_caller]
    fn exits(&self, code: i32, line: &str) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_alluvium"));
        command
            .env_clear()
            .envs(["AWS_ENDPOINT_URL", "GOOGLE_BASE_URL"].map(|it| (it, &self.server.url)));
        let output = command
            .envs(self.env.clone())
            .current_dir(&self.dir)
            .args(line.split(' '))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

#[test]
fn uploads_have_a_checksum_unless_it_is_disabled() {
    for is_sent in [true, false] {
        let mut site = Site::new();
        site.env.extend((!is_sent).then_some(("AWS_CHECKSUM_ALGORITHM", "none")));
        site.server.set(move |it, _| {
            (it.method == "PUT" && it.headers.contains("x-amz-checksum-") != is_sent)
                .then_some((400, ""))
        });
        site.exits(0, "backup d s3://b/p");
    }
}

#[test]
fn an_interrupted_upload_resumes_without_replacing_an_object() {
    let mut site = Site::new();
    site.env.push(("SERVICE_ACCOUNT", "kafka"));
    site.server.set(|it, _| it.target.ends_with("manifest").then_some((403, "")));
    site.exits(2, "backup d gs://b/p");
    site.server.set(|_, _| None);
    site.exits(0, "backup d gs://b/p");
    site.exits(0, "restore gs://b/p r");
}

#[test]
fn a_conditional_put_survives_a_lost_answer_and_a_conflict() {
    for status in [500, 409] {
        let (site, mut seen) = (Site::new(), BTreeSet::new());
        site.server.set(move |it, objects| {
            let is_first = it.headers.contains("if-none-match") && seen.insert(it.target.clone());
            if is_first && status == 500 {
                serve(it, objects);
            }
            is_first.then_some((status, ""))
        });
        site.exits(0, "backup d s3://b/p");
        site.exits(0, "verify s3://b/p");
    }
}

#[test]
fn throttling_is_retried_more_than_ten_times() {
    let (site, mut refusals) = (Site::new(), 0..11);
    site.server.set(move |_, _| refusals.next().map(|_| (503, "")));
    site.exits(0, "backup d s3://b/p");
}

#[test]
fn an_archived_object_is_reported_by_the_next_backup() {
    let site = Site::new();
    site.exits(0, "backup d s3://b/p");
    site.server.set(|it, _| {
        it.target.contains(".log").then_some((403, "<Code>InvalidObjectState</Code>"))
    });
    for (code, line) in [(1, "backup d s3://b/p"), (2, "restore s3://b/p r")] {
        assert!(site.exits(code, line).contains("archive storage class"), "{line}");
    }
}

#[test]
fn gcs_exchanges_a_federated_identity_for_a_token() {
    let mut site = Site::new();
    let config = json!({
        "type": "external_account", "audience": "pool", "subject_token_type": "jwt",
        "token_url": format!("{}/sts", site.server.url), "credential_source": { "file": "jwt" },
        "service_account_impersonation_url": format!("{}/iam", site.server.url),
    });
    fs::write(site.dir.path().join("config"), config.to_string()).unwrap();
    fs::write(site.dir.path().join("jwt"), "first\n").unwrap();
    site.env = vec![("GOOGLE_APPLICATION_CREDENTIALS", "config")];
    site.server.set(|it, _| match &*it.target {
        "/sts" if it.body.ends_with(b"subject_token=first") => {
            Some((200, r#"{"access_token":"second"}"#))
        }
        "/iam" if it.headers.contains("bearer second") => Some((200, r#"{"accessToken":"third"}"#)),
        _ => (!it.headers.contains("bearer third")).then_some((401, "")),
    });
    site.exits(0, "backup d gs://b/p");
}

#[test]
fn a_lease_that_a_rival_has_overwritten_stops_the_run() {
    let (site, mut rival) = (Site::new(), None);
    site.server.set(move |it, objects| {
        let is_lease = it.method == "PUT" && it.target.ends_with("lease");
        let first = is_lease.then(|| rival.get_or_insert_with(|| it.body.clone()).clone())?;
        it.target.contains("4.lease").then(|| {
            objects.insert(it.target.clone(), first);
            (200, "")
        })
    });
    site.exits(0, "backup d s3://b/p");
    assert!(site.exits(2, "backup d s3://b/p").contains("has taken the lease"));
}

#[test]
fn a_server_without_conditional_writes_works_once_they_are_disabled() {
    let mut site = Site::new();
    site.server.set(|it, _| {
        it.headers.contains("if-none-match").then_some((400, "<Code>NotImplemented</Code>"))
    });
    assert!(site.exits(2, "backup d s3://b/p").contains("AWS_CONDITIONAL_PUT=disabled"));
    site.env.push(("AWS_CONDITIONAL_PUT", "disabled"));
    site.exits(0, "backup d s3://b/p");
}
