//! Parses the times, durations, sizes, percentages and offsets in command-line arguments.

use std::io::{self, Write};

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::Uuid;
use bytesize::ByteSize;
use jiff::civil::DateTime;
use jiff::tz::Offset as UtcOffset;
use jiff::{Span, SpanRelativeTo};

use crate::readable::Time;

/// An offset or timestamp, or one end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Point {
    Earliest,
    Latest,
    At(i64),
}

/// Parses an offset, `earliest` or `latest`.
pub(crate) fn offset(text: &str) -> Result<Point, String> {
    point(text, |text| {
        let offset = text.replace('_', "").parse().ok().filter(|offset| *offset >= 0);
        offset.ok_or_else(|| "expected an offset of 0 or more, `earliest` or `latest`".to_owned())
    })
}

/// Parses a [`time`], `earliest` or `latest`.
pub(crate) fn time_point(text: &str) -> Result<Point, String> {
    point(text, time)
}

fn point(text: &str, parse: fn(&str) -> Result<i64, String>) -> Result<Point, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "earliest" => Ok(Point::Earliest),
        "latest" => Ok(Point::Latest),
        _ => parse(text.trim()).map(Point::At),
    }
}

/// Parses a topic ID.
pub(crate) fn topic_id(text: &str) -> Result<Uuid, &'static str> {
    Uuid::parse(text.trim()).ok_or("a topic ID has 22 characters, as kafka-topics.sh prints it")
}

/// Parses a time into Unix milliseconds. Reports any assumption on standard error.
pub(crate) fn time(text: &str) -> Result<i64, String> {
    let (millis, note) = time_at(text.trim(), SystemClock.now().get())?;
    if let Some(note) = note {
        // A failure to write to standard error cannot be reported.
        let _ = writeln!(io::stderr().lock(), "alluvium: {note}");
    }
    Ok(millis)
}

fn time_at(text: &str, now: i64) -> Result<(i64, Option<String>), String> {
    let date = standard_date(text);
    if let Ok(millis) = text.parse::<i64>()
        && date.parse::<DateTime>().is_err()
    {
        return Ok((millis, unit_hint(millis)));
    }
    if text.eq_ignore_ascii_case("now") {
        return Ok((now, None));
    }
    let zoned = date.to_ascii_uppercase().replace(" UTC", "Z");
    if let Ok(time) = zoned.replace(" +", "+").replace(" -", "-").parse::<jiff::Timestamp>() {
        return Ok((time.as_millisecond(), None));
    }
    // The civil parser would silently drop a zone name in brackets.
    let civil = date.parse::<DateTime>().ok().filter(|_| !date.contains('['));
    if let Some(time) = civil.and_then(|civil| UtcOffset::UTC.to_timestamp(civil).ok()) {
        let millis = time.as_millisecond();
        let note = format!("{text} has no time zone; using UTC ({})", Time(millis));
        return Ok((millis, Some(note)));
    }
    let relative = match text.strip_prefix('+') {
        Some(ahead) => duration(ahead),
        None => duration(text.trim_start_matches('-').trim_end_matches("ago")).map(|ms| -ms),
    };
    let millis = relative.ok().and_then(|delta| now.checked_add(delta)).ok_or(
        "expected Unix milliseconds, a valid date such as 2025-10-10 or \
         2025-10-10T08:53:21.000+02:00, `now`, or an age such as 7d",
    )?;
    Ok((millis, Some(format!("{text} is {}", Time(millis)))))
}

/// Points out a number that is more likely in another unit: one that covers the years 2001 to 2286.
pub(crate) fn unit_hint(millis: i64) -> Option<String> {
    let (unit, meant) = match millis.checked_ilog10()? {
        9 => ("seconds", millis * 1000),
        15 => ("microseconds", millis / 1000),
        18 => ("nanoseconds", millis / 1_000_000),
        _ => return None,
    };
    Some(format!(
        "{millis} ms is {}; if you meant {unit} ({}), pass {meant}",
        Time(millis),
        Time(meant)
    ))
}

