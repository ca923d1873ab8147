//! Compressed payloads.

mod corrupt_after_key;
mod golden;
mod gzip_members;
mod levels;
mod limits;
mod lz4_frames;
mod malformed;
mod prop_codec;
mod streaming;
mod support;
mod truncated;
mod xerial;
mod zstd_frames;
