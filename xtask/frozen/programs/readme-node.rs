use alluvium_node::{ConfigSource, Node, ServerProperties};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&disk)?;
    let orders = disk.join("orders-0");
    std::fs::create_dir(&orders)?;

    let server = ServerProperties::from_iter([("log.retention.hours", "1"), ("log.roll.ms", "600000")]);
    let node = Node::options().server_properties(server).open(&disk)?;
    let config = node.config(&node.partition(&orders)?);

    assert_eq!(config.unknown(), None);
    assert_eq!(config.deletion_config().retention_ms(), Some(3_600_000));
    assert_eq!(config.value("retention.ms").map(|it| it.source), Some(ConfigSource::ServerProperties));
    Ok(std::fs::remove_dir_all(disk)?)
}