/// Rewrites `2025/10/10 8:53`, `20251010085321` and Kafka's `[2025-10-10 08:53:21,123]` to ISO
/// 8601.
fn standard_date(text: &str) -> String {
    const SEPARATED: &str = r"^(\d{4})[-/.](\d\d?)[-/.](\d\d?)(?:[ Tt_]+(\d\d?)(:.*))?$";
    const COMPACT: &str = r"^((?:19|20)\d\d)(\d\d)(\d\d)(?:(\d\d)(\d\d(?:\d\d)?))?$";
    let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
    let mut forms = [SEPARATED, COMPACT].into_iter().flat_map(regex::Regex::new);
    let Some(found) = forms.find_map(|form| form.captures(bare)) else { return bare.to_owned() };
    let date = format!("{}-{:0>2}-{:0>2}", &found[1], &found[2], &found[3]);
    match found.get(4).zip(found.get(5)) {
        Some((hour, rest)) => format!("{date}T{:0>2}{}", hour.as_str(), rest.as_str()),
        None => date,
    }
}

/// Parses a duration such as `7d`, `1h30m` or `PT1H` into milliseconds, rounding up. A day has 24
/// hours.
pub(crate) fn duration(text: &str) -> Result<i64, String> {
    const EXPECTED: &str = "expected a duration such as 500ms, 30s, 15min, 1h30m, 7d or 2w";
    let text = text.trim();
    let mut units = text.split(|it: char| !it.is_ascii_alphabetic());
    if !text.starts_with(['P', 'p']) && units.any(|unit| unit == "M") {
        return Err("`M` could mean minutes or months; use `min` or `d`".to_owned());
    }
    // jiff reads the comma of `1,440min` as a decimal point, which would shorten a retention limit
    // a thousandfold.
    if text.contains(',') {
        return Err("a comma could separate thousands or a fraction; write 1440min or 1.5h".into());
    }
    let span: Span = text.to_ascii_lowercase().parse().map_err(|_invalid| {
        format!("{EXPECTED}, with the largest unit first and no fraction of a day or week")
    })?;
    // jiff reads `08:53:21` as a duration, but the user may mean a time of day.
    if span.is_negative() || text.contains(':') {
        return Err(EXPECTED.to_owned());
    }
    let duration = span
        .to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_calendar| "months and years have no fixed length; use days, such as 30d")?;
    let millis = duration.unsigned_abs().as_nanos().div_ceil(1_000_000);
    Ok(millis.try_into().map_err(|_overflow| EXPECTED)?)
}

/// Parses a positive number.
pub(crate) fn count(text: &str) -> Result<std::num::NonZeroUsize, &'static str> {
    text.trim().parse().or(Err("expected a whole number of 1 or more"))
}

/// Parses a positive [`duration`].
pub(crate) fn period(text: &str) -> Result<std::time::Duration, String> {
    let millis = u64::try_from(duration(text)?).ok().filter(|it| *it > 0);
    Ok(std::time::Duration::from_millis(millis.ok_or("the duration must be positive")?))
}

/// Parses a size such as `128M` into bytes. All units are powers of 1024.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    const EXPECTED: &str = "expected a size such as 4096, 512K, 128M or 1.5G";
    let text = text.trim().trim_start_matches('+').replace('_', "").to_ascii_lowercase();
    // `bytesize` reads `G` and `GB` as powers of 1000, and rounds a fraction of a byte down.
    let stem = text.strip_suffix('b').unwrap_or(&text);
    let binary = match stem.strip_suffix('i').unwrap_or(stem) {
        stem if stem.ends_with(['k', 'm', 'g', 't']) => format!("{stem}ib"),
        stem if stem.ends_with(['p', 'e']) || stem.contains('.') => return Err(EXPECTED.to_owned()),
        _ => text,
    };
    // `bytesize` saturates on overflow.
    let bytes = binary.parse().ok().map(|ByteSize(bytes)| bytes).filter(|it| *it < u64::MAX);
    Ok(bytes.ok_or(EXPECTED)?)
}

/// Parses a whole percentage, with or without `%`.
pub(crate) fn percent(text: &str) -> Result<u64, String> {
    let number = text.trim().trim_end_matches('%').trim_end().parse().ok();
    number.ok_or_else(|| "expected a whole percentage such as 10%".to_owned())
}

