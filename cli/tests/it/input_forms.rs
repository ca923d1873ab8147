//! Renamed files, standard input, and arguments that belong to another command.

use std::fs::File;

use crate::fixture::{EPOCHS, Host, batch, file};
use crate::process::command;

#[test]
fn verify_reads_renamed_segments_and_standard_input() {
    let (host, name) = (Host::new(), "00000000000000000007.log.bak");
    host.write(name, batch(7));
    for code in [0, 1] {
        host.exits(code, &format!("verify {name}"));
        let input = File::open(host.path(name)).unwrap();
        let output = command(host.0.path(), &["verify", "-"]).stdin(input).output().unwrap();
        assert_eq!(output.status.code(), Some(code));
        host.edit(name, |log| log[70] ^= 1);
    }
}

#[test]
fn errors_name_the_command_that_takes_the_argument() {
    let host = Host::new();
    host.refuses(&format!("dump --files {}", file(0, "log")), "`alluvium dump-log`");
    host.refuses(&format!("epochs {EPOCHS}"), "`alluvium dump`");
}
