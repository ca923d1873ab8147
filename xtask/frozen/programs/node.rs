let log = Log::options().open("data/stock-0")?;
log.alter_config([("retention.ms", Some("3600000")), ("segment.ms", Some("600000"))])?;
