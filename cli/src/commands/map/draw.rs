//! Formats the map of a partition.

use std::ops::Range;

use alluvium_record_format::Offset;
use serde_json::{Value, json};

use super::Map;

/// The number of ranges, or of marks of one kind, that are listed.
const MAX_LISTED: usize = 6;

/// Maps offsets to columns.
struct Scale {
    start: i128,
    span: i128,
    width: i128,
}

impl Scale {
    fn column(&self, offset: Offset) -> usize {
        let scaled = (i128::from(offset.get()) - self.start) * self.width / self.span;
        usize::try_from(scaled.min(self.width - 1)).unwrap_or(0)
    }

    /// Draws `#` for a column whose offsets are all in `ranges`, and `+` if only some are.
    fn bar(&self, ranges: &[Range<Offset>]) -> String {
        let cell = |column: i128| {
            let low = self.start + column * self.span / self.width;
            let high = (self.start + (column + 1) * self.span / self.width).max(low + 1);
            let overlap = |it: &Range<Offset>| {
                (high.min(it.end.get().into()) - low.max(it.start.get().into())).max(0)
            };
            match ranges.iter().map(overlap).sum::<i128>() {
                0 => '.',
                covered if covered < high - low => '+',
                _ => '#',
            }
        };
        (0..self.width).map(cell).collect()
    }
}

/// Returns the symbol of each kind of mark, with the label and offset of each mark.
fn marks(map: &Map) -> [(char, Vec<(String, Offset)>); 4] {
    let open =
        map.transactions.iter().map(|it| (format!("open transaction of producer {}", it.0), it.1));
    [
        ('S', vec![("log start".to_owned(), map.log_start)]),
        ('e', map.epochs.iter().map(|it| (format!("epoch {}", it.0), it.1)).collect()),
        ('T', open.collect()),
        (
            'G',
            map.commits
                .iter()
                .map(|it| (format!("group {}", crate::columns::printable(&it.0)), it.1))
                .collect(),
        ),
    ]
}

/// Returns the partition count, and a line for each condition that needs attention.
pub(super) fn summary(maps: &[Map]) -> String {
    let end = |ranges: &[Range<Offset>]| ranges.last().map(|it| it.end);
    let saved = |it: &Map| it.backup.as_deref().map(end);
    let conditions = |it: &Map| {
        [
            ("only in the backup", !it.is_local),
            ("with missing offsets", it.local.len() > 1),
            (
                "shorter than the backup",
                !it.local.is_empty() && saved(it).flatten() > end(&it.local),
            ),
            ("without a backup", !it.local.is_empty() && saved(it) == Some(None)),
            (
                "with records after the backup",
                saved(it).flatten().is_some_and(|at| Some(at) < end(&it.local)),
            ),
            ("with an open transaction", !it.transactions.is_empty()),
            ("with remote records", !it.remote.is_empty()),
        ]
    };
    let mut lines = vec![crate::readable::Count(maps.len() as u64, "partition").to_string()];
    for (index, (label, _)) in conditions(&Map::default()).into_iter().enumerate() {
        let found =
            maps.iter().filter(|it| conditions(it)[index].1).filter_map(|it| it.path.file_name());
        let names: Vec<_> = found.map(|it| it.to_string_lossy().into_owned()).collect();
        if !names.is_empty() {
            lines.push(format!("  {} {label}: {}", names.len(), crate::readable::some_of(&names)));
        }
    }
    lines.join("\n") + "\n"
}

pub(super) fn text(map: &Map, width: u16) -> String {
    let remote = Some(&map.remote).filter(|it| !it.is_empty());
    let lanes = [("remote", remote), ("local", Some(&map.local)), ("backup", map.backup.as_ref())];
    let lanes: Vec<_> =
        lanes.into_iter().filter_map(|(name, ranges)| Some((name, ranges?))).collect();
    let marks = marks(map);
    let bounds = lanes.iter().flat_map(|it| it.1).flat_map(|it| [it.start, it.end]);
    let bounds = bounds.chain(marks.iter().flat_map(|it| &it.1).map(|it| it.1));
    let (first, last) =
        bounds.fold((map.log_start, map.log_start), |(low, high), it| (low.min(it), high.max(it)));
    let start = i128::from(first.get());
    let scale = Scale { start, span: (i128::from(last.get()) - start).max(1), width: width.into() };
    let mut lines = vec![format!("{}: offsets {first} to {last}", map.path.display())];
    for (name, ranges) in lanes {
        let listed: Vec<_> = ranges.iter().map(|it| format!("{}..{}", it.start, it.end)).collect();
        let listed = if listed.is_empty() { "none".to_owned() } else { shorten(listed) };
        lines.push(format!("  {name:6} {} {listed}", scale.bar(ranges)));
    }
    let mut row = vec![' '; width.into()];
    for (symbol, offset) in
        marks.iter().flat_map(|(symbol, found)| found.iter().map(|it| (*symbol, it.1)))
    {
        let cell = &mut row[scale.column(offset)];
        *cell = match (*cell, symbol) {
            // The first epoch always starts with the log.
            ('S', 'e') => 'S',
            (old, new) if old == ' ' || old == new => new,
            _ => '*',
        };
    }
    lines.push(format!("{:9}{}", "", row.into_iter().collect::<String>().trim_end()));
    for (symbol, found) in marks.into_iter().filter(|it| !it.1.is_empty()) {
        let listed = found.iter().map(|(label, offset)| format!("{label} at {offset}"));
        lines.push(format!("  {symbol} {}", shorten(listed.collect())));
    }
    lines.join("\n")
}

/// Joins the last few items.
fn shorten(mut items: Vec<String>) -> String {
    let excess = items.len().saturating_sub(MAX_LISTED);
    items.splice(..excess, (excess > 0).then(|| format!("{excess} more")));
    items.join(", ")
}

pub(super) fn json(map: &Map) -> String {
    let ranges = |ranges: &Vec<Range<Offset>>| {
        ranges.iter().map(|it| json!([it.start.get(), it.end.get()])).collect::<Value>()
    };
    let epochs = map.epochs.iter().map(|it| json!({ "epoch": it.0, "start_offset": it.1.get() }));
    let open = map
        .transactions
        .iter()
        .map(|it| json!({ "producer_id": it.0, "first_offset": it.1.get() }));
    let commits = map.commits.iter().map(|it| json!({ "group": it.0, "offset": it.1.get() }));
    let object = json!({
        "partition": map.path.to_string_lossy(), "log_start": map.log_start.get(),
        "remote": ranges(&map.remote), "local": ranges(&map.local),
        "backup": map.backup.as_ref().map(ranges), "epochs": epochs.collect::<Value>(),
        "open_transactions": open.collect::<Value>(), "commits": commits.collect::<Value>(),
        "on_disk": map.is_local,
    });
    object.to_string()
}
