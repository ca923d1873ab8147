//! Finds the partitions in a bucket and the objects of each.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_record_format::{Timestamp, Uuid};
use serde::Deserialize;

use super::Result;
use super::generation::Generation;
use super::part::Digest;
use crate::json::{self, SegmentJson};
use crate::manifest::MAX_MANIFEST_BYTES;
use crate::{Bucket, ObjectKind, PartitionId, SegmentKey};

/// A filter for the partitions in a bucket. The default selects all of them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Selection {
    /// The topic names, or empty for all.
    pub topics: Vec<String>,
    /// The partition numbers, or empty for all.
    pub partitions: Vec<i32>,
    /// One incarnation of a re-created topic.
    pub topic_id: Option<Uuid>,
}

impl Selection {
    /// Splits a URL that ends in `TOPIC-ID` or `TOPIC-ID/PARTITION` into the bucket's URL and the
    /// selection of that directory.
    #[must_use]
    pub fn split_url(url: &str) -> Option<(&str, Self)> {
        let (parent, name) = url.trim_end_matches('/').rsplit_once('/')?;
        let (number, (root, topic)) = match name.parse::<i32>() {
            Ok(number) => (Some(number), parent.rsplit_once('/')?),
            Err(_) => (None, (parent, name)),
        };
        let id = PartitionId::parse(&format!("{topic}/0")).filter(|_| !root.ends_with('/'))?;
        let partitions = number.into_iter().collect();
        Some((root, Self { topics: vec![id.topic], partitions, topic_id: Some(id.topic_id) }))
    }

    /// Returns whether the partition is selected.
    #[must_use]
    pub fn contains(&self, id: &PartitionId) -> bool {
        (self.topics.is_empty() || self.topics.contains(&id.topic))
            && (self.partitions.is_empty() || self.partitions.contains(&id.partition))
            && self.topic_id.is_none_or(|wanted| wanted == id.topic_id)
    }

    /// Lists the selected partitions in order.
    pub fn list(&self, bucket: &Bucket) -> Result<Vec<PartitionId>> {
        let mut found = BTreeSet::new();
        bucket.list("", |key, _| {
            let id = SegmentKey::parse(key).map(|(key, _)| key.partition);
            let id = id.or_else(|| Some(Generation::parse_key(key)?.0));
            found.extend(id.filter(|id| self.contains(id)));
            Ok(())
        })?;
        Ok(found.into_iter().collect())
    }

    /// Returns the plugin's `key.prefix`, if the manifests of `partition` name a topic whose
    /// directory has a prefix that the bucket was not opened with.
    pub fn key_prefix(bucket: &Bucket, partition: &PartitionId) -> Result<Option<String>> {
        let listing = Listing::read(bucket, partition)?;
        let Some(key) =
            listing.segments.keys().find(|key| listing.size(key, ObjectKind::Manifest).is_some())
        else {
            return Ok(None);
        };
        let bytes = bucket
            .get_object(&key.object(ObjectKind::Manifest), MAX_MANIFEST_BYTES)
            .unwrap_or_default();
        let manifest = json::parse::<NamedSegmentJson>(bytes);
        let named = manifest.and_then(|it| it.remote_log_segment_metadata.into_segment(0)).ok();
        let prefix = named.and_then(|it| partition.topic.strip_suffix(&it.key.partition.topic));
        Ok(prefix.filter(|it| !it.is_empty()).map(Into::into))
    }

    /// Returns the topic ID with the latest upload among `partitions`, or `None` if it is a tie.
    pub(super) fn newest_topic_id(
        bucket: &Bucket,
        partitions: &[PartitionId],
    ) -> Result<Option<Uuid>> {
        let mut times = BTreeMap::<_, BTreeSet<_>>::new();
        for id in partitions {
            let time = Listing::read(bucket, id)?.last_upload(bucket, id)?;
            times.entry(time).or_default().insert(id.topic_id);
        }
        Ok(times.pop_last().and_then(|(_, mut ids)| ids.pop_last().filter(|_| ids.is_empty())))
    }
}

/// The member of a manifest that names its segment. An encrypted manifest has it too.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamedSegmentJson {
    remote_log_segment_metadata: SegmentJson,
}

/// Returns the numbers of the objects in `dir` that are named by `key`, in order.
pub(super) fn numbered(
    bucket: &Bucket,
    dir: &str,
    key: fn(u32) -> String,
) -> crate::Result<Vec<u32>> {
    let mut numbers = BTreeSet::new();
    bucket.list(dir, |found, _| {
        let number = found.rsplit(['/', '.']).nth(1).and_then(|it| it.parse().ok());
        numbers.extend(number.filter(|it| key(*it) == found));
        Ok(())
    })?;
    Ok(numbers.into_iter().collect())
}

/// The objects of one partition.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) segments: BTreeMap<SegmentKey, Vec<(ObjectKind, u64)>>,
    pub(super) generations: BTreeSet<u32>,
    pub(super) unproven: super::unproven::Files,
}

impl Listing {
    pub(super) fn read(bucket: &Bucket, partition: &PartitionId) -> Result<Self> {
        let mut listing = Self::default();
        bucket.list(&partition.dir(), |key, size| {
            if let Some((key, kind)) = SegmentKey::parse(key) {
                listing.segments.entry(key).or_default().push((kind, size));
            }
            listing
                .unproven
                .extend(super::unproven::parse_key(key).map(|it| ((it, key.into()), size)));
            listing.generations.extend(Generation::parse_key(key).map(|(_, number)| number));
            Ok(())
        })?;
        Ok(listing)
    }

    fn size(&self, key: &SegmentKey, kind: ObjectKind) -> Option<u64> {
        self.segments.get(key)?.iter().find(|it| it.0 == kind).map(|it| it.1)
    }

    /// Returns a missing object of the segment, the manifest first.
    pub(super) fn missing(&self, key: &SegmentKey) -> Option<ObjectKind> {
        ObjectKind::ALL.into_iter().find(|kind| self.size(key, *kind).is_none())
    }

    pub(super) fn lacks_only_indexes(&self, key: &SegmentKey) -> bool {
        self.missing(key) == Some(ObjectKind::Indexes) && self.size(key, ObjectKind::Log).is_some()
    }

    pub(super) fn has_part(&self, key: &SegmentKey) -> bool {
        ObjectKind::ALL.into_iter().all(|kind| self.has_object(key, kind))
    }

    pub(super) fn has_object(&self, part: &SegmentKey, kind: ObjectKind) -> bool {
        let expected = Digest::of(part).map(|it| it.size_bytes.into());
        self.size(part, kind).is_some_and(|it| kind != ObjectKind::Log || Some(it) == expected)
    }

    /// Returns the segments that tiered storage uploaded.
    pub(super) fn tiered(&self) -> impl Iterator<Item = &SegmentKey> {
        self.segments.keys().filter(|key| Digest::of(key).is_none())
    }

    pub(super) fn last_upload(
        &self,
        bucket: &Bucket,
        id: &PartitionId,
    ) -> Result<Option<Timestamp>> {
        let generation = self.generations.last().map(|it| Generation::read(bucket, id, *it));
        let last = self.segments.keys().rfind(|key| self.size(key, ObjectKind::Manifest).is_some());
        let manifest = last.map(|key| bucket.manifest(key)).transpose()?;
        let uploaded = manifest.and_then(|it| Some(it.segment.as_ref()?.event_timestamp));
        Ok(generation.transpose()?.map(|it| it.created).max(uploaded))
    }
}
