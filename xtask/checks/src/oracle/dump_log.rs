//! Compares `dump-log` with Kafka's tool for every flag and decoder, and `groups` with the broker.

mod disk;
mod synthetic;

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;
use xtask::workspace::{self, entries, name};
use xtask_rig::kafka::{DumpTool, Kafka, Printed};
use xtask_rig::tally::{Tally, same_text};

use crate::conformance::Alluvium;

/// Each internal log, its decoder, and text that shows that the workload reached it.
const DECODERS: [(&str, &str, &str); 5] = [
    ("__consumer_offsets-0", "--offsets-decoder", "ownedPartitions"),
    ("__transaction_state-0", "--transaction-log-decoder", "transactionPartitions"),
    ("__cluster_metadata-0", "--cluster-metadata-decoder", "Snapshot end offset"),
    ("__remote_log_metadata-0", "--remote-log-metadata-decoder", "COPY_SEGMENT_FINISHED"),
    ("__share_group_state-0", "--share-group-state-decoder", "deliveryState"),
];

/// The flags that are run over all files of every partition.
const FLAGS: [&str; 9] = [
    "",
    "--deep-iteration",
    "--print-data-log",
    "--skip-record-metadata",
    "--print-data-log --skip-record-metadata",
    "--verify-index-only",
    "--index-sanity-check",
    "--max-bytes 700",
    "--max-message-size 100000",
];

/// Valid and invalid command lines. `@` is a segment, and `%` is the package of Kafka's decoders.
const COMMAND_LINES: [&str; 34] = [
    "--files=@",
    "-files @ -deep-iteration",
    "-files=@ -max-bytes=900",
    "--files @,@,,",
    "--files ,@",
    "--files= @",
    "stray --files @ words -",
    "--files @ -- --print-data-log",
    "--files @ --deep-iteration --deep-iteration",
    "--files @ --deep-iteration=false",
    "--files @ --max-bytes +900",
    "--files @ --max-bytes 0",
    "--files missing.txt,data/orders-0,@",
    "--key-decoder-class --files @",
    "--key-decoder-class -files @",
    "--files @ --value-decoder-class",
    "--files @ --value-decoder-class=",
    "--files @ --key-decoder-class %.StringDecoder",
    "--files @ --key-decoder-class %.IntegerDecoder --value-decoder-class=%.LongDecoder",
    "--files @ --value-decoder-class %.DefaultDecoder",
    "--files @ --cluster-metadata-decoder --offsets-decoder",
    "--files @ --share-group-state-decoder --remote-log-metadata-decoder",
    "--files @ --cluster-metadata-decoder --value-decoder-class com.example.Unused",
    "--files @ --key-decoder-class %.LongDecoder",
    "--files @ --value-decoder-class com.example.Missing",
    "--files data/__cluster_metadata-0/00000000000000000000.log --offsets-decoder",
    "--files @ --files @",
    "--files @ --deep",
    "--files @ --max-bytes -1",
    "--files @ --max-bytes 2147483648",
    "--files 00000000000000000007.log",
    "--files",
    "--deep-iteration",
    "--help",
];

/// Runs the comparison. Leaves the disk in `data` and Kafka's answers in `expected`.
pub(super) fn check(kafka: &Kafka, work: &Path, tally: &mut Tally) -> Result<()> {
    workspace::empty_dir(work)?;
    let expected = work.join("expected");
    fs::create_dir(&expected)?;
    let groups = disk::make(kafka, work)?;
    fs::write(expected.join("groups.txt"), &groups)?;
    synthetic::make(&work.join("synthetic"))?;

    let alluvium = Alluvium::build()?;
    let mut tool = DumpTool::start(kafka, work)?;
    let mut run = |line: &str| -> Result<Printed> {
        let args: Vec<_> = line.split_whitespace().collect();
        let theirs = tool.run_args(&args)?;
        tally.check(&format!("dump-log {line:.160}"), compare(&alluvium, work, &args, &theirs));
        Ok(theirs)
    };
    for (partition, decoder, evidence) in DECODERS {
        let files = file_list(work, partition)?;
        for flags in FLAGS {
            run(&format!("{decoder} {flags} --files {files}"))?;
        }
        let text = String::from_utf8(run(&format!("{decoder} --files {files}"))?.stdout)?;
        ensure!(text.contains(evidence), "the dump of {partition} lacks `{evidence}`");
        fs::write(expected.join(format!("{}.txt", &decoder[2..])), text)?;
        let synthetic = run(&format!("{decoder} --files synthetic/{partition}/0.log"))?;
        ensure!(synthetic.code == 0, "Kafka cannot dump {partition}: {}", synthetic.stderr);
    }
    for partition in entries(&work.join("data"))?.iter().filter(|path| path.is_dir()) {
        for flags in FLAGS {
            run(&format!("{flags} --files {}", file_list(work, &name(partition))?))?;
        }
    }
    for line in COMMAND_LINES {
        let line = line.replace('@', "data/orders-0/00000000000000000000.log");
        run(&line.replace('%', "org.apache.kafka.tools.api"))?;
    }
    tally.check("groups", compare_groups(&alluvium, work, &groups));
    Ok(())
}

fn file_list(work: &Path, partition: &str) -> Result<String> {
    let files = entries(&work.join("data").join(partition))?;
    let paths = files.iter().map(|file| format!("data/{partition}/{}", name(file)));
    Ok(paths.collect::<Vec<_>>().join(","))
}

/// Requires the same exit code and, unless Kafka's tool fails, the same standard output.
fn compare(alluvium: &Alluvium, work: &Path, args: &[&str], theirs: &Printed) -> Result<()> {
    let ours = alluvium.output(work, &[&["dump-log"], args].concat())?;
    if args == ["--help"] {
        let help = String::from_utf8(ours.stdout)?;
        let words = theirs.stderr.lines().filter_map(|line| line.split(' ').next());
        let flags: Vec<_> = words.filter(|it| it.starts_with("--") && !it.ends_with('-')).collect();
        ensure!(!flags.is_empty() && flags.iter().all(|it| help.contains(it)), "{flags:?}");
        return Ok(());
    }
    let (status, code) = (ours.status, theirs.code);
    ensure!(status.code() == Some(code), "{status}, expected {code}: {:.200}", theirs.stderr);
    if code != 0 {
        ensure!(!ours.stderr.is_empty(), "nothing on stderr");
        return Ok(());
    }
    same_text(&without_hashes(&ours.stdout)?, &without_hashes(&theirs.stdout)?)
}

/// Removes the identity hashes that `DefaultDecoder` prints, which are arbitrary.
fn without_hashes(text: &[u8]) -> Result<Vec<u8>> {
    let mut parts: Vec<_> = str::from_utf8(text)?.split(": [B@").collect();
    for part in &mut parts[1..] {
        *part = part.trim_start_matches(|digit: char| digit.is_ascii_hexdigit());
    }
    Ok(parts.join(": [B@").into_bytes())
}

fn compare_groups(alluvium: &Alluvium, work: &Path, theirs: &[u8]) -> Result<()> {
    let mut ours = String::new();
    for line in String::from_utf8(alluvium.stdout(work, &["groups", "--json", "data"])?)?.lines() {
        let group: Value = serde_json::from_str(line)?;
        let (id, first) = (group["group"].as_str().unwrap_or_default(), &group["offsets"][0]);
        writeln!(ours, "{id} {} {}", first["offset"], first["lag"])?;
    }
    same_text(ours.as_bytes(), theirs)
}
