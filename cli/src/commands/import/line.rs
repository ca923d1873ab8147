//! Parses one line of an export. The format is documented in `docs/reference/search.md`.

use alluvium_log_manager::repair::ImportRecord;
use alluvium_record_format::{
    Codec, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, TimestampType, Uuid,
};
use alluvium_recovery::EpochEntry;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use clap::ValueEnum;
use serde_json::{Map, Value};

use crate::commands::dump::Encoding;
use crate::values::topic_id;

const HEADER_FIELDS: &str = "begin end keys values topic_id partition log_start epochs";
const RECORD_FIELDS: &str =
    "offset timestamp timestamp_type epoch key value headers batch partition decoded maybe_aborted";
const BATCH_FIELDS: &str =
    "base_offset last_offset codec producer_id producer_epoch base_sequence transactional control";

/// The properties of a whole export.
pub(super) struct Header {
    pub(super) begin: Offset,
    pub(super) end: Option<Offset>,
    pub(super) topic_id: Option<Uuid>,
    /// Whether this kind of export identifies transactional records.
    pub(super) marks_transactions: bool,
    /// The log start offset and the leader epochs, if earlier records are in remote storage.
    pub(super) remote: Option<(Offset, Vec<EpochEntry>)>,
    keys: Option<Encoding>,
    values: Option<Encoding>,
}

