//! Kafka's command-line tools against the broker.

use std::io::Write;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::kafka::Kafka;

use super::suite::{Checks, Suite};

/// Kafka's tools as class, arguments and expected output. `@` is the bootstrap address.
const TOOLS: [(&str, &str, &str); 8] = [
    (
        "org.apache.kafka.tools.TopicCommand",
        "--bootstrap-server @ --create --topic tools --partitions 1 --config retention.ms=-1",
        "Created topic tools",
    ),
    ("org.apache.kafka.tools.ConsoleProducer", "--bootstrap-server @ --topic tools", ""),
    (
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "--bootstrap-server @ --topic tools --partition 0 --offset earliest --max-messages 2 --timeout-ms 20000",
        "from a console",
    ),
    (
        "org.apache.kafka.tools.GetOffsetShell",
        "--bootstrap-server @ --topic tools --time -1",
        "tools:0:2",
    ),
    (
        "org.apache.kafka.tools.ConfigCommand",
        "--bootstrap-server @ --entity-type topics --entity-name tools --alter --add-config max.message.bytes=2000",
        "Completed updating config",
    ),
    (
        "org.apache.kafka.tools.TopicCommand",
        "--bootstrap-server @ --describe --topic tools",
        "max.message.bytes=2000",
    ),
    (
        "org.apache.kafka.tools.LogDirsCommand",
        "--bootstrap-server @ --describe --topic-list tools",
        "\"partition\":\"tools-0\"",
    ),
    (
        "org.apache.kafka.tools.BrokerApiVersionsCommand",
        "--bootstrap-server @",
        "Produce(0): 0 to 13",
    ),
];

const CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
const GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";

/// Like [`TOOLS`]. Both partitions of `minutes` hold the values 0 to 2, one minute apart.
const GROUP_TOOLS: [(&str, &str, &str); 6] = [
    (
        CONSUMER,
        "--bootstrap-server @ --topic minutes --from-beginning --max-messages 6",
        "0 1 2 0 1 2",
    ),
    (
        CONSUMER,
        "--bootstrap-server @ --topic minutes --group console --from-beginning --max-messages 6",
        "0 1 2 0 1 2",
    ),
    (GROUPS, "--bootstrap-server @ --describe --group console", "console minutes 1 3 3 0"),
    (
        GROUPS,
        "--bootstrap-server @ --group console --topic minutes --reset-offsets --to-datetime 2020-01-01T00:00:30.000 --execute",
        "console minutes 1 1",
    ),
    (CONSUMER, "--bootstrap-server @ --topic minutes --group console --max-messages 4", "1 2 1 2"),
    (GROUPS, "--bootstrap-server @ --list", "console"),
];

/// Returns the number of checks.
pub(super) const fn listed() -> usize {
    TOOLS.len() + GROUP_TOOLS.len()
}

/// Runs the topic, config and log directory tools.
pub(super) fn topics(suite: Suite<'_>, kafka: &Kafka) -> Checks {
    run(suite, kafka, &TOOLS)
}

/// Runs `kafka-console-consumer` and `kafka-consumer-groups` with their default client configs.
pub(super) fn groups(suite: Suite<'_>, kafka: &Kafka) -> Checks {
    let filled = suite.driver(&["create", "2", "minutes"]).and_then(|_| {
        ["0", "1", "2"].iter().try_for_each(|n| suite.driver(&["round", "minutes", n]).map(drop))
    });
    if filled.is_err() {
        return vec![("a topic for the group tools".to_owned(), filled)];
    }
    run(suite, kafka, &GROUP_TOOLS)
}

fn run(suite: Suite<'_>, kafka: &Kafka, tools: &[(&str, &str, &str)]) -> Checks {
    let check = |&(class, args, expected): &(&str, &str, &str)| {
        let args = args.replace('@', suite.target.bootstrap);
        let result = output(kafka, class, &args.split(' ').collect::<Vec<_>>()).and_then(|out| {
            let words = out.split_whitespace().collect::<Vec<_>>().join(" ");
            ensure!(words.contains(expected), "no `{expected}` in: {out}");
            Ok(())
        });
        (format!("{} {args}", class.rsplit('.').next().unwrap_or(class)), result)
    };
    tools.iter().map(check).collect()
}

/// Runs a tool with two lines of input and a time limit, and returns its output.
pub(super) fn output(kafka: &Kafka, class: &str, args: &[&str]) -> Result<String> {
    let mut command = workspace::command("timeout");
    command.args(["120", "java"]).args(kafka.java(class).get_args()).args(args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot start java")?;
    let mut input = child.stdin.take().context("no pipe")?;
    // Ignore errors: a tool that takes no input may have closed the pipe.
    input.write_all(b"from a console 1\nfrom a console 2\n").ok();
    drop(input);
    let done = child.wait_with_output().context("cannot wait for java")?;
    let out = String::from_utf8_lossy(&done.stdout).into_owned();
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{}: {out} {errors}", done.status);
    Ok(out)
}
