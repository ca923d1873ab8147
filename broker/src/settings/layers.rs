//! Resolves a broker key through the dynamic configs, the static config and the defaults.

use std::iter::successors;

use alluvium_log_manager::node::ServerProperties;
use alluvium_metadata::Configs;

use super::Key;

/// The source of a config value. The discriminants are Kafka's `ConfigSource` IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Topic = 1,
    DynamicBroker = 2,
    DynamicCluster = 3,
    /// The static broker config.
    Broker = 4,
    Default = 5,
    BrokerLogger = 6,
    ClientMetrics = 7,
    Group = 8,
}

/// A key that can supply a config, its value and its source.
pub(crate) type Synonym<'a> = (&'a str, Option<&'a str>, Source);

/// A broker's configs, in order of precedence.
#[derive(Clone, Copy)]
pub(crate) struct Layers<'a> {
    pub(crate) own: &'a Configs,
    pub(crate) cluster: &'a Configs,
    pub(crate) file: &'a ServerProperties,
}

impl<'a> Layers<'a> {
    /// Returns a key's dynamic value. As in Kafka, an invalid one is ignored.
    pub(crate) fn dynamic(self, name: &str) -> Option<&'a str> {
        let mut values = [self.own, self.cluster].into_iter().filter_map(|it| it.get(name));
        Some(
            values.find(|it| Key::of_broker(name).is_some_and(|key| key.check(it).is_ok()))?.trim(),
        )
    }

    pub(crate) fn get(self, name: &str) -> Option<&'a str> {
        self.dynamic(name).or_else(|| self.file.get(name))
    }

    /// Iterates over all values. A later one overrides an earlier one with the same key.
    pub(crate) fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.file.iter().chain(self.cluster.iter().chain(self.own).map(|it| (&**it.0, &**it.1)))
    }

    /// Returns the values of a key and of its fallbacks, starting with the key's effective value.
    ///
    /// Source: `ConfigHelper.configSynonyms` in Kafka.
    pub(crate) fn synonyms(self, name: &'a str) -> Vec<Synonym<'a>> {
        let keys = || successors(Key::of_broker(name), |it| it.fallback());
        let names = || [name].into_iter().chain(keys().map(|it| it.name).filter(|it| *it != name));
        let dynamic = |configs: &'a Configs, source| {
            names().map(move |it| (it, configs.get(it).map(String::as_str), source))
        };
        dynamic(self.own, Source::DynamicBroker)
            .chain(dynamic(self.cluster, Source::DynamicCluster))
            .chain(names().map(|it| (it, self.file.get(it), Source::Broker)))
            .chain(keys().map(|it| (it.name, it.default, Source::Default)))
            .filter(|it| it.1.is_some())
            .skip_while(|it| it.0 != name)
            .collect()
    }
}
