//! Prints the commands that prepare a running Kafka for a restore, or complete one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{IsTerminal, Write};

use alluvium_metadata::InternalLog;
use clap::ValueEnum;

use super::partition::limit;
use super::source::Source;
use crate::console::Console;
use crate::error::CliError;

/// What a script does.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Script {
    /// Create the topics, before the restore
    Topics,
    /// Set the groups' offsets to those of the backup, after the restore
    Commits,
}

const PREAMBLE: &str = "set -e\n: \"${BOOTSTRAP_SERVER:=localhost:9092}\"";

/// Defines `reset GROUP`, which takes the offsets on its input. Kafka's tool reads its file twice,
/// and exits with 0 after an error.
const RESET: &str = r#"plan=$(mktemp)
trap 'rm -f "$plan"' EXIT
reset() {
  cat >"$plan"
  result=$(kafka-consumer-groups.sh --bootstrap-server "$BOOTSTRAP_SERVER" "--group=$1" \
    --reset-offsets --execute --from-file "$plan" 2>&1) || result="Error: $result"
  printf '%s\n' "$result"
  case $result in *Error:*) exit 1 ;; esac
}
"#;

const SERVER: &str = r#"--bootstrap-server "$BOOTSTRAP_SERVER""#;

/// Prints the script only if it is complete.
pub(super) fn print(
    script: Script,
    source: &Source<'_>,
    console: &mut Console,
) -> Result<(), CliError> {
    let commands = match script {
        Script::Topics => topics(source, console)?,
        Script::Commits => commits(source, console)?,
    };
    console.print(format_args!("{PREAMBLE}\n{}", commands.concat()));
    Ok(())
}

fn topics(source: &Source<'_>, console: &mut Console) -> Result<Vec<String>, CliError> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    let own: Vec<_> =
        source.ids.iter().filter(|it| InternalLog::of_topic(&it.topic).is_none()).collect();
    for ids in own.chunk_by(|a, b| a.topic == b.topic) {
        let (first, mut copies) = (ids[0], Vec::new());
        for location in &source.locations {
            let saved = ids.iter().filter(|id| location.ids.binary_search(id).is_ok());
            let runs = saved.map(|id| (location.run_of(id).map(|it| it.0.started), *id));
            copies.extend(runs.max().map(|(time, id)| (time, location, id)));
        }
        copies.sort_by_key(|it| Reverse(it.0));
        // A node that the topic has left has an outdated config.
        let newest = copies[0].0;
        for (_, location, id) in copies.into_iter().filter(|it| it.0.is_some() == newest.is_some())
        {
            topics
                .entry((&*first.topic, ids[ids.len() - 1].partition))
                .or_default()
                .push(location.log(id, console)?);
        }
    }
    // The restore writes the commits into the cluster's own `__consumer_offsets`.
    if let Some((last, log)) = super::commits::last_offset_log(source, &mut console.capture())? {
        topics.insert((InternalLog::ConsumerOffsets.topic(), last), vec![log]);
    }
    let mut commands = Vec::new();
    for ((name, last), logs) in topics {
        let (topic, seen) = (logs[0].topic(), usize::try_from(last).unwrap_or_default() + 1);
        let mut words =
            vec![format!("kafka-topics.sh {SERVER} --create --if-not-exists --topic={name}")];
        words.push(format!("--partitions {}", topic.partitions.unwrap_or(seen).max(seen)));
        words.extend(topic.replication_factor.map(|it| format!("--replication-factor {it}")));
        if topic.partitions.is_none() {
            let text = format_args!("the backup has no partition count; using {seen}");
            console.note(name.as_ref(), None, text)?;
        }
        let mut config = topic.config.clone().unwrap_or_default();
        if InternalLog::of_topic(name).is_some() {
            config.entry("cleanup.policy".into()).or_insert_with(|| "compact".into());
        } else {
            config = super::configs::effective(name, &logs, source, console)?;
        }
        // Throttles name the old cluster's brokers.
        config.retain(|key, _| !key.ends_with(".throttled.replicas"));
        let pairs = config.iter().map(|(key, value)| quote(&format!("{key}={value}")));
        words.extend(pairs.map(|pair| format!("--config {pair}")));
        commands.push(words.join(" ") + " </dev/null\n");
    }
    Ok(commands)
}

fn commits(source: &Source<'_>, console: &mut Console) -> Result<Vec<String>, CliError> {
    let (mut ends, mut commands) = (BTreeMap::new(), vec![RESET.to_owned()]);
    for id in source.ids.iter().filter(|id| InternalLog::of_topic(&id.topic).is_none()) {
        let mut log = source.log(id, console)?;
        log.ignore_indexes();
        limit(&mut log, source.args, console)?;
        ends.insert((id.topic.clone(), id.partition), (log.topic_id(), log.offsets().end));
    }
    let mut left_out = BTreeSet::new();
    for (name, group) in super::commits::groups(source, console)? {
        left_out.extend(
            group
                .offsets
                .keys()
                .filter(|it| !ends.contains_key(it))
                .map(|it| format!("{}-{}", it.0, it.1)),
        );
        let lines = group.offsets.iter().filter_map(|(key, commit)| {
            let (topic_id, end) = ends.get(key).filter(|_| commit.offset.get() >= 0)?;
            let is_same = commit.topic_id.zip(*topic_id).is_none_or(|(old, new)| old == new);
            is_same.then(|| format!("{},{},{}\n", key.0, key.1, commit.offset.min(*end)))
        });
        let (lines, group) = (lines.collect::<Vec<_>>().concat(), quote(&name));
        commands
            .extend((!lines.is_empty()).then(|| format!("reset {group} <<'END'\n{lines}END\n")));
    }
    if !left_out.is_empty() && source.args.topic.is_empty() && !source.args.bucket.is_narrowed() {
        let names = crate::readable::some_of(left_out);
        console.report(format_args!(
            "alluvium: no backup has {names}, so their commits are left out"
        ))?;
    }
    Ok(commands)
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

/// Quotes text as one word of a POSIX shell.
fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
