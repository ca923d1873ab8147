//! Sums the bytes per system call in `strace` output.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// Returns whether `strace` works here, and otherwise prints why the test is skipped.
pub fn is_available() -> bool {
    let status = Command::new("strace").args(["-o", "/dev/null", "true"]).status();
    let works = status.as_ref().is_ok_and(std::process::ExitStatus::success);
    if !works {
        crate::skip_without("strace", &format!("strace does not work here: {status:?}"));
    }
    works
}

/// Adds up what calls returned, in lines as `7 sendfile(4, 5, [0] => [9], 9) = 9` and
/// `7 <... read resumed>"..", 9) = 9`.
///
/// A `sendfile` to `/dev/null` only fills the page cache, so it counts as `load`. The trace needs
/// `-y` to show that.
pub fn bytes_by_call(trace: &str) -> BTreeMap<String, u64> {
    let (mut bytes, mut loading) = (BTreeMap::new(), BTreeSet::new());
    for line in trace.lines() {
        let (pid, line) = line.split_once(' ').unwrap_or_default();
        let line = line.trim_start();
        if line.starts_with("sendfile(") && line.contains("</dev/null") {
            loading.insert(pid);
        }
        let Some((call, returned)) = line.rsplit_once(" = ") else { continue };
        let is_load = loading.remove(pid);
        let Some(Ok(count)) = returned.split(' ').next().map(str::parse::<u64>) else { continue };
        let call = call.strip_prefix("<... ").unwrap_or(call);
        let name = if is_load { "load" } else { call.split(['(', ' ']).next().unwrap_or_default() };
        *bytes.entry(name.to_owned()).or_default() += count;
    }
    bytes
}

#[test]
fn calls_are_added_up_by_name() {
    let trace = "7 sendfile(4, 5, [0] => [9], 9) = 9\n8 read(3,  <unfinished ...>\n\
                 8 <... read resumed>\"a = b\", 9)    = 5\n7 sendfile(4, 5, [9], 9) = -1 EAGAIN\n\
                 7 sendfile(4, 5, [9] => [10], 1) = 1\n7 +++ exited with 0 +++\n";
    let expected = BTreeMap::from([("read".to_owned(), 5), ("sendfile".to_owned(), 10)]);
    assert_eq!(bytes_by_call(trace), expected);
}

#[test]
fn an_interleaved_load_is_not_a_send() {
    let trace = "7 sendfile(6</dev/null>, 5, [0] <unfinished ...>\n8 sendfile(4, 5, [0], 2) = 2\n\
                 7 <... sendfile resumed> => [9], 9) = 9\n7 sendfile(4, 5, [0], 1) = 1\n";
    let expected = BTreeMap::from([("load".to_owned(), 9), ("sendfile".to_owned(), 3)]);
    assert_eq!(bytes_by_call(trace), expected);
}
