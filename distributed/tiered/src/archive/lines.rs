//! Objects of JSON lines after a checksum line: generations, runs and leases.

use std::str::Lines;

use alluvium_record_format::crc32c;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{ArchiveError, Result};
use crate::error::Fault;
use crate::{Bucket, json};

/// The `version` of every header.
pub(super) const VERSION: u32 = 1;

/// Enough for over 100,000 parts.
const MAX_BYTES: u64 = 64 << 20;

/// The member of a header that decides whether the others can be parsed.
#[derive(Deserialize)]
struct Preamble {
    version: u32,
}

/// Returns JSON lines after a line with their checksum.
pub(super) fn encode_lines(lines: impl IntoIterator<Item = String>) -> String {
    let body: String = lines.into_iter().map(|it| it + "\n").collect();
    format!("{}\n{body}", crc32c(body.as_bytes()))
}

/// Creates an object of such lines.
pub(super) fn write_lines(
    bucket: &Bucket,
    key: &str,
    lines: impl IntoIterator<Item = String>,
) -> Result<()> {
    let text = encode_lines(lines);
    if text.len() as u64 > MAX_BYTES {
        let reason = "the list exceeds 64 MiB; start a new backup under another prefix";
        return Err(ArchiveError::refused(bucket.url_of(key), reason));
    }
    bucket.check_lease()?;
    Ok(bucket.create_object(key, text)?)
}

/// Reads such an object, and passes its header and its other lines to `parse`.
pub(super) fn read_lines<H: DeserializeOwned, T>(
    bucket: &Bucket,
    key: &str,
    parse: impl FnOnce(H, Lines<'_>) -> Result<T, Fault>,
) -> Result<T> {
    let bytes = bucket.get_object(key, MAX_BYTES)?;
    let decode = || {
        let split = str::from_utf8(&bytes).ok().and_then(|text| text.split_once('\n'));
        let (_, body) = split
            .filter(|(crc, body)| crc.parse() == Ok(crc32c(body.as_bytes())))
            .ok_or_else(|| Fault::corrupt("it does not match its checksum"))?;
        let mut lines = body.lines();
        let header = lines.next().ok_or_else(|| Fault::corrupt("it has no header"))?;
        if json::parse::<Preamble>(header)?.version != VERSION {
            return Err(Fault::corrupt("only `version` 1 is supported"));
        }
        parse(json::parse(header)?, lines)
    };
    let with_remedy = |fault| match fault {
        Fault::Corrupt(reason) => {
            Fault::Corrupt(format!("{reason}; delete it, or choose another run"))
        }
        fault => fault,
    };
    Ok(decode().map_err(|fault| with_remedy(fault).at(bucket.url_of(key)))?)
}
