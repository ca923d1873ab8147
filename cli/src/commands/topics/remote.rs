//! Lists the topics in a bucket.

use std::cmp::Reverse;

use alluvium_tiered::archive::TopicInfo;
use serde_json::{Value, json};

use super::TopicsArgs;
use crate::bucket::{Incarnations, open_log, report_damage};
use crate::columns::{self, cell};
use crate::console::Console;
use crate::error::CliError;
use crate::readable::Bytes;

pub(super) fn run(url: &str, args: &TopicsArgs, console: &mut Console) -> Result<(), CliError> {
    let (view, ids) = args.bucket.select(url, &args.topic, Incarnations::All, console)?;
    let mut topics = Vec::new();
    for ids in ids.chunk_by(|a, b| (&a.topic, a.topic_id) == (&b.topic, b.topic_id)) {
        let (mut bytes, mut newest) = (0, (None, TopicInfo::default()));
        for id in ids {
            let Some(log) = report_damage(open_log(&view, id, console), console)? else {
                continue;
            };
            let time = log.generation().map(|it| it.1);
            bytes += log.size_bytes();
            if time >= newest.0 {
                newest = (time, log.topic());
            }
        }
        topics.push((ids, bytes, newest.1));
    }
    topics.sort_by_key(|it| Reverse(it.1));
    let mut rows = Vec::new();
    for (ids, bytes, TopicInfo { partitions, replication_factor, config, .. }) in topics {
        let (name, id, pairs) =
            (&ids[0].topic, ids[0].topic_id.to_string(), config.iter().flatten());
        if args.json {
            let pairs =
                pairs.map(|(key, value)| (key, json!({ "value": value, "source": "topic" })));
            let object = json!({
                "topic": name, "topic_id": id, "bytes": bytes, "partitions": partitions,
                "replication_factor": replication_factor, "config": pairs.collect::<Value>(),
                "stored_partitions": ids.iter().map(|it| it.partition).collect::<Value>(),
                "config_unknown": config.is_none().then_some("the bucket has no config for it"),
            });
            console.print(format_args!("{object}\n"));
            continue;
        }
        let mut pairs: Vec<_> = pairs.map(|(key, value)| format!("{key}={value}")).collect();
        pairs.extend(config.is_none().then(|| "(unknown)".to_owned()));
        let (size, stored) = (Bytes(bytes).to_string(), ids.len().to_string());
        rows.push([
            name.clone(),
            id,
            size,
            stored,
            cell(partitions),
            cell(replication_factor),
            pairs.join(" "),
        ]);
    }
    let headings = ["topic", "id", ">size", ">stored", ">partitions", ">replicas", "topic config"];
    columns::print(headings, rows, console)
}