/// Parses `KEY=VALUE`, converting a value with a unit to the unit in the key's name.
pub(crate) fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    let (key, value) = (key.trim(), value.trim());
    let has_unit = value.starts_with(|first: char| first.is_ascii_digit() || first == 'P')
        && value.ends_with(|last: char| last.is_ascii_alphabetic() || last == '%');
    let whole = |unit: i64| match duration(value)? {
        millis if millis % unit == 0 => Ok((millis / unit).to_string()),
        _ => Err(format!("{value} is not a whole number in the unit of {key}")),
    };
    let value = match key.rsplit('.').next().filter(|_| has_unit) {
        Some("ms") => whole(1)?,
        Some("minutes") => whole(60_000)?,
        Some("hours") => whole(3_600_000)?,
        Some("bytes" | "size") => size(value)?.to_string(),
        Some("ratio") if value.ends_with('%') => {
            percent(value).map(|percent| format!("{}.{:02}", percent / 100, percent % 100))?
        }
        _ => value.to_owned(),
    };
    Ok((key.to_owned(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_state_their_assumptions() {
        const NOW: i64 = 1_760_086_401_000;
        for (text, millis, note) in [
            ("1760086401000", NOW, ""),
            ("NOW", NOW, ""),
            ("2025-10-10T10:53:21+02:00", NOW, ""),
            ("2025-10-10 10:53:21 +0200", NOW, ""),
            ("2025-10-10 08:53:21 utc", NOW, ""),
            ("2025-10-10T08:53:21.000", NOW, "using UTC"),
            ("2025-10-10 08:53:21,000", NOW, "using UTC"),
            ("2025-10-10", 1_760_054_400_000, "using UTC"),
            ("1760086401", 1_760_086_401, "pass 1760086401000"),
            ("1760086401000000", NOW * 1000, "microseconds"),
            ("20251010", 1_760_054_400_000, "using UTC"),
            ("20251010085321", NOW, "using UTC"),
            ("202510100853", NOW - 21_000, "using UTC"),
            ("2025/10/10", 1_760_054_400_000, "using UTC"),
            ("2025-10-10 8:53", NOW - 21_000, "using UTC"),
            ("[2025-10-10 08:53:21,000]", NOW, "using UTC"),
            ("20251350", 20_251_350, ""),
            ("PT1H", NOW - 3_600_000, "07:53"),
            ("P7D", NOW - 604_800_000, "2025-10-03"),
            ("7 days ago", NOW - 604_800_000, "2025-10-03"),
            ("+1h", NOW + 3_600_000, "09:53"),
        ] {
            let (found, said) = time_at(text, NOW).unwrap();
            assert_eq!((found, said.is_none()), (millis, note.is_empty()), "{text}");
            assert!(said.unwrap_or_default().contains(note), "{text}");
        }
        for text in ["", "P1M", "01/02/2025", "2025-02-30", "2025-10-10T08:00[Asia/Tokyo]", "1d²"]
        {
            assert!(time_at(text, NOW).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_have_their_documented_meaning() {
        for (text, millis) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("15min", 900_000),
            ("1h30m", 5_400_000),
            ("1.5 Hours", 5_400_000),
            ("PT90M", 5_400_000),
            ("7d", 604_800_000),
            ("2w", 1_209_600_000),
            ("0.5ms", 1),
        ] {
            assert_eq!(duration(text), Ok(millis), "{text}");
        }
        for text in ["", "7", "1M", "1M2d", "1mo", "1y", "-1h", "1h ago", "08:53:21", "1.5d"] {
            assert!(duration(text).is_err(), "{text}");
        }
        for text in ["1,440min", "3,600s", "1,5h", "PT1,000S"] {
            assert!(duration(text).unwrap_err().contains("comma"), "{text}");
        }
    }

    #[test]
    fn every_size_unit_is_a_power_of_1024() {
        for (text, bytes) in [
            ("4096", 4096),
            ("4_096 B", 4096),
            ("512K", 512 << 10),
            ("16 kB", 16 << 10),
            ("128Mi", 128 << 20),
            ("1.5G", 3 << 29),
            ("1GB", 1 << 30),
            ("1GiB", 1 << 30),
            ("2t", 2 << 40),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in [
            "",
            "G",
            "-1",
            "1.5",
            "1.000",
            "1P",
            "1EB",
            "1 gigabyte",
            "10kii",
            "1,024K",
            "99999999T",
        ] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn settings_convert_to_the_unit_of_their_key() {
        for (text, value) in [
            ("retention.ms = 7D", "604800000"),
            ("retention.ms=1h 30m", "5400000"),
            ("retention.ms=-1", "-1"),
            ("log.retention.hours=1d12h", "36"),
            ("retention.bytes=1.5 GiB", "1610612736"),
            ("segment.bytes=128m", "134217728"),
            ("min.cleanable.dirty.ratio=5%", "0.05"),
            ("cleanup.policy=compact", "compact"),
        ] {
            assert_eq!(setting(text).unwrap().1, value, "{text}");
        }
        for text in ["a.ms=1M", "a.ms=1G", "a.hours=90m", "a.bytes=1,5G", "a.bytes=99999999T"] {
            assert!(setting(text).is_err(), "{text}");
        }
    }
}
