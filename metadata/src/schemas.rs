//! The [`Schema`] of every record type. View the source of a static to see its fields.

#[rustfmt::skip]
pub(crate) mod consumer_protocol;
#[rustfmt::skip]
pub(crate) mod group;
#[rustfmt::skip]
pub(crate) mod kraft;
#[rustfmt::skip]
pub(crate) mod remote_log;
#[rustfmt::skip]
pub(crate) mod share;
#[rustfmt::skip]
pub(crate) mod streams_group;
#[rustfmt::skip]
pub(crate) mod transaction;

pub use self::consumer_protocol::*;
pub use self::group::*;
pub use self::kraft::*;
pub use self::remote_log::*;
pub use self::share::*;
pub use self::streams_group::*;
pub use self::transaction::*;
use crate::Schema;

/// Returns every schema in this module.
pub fn all() -> impl Iterator<Item = &'static Schema> {
    let tables = [
        consumer_protocol::ALL,
        group::ALL,
        kraft::ALL,
        remote_log::ALL,
        share::ALL,
        streams_group::ALL,
        transaction::ALL,
    ];
    tables.into_iter().flatten().copied()
}
