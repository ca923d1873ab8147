//! The options that select how keys and values are printed.

use alluvium_metadata::InternalLog;
use alluvium_record_format::{Offset, crc32c};
use clap::Args;

use super::record::RecordLine;
use crate::text::push_java_utf8;

const PACKAGE: &str = "org.apache.kafka.tools.api.";
const STRING_DECODER: &str = "org.apache.kafka.tools.api.StringDecoder";

#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "Kafka accepts any combination")]
#[group(skip)]
pub(super) struct DecoderOptions {
    /// Decode committed offsets and group metadata
    #[arg(long)]
    offsets_decoder: bool,

    /// Decode the transaction log
    #[arg(long)]
    transaction_log_decoder: bool,

    /// Decode the KRaft metadata log and its snapshots
    #[arg(long)]
    cluster_metadata_decoder: bool,

    /// Decode tiered storage metadata
    #[arg(long)]
    remote_log_metadata_decoder: bool,

    /// Decode share group state
    #[arg(long)]
    share_group_state_decoder: bool,

    /// Decode keys with org.apache.kafka.tools.api.{String,Integer,Long,Default}Decoder
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = STRING_DECODER)]
    key_decoder_class: Option<String>,

    /// Decode values with one of the same classes
    #[arg(long, value_name = "CLASS", num_args = 0..=1, default_missing_value = STRING_DECODER)]
    value_decoder_class: Option<String>,
}

impl DecoderOptions {
    /// Returns the first option that is set.
    pub(super) fn given(&self) -> Option<&'static str> {
        let key = self.key_decoder_class.as_ref().map(|_| "--key-decoder-class");
        let value = self.value_decoder_class.as_ref().map(|_| "--value-decoder-class");
        self.internal().map(|(flag, _)| flag).or(key).or(value)
    }

    /// Returns the selected decoder, or the reason that a class is unavailable.
    pub(super) fn decoder(&self) -> Result<Decoder, String> {
        if let Some((_, log)) = self.internal() {
            return Ok(Decoder::Internal(log));
        }
        let class = |name: &Option<String>| Class::named(name.as_deref().unwrap_or(STRING_DECODER));
        Ok(Decoder::Classes([class(&self.key_decoder_class)?, class(&self.value_decoder_class)?]))
    }

    /// Returns the typed decoder that takes precedence in Kafka.
    fn internal(&self) -> Option<(&'static str, InternalLog)> {
        use InternalLog as Log;
        let flags = [
            (self.offsets_decoder, "--offsets-decoder", Log::ConsumerOffsets),
            (self.transaction_log_decoder, "--transaction-log-decoder", Log::TransactionState),
            (self.cluster_metadata_decoder, "--cluster-metadata-decoder", Log::ClusterMetadata),
            (
                self.remote_log_metadata_decoder,
                "--remote-log-metadata-decoder",
                Log::RemoteLogMetadata,
            ),
            (self.share_group_state_decoder, "--share-group-state-decoder", Log::ShareGroupState),
        ];
        flags.into_iter().find_map(|(is_set, flag, log)| is_set.then_some((flag, log)))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Decoder {
    Internal(InternalLog),
    /// The classes for the key and the value.
    Classes([Class; 2]),
}

impl Decoder {
    /// Appends the key and the value, with `prefix` before the first. Appends nothing on failure.
    pub(super) fn print(
        self,
        record: &RecordLine<'_>,
        mut prefix: &str,
        out: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        let text;
        let (classes, parts) = match self {
            Self::Classes(classes) => (classes, [record.key, record.value]),
            Self::Internal(log) => {
                let dumped = log.dump(Offset::new(record.offset), record.key, record.value);
                text = dumped.ok_or("the record has no key")?;
                (
                    [Class::String; 2],
                    [&text.key, &text.value].map(|it| it.as_deref().map(str::as_bytes)),
                )
            }
        };
        let start = out.len();
        for ((label, class), bytes) in ["key: ", "payload: "].into_iter().zip(classes).zip(parts) {
            let Some(bytes) = bytes else { continue };
            out.extend_from_slice(prefix.as_bytes());
            out.extend_from_slice(label.as_bytes());
            class.print(bytes, out).inspect_err(|_| out.truncate(start))?;
            prefix = " ";
        }
        Ok(())
    }
}

/// A decoder class that ships with Kafka.
#[derive(Clone, Copy, Debug)]
pub(super) enum Class {
    String,
    Integer,
    Long,
    Default,
}

impl Class {
    fn named(name: &str) -> Result<Self, String> {
        match name.strip_prefix(PACKAGE) {
            Some("StringDecoder") => Ok(Self::String),
            Some("IntegerDecoder") => Ok(Self::Integer),
            Some("LongDecoder") => Ok(Self::Long),
            Some("DefaultDecoder") => Ok(Self::Default),
            _ => Err(format!(
                "cannot load the JVM class `{name}`; use \
                 {PACKAGE}{{String,Integer,Long,Default}}Decoder, or decode the output of \
                 `alluvium dump --format jsonl --values base64`"
            )),
        }
    }

    fn print(self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), &'static str> {
        let text = match self {
            Self::String => {
                push_java_utf8(bytes, out);
                return Ok(());
            }
            Self::Integer => {
                i32::from_be_bytes(*bytes.first_chunk().ok_or("IntegerDecoder needs 4 bytes")?)
                    .to_string()
            }
            Self::Long => {
                i64::from_be_bytes(*bytes.first_chunk().ok_or("LongDecoder needs 8 bytes")?)
                    .to_string()
            }
            // Java prints the array's identity hash, which is arbitrary.
            Self::Default => format!("[B@{:x}", crc32c(bytes)),
        };
        out.extend_from_slice(text.as_bytes());
        Ok(())
    }
}
