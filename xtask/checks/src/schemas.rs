//! `schemas`: generates the field tables and test vectors of `alluvium-metadata`, the table of
//! config keys, and the verdicts on listeners and configs, from Kafka's jars.

mod table;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::{Kafka, VERSION};

use self::table::Schema;

/// The table of config keys. Only its first column is written by hand.
pub(crate) const KEYS: &str = "log-manager/node/src/config_def/keys.tsv";

/// Jar name prefix, schema name prefix and the generated module. The first match wins.
const MODULES: [(&str, &str, &str); 7] = [
    ("kafka-clients", "", "consumer_protocol"),
    ("kafka-group-coordinator", "Streams", "streams_group"),
    ("kafka-group-coordinator", "", "group"),
    ("kafka-metadata", "", "kraft"),
    ("kafka-share-coordinator", "", "share"),
    ("kafka-storage", "", "remote_log"),
    ("kafka-transaction-coordinator", "", "transaction"),
];

/// Writes the generated files, or with `check` compares them with the committed ones.
///
/// # Errors
///
/// Fails if Kafka is unavailable, a schema uses a feature that the codec lacks, or `check` finds
/// a difference.
pub(crate) fn run(check: bool) -> Result<()> {
    let json = workspace::output(&mut Kafka::ready()?.java("harness.Schemas"))?;
    let mut schemas: Vec<Schema> = serde_json::from_slice(&json).context("invalid schema")?;
    schemas.sort_by(|a, b| (a.api_key, &a.name).cmp(&(b.api_key, &b.name)));
    let mut modules = BTreeMap::<_, Vec<_>>::new();
    for schema in &schemas {
        let (.., module) = MODULES
            .iter()
            .find(|(jar, name, _)| schema.jar.starts_with(jar) && schema.name.starts_with(name))
            .with_context(|| format!("add {} to MODULES in {}", schema.jar, file!()))?;
        modules.entry(module).or_default().push(schema);
    }
    ensure!(modules.len() == MODULES.len(), "jars are missing: found only {:?}", modules.keys());
    for (module, schemas) in modules {
        update(&format!("metadata/src/schemas/{module}.rs"), &table::render(&schemas)?, check)?;
        let samples = schemas.iter().flat_map(|schema| &schema.samples);
        let samples: String = samples.flat_map(|line| [line, "\n"]).collect();
        update(&format!("metadata/tests/golden/{VERSION}/{module}.txt"), &samples, check)?;
    }
    update(KEYS, &config_keys()?, check)?;
    for (class, dir, name) in [
        ("harness.ListenerConfigs", "broker", "listeners/verdicts.tsv"),
        ("harness.ServerConfigs", "log-manager/node", "server-configs.tsv"),
    ] {
        let verdicts = String::from_utf8(workspace::output(&mut Kafka::ready()?.java(class))?)?;
        update(&format!("{dir}/tests/golden/{VERSION}/{name}"), &verdicts, check)?;
    }
    println!("schemas: {} tables match Kafka {VERSION}", schemas.len());
    Ok(())
}

/// Returns the table with Kafka's current keys. A new key is refused until it has been reviewed.
fn config_keys() -> Result<String> {
    let old = fs::read_to_string(workspace::root().join(KEYS))?;
    let new =
        String::from_utf8(workspace::output(&mut Kafka::ready()?.java("harness.ConfigKeys"))?)?;
    let id = |row: &str| row.split_inclusive('\t').take(2).collect::<String>();
    let rows = old.lines().filter_map(|it| it.split_once('\t'));
    let support: BTreeMap<_, _> = rows.map(|(support, row)| (id(row), support)).collect();
    let rows =
        new.lines().flat_map(|row| [support.get(&id(row)).unwrap_or(&"refuse"), "\t", row, "\n"]);
    Ok(old.split_inclusive('\n').take(1).chain(rows).collect())
}

fn update(file: &str, text: &str, check: bool) -> Result<()> {
    let path = workspace::root().join(file);
    if fs::read_to_string(&path).is_ok_and(|current| current == text) {
        return Ok(());
    }
    ensure!(!check, "{file} is out of date; run `cargo xtask schemas`");
    Ok(fs::write(&path, text)?)
}
