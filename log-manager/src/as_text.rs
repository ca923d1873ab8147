//! Serializes the errors and ids in a report as their messages.

use std::fmt::Display;

use alluvium_recovery::TopicPartition;
use serde::{Serialize, Serializer};

#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
pub(crate) fn optional<S: Serializer>(
    value: &Option<impl Display>,
    out: S,
) -> Result<S::Ok, S::Error> {
    value.as_ref().map(ToString::to_string).serialize(out)
}

pub(crate) fn each<S: Serializer>(values: &[impl Display], out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(values.iter().map(ToString::to_string))
}

pub(crate) fn by_partition<S: Serializer>(
    values: &[(TopicPartition, impl Display)],
    out: S,
) -> Result<S::Ok, S::Error> {
    out.collect_seq(values.iter().map(|(partition, value)| (partition, value.to_string())))
}
