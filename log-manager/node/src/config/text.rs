//! Serializes configs as maps of Kafka keys to strings, numbers or booleans.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::named::topic_keys;
use super::synonyms::{SYNONYMS, Target};
use super::{BrokerConfig, LogConfig};

/// A value in any self-describing format.
#[derive(Deserialize)]
#[serde(untagged)]
enum Scalar {
    Text(String),
    Boolean(bool),
    Integer(i64),
    Ratio(f64),
}

impl Scalar {
    fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Boolean(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Ratio(value) => value.to_string(),
        }
    }
}

fn texts<'de, D: Deserializer<'de>>(source: D) -> Result<BTreeMap<String, String>, D::Error> {
    let map = BTreeMap::<String, Scalar>::deserialize(source)?;
    Ok(map.into_iter().map(|(key, value)| (key, value.into_text())).collect())
}

fn borrowed(texts: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    texts.iter().map(|(key, text)| (key.as_str(), text.as_str()))
}

impl<'de> Deserialize<'de> for LogConfig {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        Self::from_properties(borrowed(&texts(source)?)).map_err(D::Error::custom)
    }
}

/// Logs a warning for each unknown key.
impl<'de> Deserialize<'de> for BrokerConfig {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let texts = texts(source)?;
        let (config, unknown) =
            Self::from_properties(borrowed(&texts)).map_err(D::Error::custom)?;
        for key in unknown {
            tracing::warn!(target: "alluvium_log_manager::node", "{key}");
        }
        Ok(config)
    }
}

/// Returns the values that the caller has chosen. A default retention that is written out would
/// count as a choice, and allow deletions.
fn chosen(config: &LogConfig) -> BTreeMap<&'static str, String> {
    let defaults = LogConfig::default();
    let is_chosen = |key: &&str| config.names(key) || config.text_of(key) != defaults.text_of(key);
    topic_keys().filter(is_chosen).filter_map(|key| Some((key, config.text_of(key)?))).collect()
}

/// Omits the keys that the caller has not named.
impl Serialize for LogConfig {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        chosen(self).serialize(serializer)
    }
}

/// Omits the keys that have their defaults. Fails for a log default without a broker key.
impl Serialize for BrokerConfig {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let defaults = Self::default();
        let changed = Self::KEYS.iter().filter(|key| self.value(key) != defaults.value(key));
        let mut values: BTreeMap<_, _> =
            changed.filter_map(|key| Some((*key, self.value(key)?))).collect();
        for (key, value) in chosen(&self.log_defaults()) {
            let row =
                SYNONYMS.iter().find(|it| matches!(it.1, Target::Log(target) if target == key));
            if row.is_none() && LogConfig::default().text_of(key).as_ref() == Some(&value) {
                continue;
            }
            let missing = || serde::ser::Error::custom(format!("`{key}` has no broker key"));
            values.insert(row.and_then(|it| it.0.first()).ok_or_else(missing)?.0, value);
        }
        values.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_booleans_and_texts_are_read_alike() {
        let config: LogConfig = serde_json::from_str(
            r#"{"segment.bytes": 2097152, "preallocate": true, "retention.ms": "-1",
                "min.cleanable.dirty.ratio": 0.25}"#,
        )
        .unwrap();
        assert_eq!((config.segment_bytes(), config.retention_ms()), (2_097_152, None));
        assert!(config.preallocate());
        let broker: BrokerConfig = serde_json::from_str(r#"{"log.retention.hours": 1}"#).unwrap();
        assert_eq!(broker.log_defaults().retention_ms(), Some(3_600_000));
    }

    #[test]
    fn a_serialized_config_keeps_its_values_and_chooses_no_retention() {
        for text in [
            "{}",
            r#"{"log.dirs":"/a,/b","log.retention.ms":"604800000"}"#,
            r#"{"log.segment.bytes":"2097152"}"#,
        ] {
            let config: BrokerConfig = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&config).unwrap(), text);
            let log = config.log_defaults();
            let copy: LogConfig = serde_json::from_value(serde_json::json!(log)).unwrap();
            assert_eq!((copy.names("retention.ms"), copy), (text.contains("retention"), log));
        }
    }

    #[test]
    fn a_bad_value_is_refused_with_its_key() {
        let refused = serde_json::from_str::<LogConfig>(r#"{"segment.bytes": 5}"#).unwrap_err();
        assert!(refused.to_string().starts_with("`segment.bytes` is 5"), "{refused}");
    }
}