/// A JSON object.
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    /// Parses a line. Returns `None` if it is blank.
    pub(super) fn parse(line: &[u8]) -> Result<Option<Self>, String> {
        if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, ..] | [0, b'{', ..] = line {
            return Err("the file is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`".into());
        }
        let line = str::from_utf8(line).map_err(|error| format!("{error}; save it as UTF-8"))?;
        let line = line.trim_start_matches('\u{feff}').trim_end();
        if line.is_empty() {
            return Ok(None);
        }
        serde_json::from_str(line).map(|fields| Some(Self(fields))).map_err(|error| {
            let error = error.to_string().replace(" at line 1 column", " at column");
            format!("expected one JSON object per line: {error}")
        })
    }

    pub(super) fn is_header(&self) -> bool {
        self.0.contains_key("begin")
    }

    /// Returns whether the export is complete, if this line is its trailer.
    pub(super) fn trailer(&self) -> Result<Option<bool>, String> {
        let read = || self.only("complete").and_then(|()| self.flag("complete"));
        self.0.contains_key("complete").then(read).transpose()
    }

    /// Returns the header that this first line states or, if it is a record, implies.
    pub(super) fn header(
        &self,
        keys: Option<Encoding>,
        values: Option<Encoding>,
    ) -> Result<Header, String> {
        if !self.is_header() {
            let begin = self.offset("offset")?;
            return Ok(Header {
                begin,
                end: None,
                topic_id: None,
                marks_transactions: false,
                remote: None,
                keys,
                values,
            });
        }
        self.only(HEADER_FIELDS)?;
        let encoding = |name, flag: Option<Encoding>| {
            let Some(text) = self.text(name)? else { return Ok(flag) };
            match Encoding::from_str(text, true) {
                Ok(stated) if flag.is_none_or(|flag| flag == stated) => Ok(Some(stated)),
                Ok(_) => Err(format!("`{name}` is {text}, which contradicts --{name}")),
                Err(_) => Err(format!("`{name}` must be base64 or utf8; export with --lossless")),
            }
        };
        Ok(Header {
            begin: self.offset("begin")?,
            end: self.number("end")?.map(Offset::new),
            topic_id: self.text("topic_id")?.map(topic_id).transpose()?,
            remote: self.remote()?,
            marks_transactions: self.get("values").is_some(),
            // `dump` states any other key encoding.
            keys: encoding("keys", keys)?.or(Some(Encoding::Base64)),
            values: encoding("values", values)?,
        })
    }

    fn remote(&self) -> Result<Option<(Offset, Vec<EpochEntry>)>, String> {
        let Some(epochs) = self.get("epochs") else { return Ok(None) };
        let pairs = serde_json::from_value::<Vec<(i32, i64)>>(epochs.clone()).ok();
        let pairs = pairs.filter(|it| it.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1));
        let pairs = pairs.filter(|it| it.iter().all(|it| it.0 >= 0 && it.1 >= 0));
        let pairs = pairs.ok_or("`epochs` must be an increasing list of [epoch, offset] pairs")?;
        let entry = |(epoch, start)| EpochEntry::new(LeaderEpoch::new(epoch), Offset::new(start));
        Ok(Some((self.offset("log_start")?, pairs.into_iter().map(entry).collect())))
    }

    pub(super) fn record(&self, header: &Header) -> Result<ImportRecord, String> {
        self.only(RECORD_FIELDS)?;
        let mut record = ImportRecord::default();
        record.offset = self.offset("offset")?;
        record.timestamp = self.number("timestamp")?.map(Timestamp::new);
        record.batch.leader_epoch = self.number("epoch")?.map(LeaderEpoch::new);
        let kind = self.text("timestamp_type")?.map(str::to_ascii_lowercase);
        record.batch.timestamp_type = match kind.as_deref() {
            None | Some("createtime" | "notimestamptype") => None,
            Some("logappendtime") => Some(TimestampType::LogAppendTime),
            Some(_) => return Err("`timestamp_type` must be CreateTime or LogAppendTime".into()),
        };
        // A tombstone deletes data, so it is never implied.
        let value = self.0.get("value").ok_or("`value` is missing; use null for a tombstone")?;
        record.value = bytes(value, "value", header.values)?;
        record.key = bytes(self.get("key").unwrap_or(&Value::Null), "key", header.keys)?;
        let pairs = "`headers` must be a list of [name, value] pairs";
        let list = self.get("headers").map(|list| list.as_array().ok_or(pairs)).transpose()?;
        for pair in list.into_iter().flatten() {
            let Some([name, value]) = pair.as_array().map(Vec::as_slice) else {
                return Err(pairs.into());
            };
            let name = bytes(name, "headers", header.keys)?.ok_or(pairs)?;
            record.headers.push((name, bytes(value, "headers", header.keys)?));
        }
        if let Some(batch) = self.get("batch") {
            Self(batch.as_object().ok_or("`batch` must be an object")?.clone())
                .batch(&mut record)?;
        }
        Ok(record)
    }

    fn batch(&self, record: &mut ImportRecord) -> Result<(), String> {
        self.only(BATCH_FIELDS)?;
        let name = self.text("codec")?.unwrap_or("none");
        let codec = Codec::ALL.into_iter().find(|codec| codec.name().eq_ignore_ascii_case(name));
        record.codec = codec.ok_or("`codec` must be none, gzip, snappy, lz4 or zstd")?;
        let batch = &mut record.batch;
        batch.magic = 2;
        batch.base_offset = self.offset("base_offset")?;
        batch.last_offset = self.offset("last_offset")?;
        batch.producer_id = self.number("producer_id")?.map(ProducerId::new);
        batch.producer_epoch =
            Some(ProducerEpoch::new(self.number("producer_epoch")?.unwrap_or(-1)));
        batch.base_sequence = self.number("base_sequence")?.map(Sequence::new);
        batch.is_transactional = self.flag("transactional")?;
        batch.is_control = self.flag("control")?;
        Ok(())
    }

    /// Rejects unknown fields, because ignoring a misspelled one would lose data.
    fn only(&self, known: &str) -> Result<(), String> {
        match self.0.keys().find(|name| !known.split(' ').any(|it| it == *name)) {
            Some(name) => Err(format!("unknown field {name:?}; expected one of: {known}")),
            None => Ok(()),
        }
    }

    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, String> {
        let flag = self.get(name).map_or(Some(false), Value::as_bool);
        flag.ok_or_else(|| format!("`{name}` must be true or false"))
    }

    fn text(&self, name: &str) -> Result<Option<&str>, String> {
        let text = self.get(name).map(|value| value.as_str().map(str::trim));
        text.map(|text| text.ok_or_else(|| format!("`{name}` must be a string"))).transpose()
    }

    fn offset(&self, name: &str) -> Result<Offset, String> {
        let offset = self.number(name)?.map(Offset::new);
        offset.ok_or_else(|| format!("`{name}` is missing or negative"))
    }

    /// Returns an integer, which may be quoted or written like `7.0`. Null and -1 mean none.
    fn number<T: TryFrom<i64>>(&self, name: &str) -> Result<Option<T>, String> {
        let Some(value) = self.get(name) else { return Ok(None) };
        // Larger floating-point numbers may have been rounded.
        let float = || value.as_f64().filter(|it| it.abs() < 9e15)?.to_string().parse().ok();
        let number = value.as_i64().or_else(float).or_else(|| value.as_str()?.trim().parse().ok());
        if number == Some(-1) {
            return Ok(None);
        }
        let number = number.filter(|number| *number >= 0).and_then(|it| T::try_from(it).ok());
        let bits = 8 * size_of::<T>();
        number.map(Some).ok_or_else(|| {
            format!("`{name}` must be a non-negative {bits}-bit integer, not {value}")
        })
    }
}

fn bytes(value: &Value, name: &str, encoding: Option<Encoding>) -> Result<Option<Vec<u8>>, String> {
    let wrapped = value.as_object().filter(|it| it.len() == 1).and_then(|it| it.get("base64"));
    let flag = if name == "value" { "--values" } else { "--keys" };
    match (value, encoding, wrapped) {
        (Value::Null, ..) => Ok(None),
        (Value::String(text), Some(Encoding::Utf8), _) => Ok(Some(text.as_bytes().to_vec())),
        (Value::String(text), Some(Encoding::Base64), _) | (_, _, Some(Value::String(text))) => {
            let decoded = BASE64_STANDARD_NO_PAD.decode(text.trim().trim_end_matches('='));
            decoded.map(Some).map_err(|error| format!("`{name}` is not base64: {error}"))
        }
        (Value::String(_), None, _) => {
            Err(format!("the encoding of `{name}` is unknown; pass {flag} base64 or {flag} utf8"))
        }
        _ if value.get("crc32c").is_some() => {
            Err(format!("`{name}` holds only a checksum; export with --lossless"))
        }
        _ => Err(format!("`{name}` must be a string, null or {{\"base64\": ...}}")),
    }
}
