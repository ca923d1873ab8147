//! What each call does with each kind of `LogConfig` argument.

use std::path::Path;

use alluvium_log_manager::{
    BrokerConfig, Log, LogConfig, LogManager, LogOptions, NewLog, TopicPartition,
};

#[derive(Clone, Copy, Debug)]
enum Call {
    Open,
    Set,
    Declare,
    SetManaged,
}

#[derive(Clone, Copy, Debug)]
enum Argument {
    Empty,
    Defaults,
    OneKey,
    Complete,
    OnCurrent,
    OnDefaults,
    Kafka,
}

const KEYS: [&str; 4] = ["retention.ms", "retention.bytes", "segment.ms", "segment.jitter.ms"];
const OVERRIDES: [(&str, Option<&str>); 3] =
    [(KEYS[0], Some("-1")), (KEYS[1], Some("500")), (KEYS[2], Some("6"))];
const WEEK: i64 = 604_800_000;
const ALL: &[Call] = &[Call::Open, Call::Set, Call::Declare, Call::SetManaged];
const NOT_OPEN: &[Call] = &[Call::Set, Call::Declare, Call::SetManaged];

/// The values of [`KEYS`] after each call. The manager's default for `segment.ms` is 8.
const RESULTS: [(Argument, &[Call], [i64; 4]); 13] = [
    (Argument::OneKey, NOT_OPEN, [-1, 500, 6, 3]),
    (Argument::OneKey, &[Call::Open], [-1, -1, 6, 3]),
    (Argument::OnCurrent, ALL, [-1, 500, 6, 3]),
    (Argument::Complete, ALL, [-1, -1, WEEK, 3]),
    (Argument::OnDefaults, NOT_OPEN, [-1, 500, 8, 3]),
    (Argument::OnDefaults, &[Call::Open], [-1, -1, 8, 3]),
    (Argument::Defaults, NOT_OPEN, [-1, 500, 8, 0]),
    (Argument::Defaults, &[Call::Open], [-1, -1, 8, 0]),
    (Argument::Empty, &[Call::SetManaged], [-1, -1, 8, 0]),
    (Argument::Empty, &[Call::Set], [-1, -1, WEEK, 0]),
    (Argument::Empty, &[Call::Declare], [-1, 500, 6, 0]),
    (Argument::Empty, &[Call::Open], [-1, -1, 6, 0]),
    (Argument::Kafka, NOT_OPEN, [WEEK, 500, WEEK, 0]),
];

#[test]
fn each_argument_has_its_effect_and_a_restart_keeps_it() {
    for (argument, calls, expected) in RESULTS {
        for &call in calls {
            let dir = tempfile::tempdir().unwrap();
            let found = run(dir.path(), call, argument);
            assert_eq!(found, [expected; 2], "{call:?} with {argument:?}");
        }
    }
}

/// Returns the values after the call, and after a restart without an argument.
fn run(dir: &Path, call: Call, argument: Argument) -> [[i64; 4]; 2] {
    let keys = [("log.dirs", dir.to_str().unwrap()), ("log.roll.ms", "8")];
    let broker = BrokerConfig::from_properties(keys).unwrap().0;
    let open = |config: Option<LogConfig>| {
        if matches!(call, Call::Open | Call::Set) {
            let options = config.into_iter().fold(Log::options(), LogOptions::config);
            return (options.open(dir.join("t-0")).unwrap(), None);
        }
        let options = LogManager::options(broker.clone());
        let options = config.into_iter().fold(options, |it, config| it.topic("t", config));
        let (manager, name) = (options.start().unwrap().0, TopicPartition::new("t", 0));
        (manager.get_or_create(&name, &NewLog::new()).unwrap(), Some(manager))
    };
    let mut opened = open(None);
    opened.0.alter_config(OVERRIDES).unwrap();
    let on = |base: LogConfig| base.to_builder().segment_jitter_ms(3).build().unwrap();
    let config = match argument {
        Argument::Empty => LogConfig::default(),
        Argument::Defaults => broker.log_defaults(),
        Argument::Kafka => LogConfig::kafka(),
        Argument::OneKey => on(LogConfig::default()),
        Argument::Complete => on(LogConfig::default()).complete(),
        Argument::OnCurrent => on(opened.0.config()),
        Argument::OnDefaults => on(broker.log_defaults()),
    };
    if matches!(call, Call::Set | Call::SetManaged) {
        opened.0.alter_config(config).unwrap();
    } else {
        drop(opened);
        opened = open(Some(config));
    }
    let values = |it: (Log, _)| KEYS.map(|key| it.0.config().value(key).unwrap().parse().unwrap());
    [values(opened), values(open(None))]
}
