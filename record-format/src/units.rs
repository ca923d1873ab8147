//! Newtypes that keep offsets, file positions, timestamps and IDs apart.

use core::fmt;

macro_rules! unit {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        #[cfg_attr(feature = "serde", serde(transparent))]
        pub struct $name($inner);

        impl $name {
            /// The largest representable value.
            pub const MAX: Self = Self(<$inner>::MAX);

            /// Wraps a raw value without validating it.
            #[must_use]
            pub const fn new(raw: $inner) -> Self {
                Self(raw)
            }

            /// Returns the raw value.
            #[must_use]
            pub const fn get(self) -> $inner {
                self.0
            }

            /// Adds `count`, returning `None` on overflow.
            #[must_use]
            pub const fn checked_add(self, count: $inner) -> Option<Self> {
                match self.0.checked_add(count) {
                    Some(sum) => Some(Self(sum)),
                    None => None,
                }
            }
        }

        impl From<$inner> for $name {
            fn from(raw: $inner) -> Self {
                Self(raw)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

unit! {
    /// The logical position of a record in its partition. Never negative in a valid log.
    Offset(i64)
}
unit! {
    /// An offset relative to its segment's base offset.
    ///
    /// It is stored as a signed 32-bit integer, so valid values do not exceed `i32::MAX`.
    RelativeOffset(u32)
}
unit! {
    /// A byte position in a file. Segment files are smaller than 2 GiB.
    Position(u32)
}
unit! {
    /// Milliseconds since the Unix epoch. A missing timestamp is represented as `None`.
    Timestamp(i64)
}
unit! {
    /// A partition leader epoch, which increases with each leader change.
    LeaderEpoch(i32)
}
unit! {
    /// The ID of an idempotent or transactional producer.
    ProducerId(i64)
}
unit! {
    /// A producer epoch. A higher epoch fences lower ones with the same producer ID.
    ProducerEpoch(i16)
}
unit! {
    /// A record's sequence number within a producer epoch. Wraps from `i32::MAX` to 0.
    Sequence(i32)
}

impl Position {
    /// Converts a length to a position, saturating at [`Position::MAX`]. Useful for reporting
    /// errors, where the conversion must not fail.
    #[must_use]
    pub fn saturating_from_len(len: usize) -> Self {
        Self(u32::try_from(len).unwrap_or(u32::MAX))
    }

    /// Advances by `len` bytes, saturating at [`Position::MAX`].
    #[must_use]
    pub fn saturating_add_len(self, len: usize) -> Self {
        Self(self.0.saturating_add(u32::try_from(len).unwrap_or(u32::MAX)))
    }
}

impl Offset {
    /// Returns this offset relative to `base`, or `None` if the result is outside `0..=i32::MAX`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use alluvium_record_format::{Offset, RelativeOffset};
    /// let base = Offset::new(100);
    /// assert_eq!(Offset::new(107).relative_to(base), Some(RelativeOffset::new(7)));
    /// assert_eq!(Offset::new(99).relative_to(base), None);
    /// ```
    #[must_use]
    pub fn relative_to(self, base: Self) -> Option<RelativeOffset> {
        let delta = self.0.checked_sub(base.0)?;
        i32::try_from(delta).ok()?;
        u32::try_from(delta).ok().map(RelativeOffset)
    }
}

impl Sequence {
    /// Adds a non-negative `count`, wrapping from `i32::MAX` to 0.
    #[must_use]
    pub const fn wrapping_add(self, count: i32) -> Self {
        Self(self.0.wrapping_add(count) & i32::MAX)
    }

    /// Subtracts a non-negative `count`, wrapping from 0 to `i32::MAX`.
    #[must_use]
    pub const fn wrapping_sub(self, count: i32) -> Self {
        Self(self.0.wrapping_sub(count) & i32::MAX)
    }
}
