//! Prints the commands that prepare a running Kafka for a restore, or complete one.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};

use alluvium_tiered::archive::{ArchiveError, Findings, GroupOffsets, RestoreSource, SavedTopic};
use clap::ValueEnum;
use shlex::{QuoteError, try_quote};

/// What a script does.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Script {
    /// Create the topics, before the restore
    Topics,
    /// Set the groups' offsets to those of the backup, after the restore
    Commits,
}

const PREAMBLE: &str = "set -e\n: \"${BOOTSTRAP_SERVER:=localhost:9092}\"";

const SERVER: &str = concat!(
    r#"--bootstrap-server "$BOOTSTRAP_SERVER" "#,
    r#"${COMMAND_CONFIG:+--command-config "$COMMAND_CONFIG"}"#
);

/// Defines `reset GROUP [TOOL]`, which takes the offsets on its input. Kafka's tools read their
/// file twice, and exit with 0 after an error.
const RESET: &str = r#"plan=$(mktemp)
trap 'rm -f "$plan"' EXIT
reset() {
  cat >"$plan"
  result=$("${2:-kafka-consumer-groups.sh}" {server} \
    "--group=$1" --reset-offsets --execute --from-file "$plan" 2>&1) || result="Error: $result"
  printf '%s\n' "$result"
  case $result in *Error:*) exit 1 ;; esac
}
"#;

impl Script {
    /// Returns the whole script.
    pub(super) fn render(
        self,
        source: &RestoreSource,
        findings: &mut Findings,
    ) -> Result<String, ArchiveError> {
        let mut script = format!("{PREAMBLE}\n");
        match self {
            Self::Topics => {
                script.extend(source.topics(findings)?.iter().map(create).map(or_warning));
            }
            Self::Commits => {
                script += &RESET.replace("{server}", SERVER);
                script.extend(source.group_offsets(findings)?.iter().map(reset).map(or_warning));
            }
        }
        Ok(script)
    }
}

/// Replaces a command that the shell cannot express, so that the other commands still run.
fn or_warning(command: Result<String, QuoteError>) -> String {
    let warning = "echo 'alluvium: skipping a group ID or topic config with a NUL character' >&2\n";
    command.unwrap_or_else(|_nul| warning.to_owned())
}

fn create(topic: &SavedTopic) -> Result<String, QuoteError> {
    let mut words = vec![
        format!("kafka-topics.sh {SERVER} --create --if-not-exists --topic={}", topic.name),
        format!("--partitions {}", topic.partitions),
    ];
    words.extend(topic.replication_factor.map(|it| format!("--replication-factor {it}")));
    for (key, value) in &topic.config {
        words.push(format!("--config {}", try_quote(&format!("{key}={value}"))?));
    }
    Ok(words.join(" ") + " </dev/null\n")
}

fn reset(group: &GroupOffsets) -> Result<String, QuoteError> {
    let lines: Vec<_> =
        group.offsets.iter().map(|(key, at)| format!("{},{},{at}\n", key.0, key.1)).collect();
    let tool = if group.is_share_group { " kafka-share-groups.sh" } else { "" };
    Ok(format!("reset {}{tool} <<'END'\n{}END\n", try_quote(&group.group)?, lines.concat()))
}

/// Returns whether a command line, valid or not, asks for a script.
pub(crate) fn prints_script(args: &[OsString]) -> bool {
    let is_flag = |it: &OsString| it.to_string_lossy().split('=').next() == Some("--print");
    args.iter().skip_while(|it| *it != "restore").any(is_flag)
}

/// Ends the script with the command's exit code, because a pipeline reports only the shell's.
pub(crate) fn fail_script(code: u8) {
    let mut stdout = std::io::stdout().lock();
    if !stdout.is_terminal() {
        // If the shell has gone, so has the need.
        let _ = writeln!(stdout, "exit {code}");
    }
}
