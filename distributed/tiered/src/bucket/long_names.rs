//! Stores a name that is too long for a file system as two nested directories.
//!
//! A topic name of 249 characters and its topic ID exceed the limit together.

const NAME_MAX: usize = 255;

/// The bytes that the outer directory takes. It ends in `+`, which no topic name contains.
const HEAD_BYTES: usize = 200;

/// Returns the relative path of a key in a directory bucket.
pub(super) fn split(key: &str) -> String {
    let names = key.split('/').map(|name| match name.split_at_checked(HEAD_BYTES) {
        Some((head, rest)) if name.len() > NAME_MAX => format!("{head}+/{rest}"),
        _ => name.to_owned(),
    });
    names.collect::<Vec<_>>().join("/")
}

/// Returns the key of a relative path.
pub(super) fn join(path: &str) -> String {
    path.split_inclusive('/').map(|it| it.strip_suffix('/').and_then(head).unwrap_or(it)).collect()
}

/// Returns the start of the long name, if `name` is an outer directory.
pub(super) fn head(name: &str) -> Option<&str> {
    name.strip_suffix('+').filter(|it| it.len() == HEAD_BYTES)
}
