//! Compressed payloads.

mod corrupt_after_key;
mod cuts;
mod golden;
mod gzip_members;
mod levels;
mod limits;
mod lz4_frames;
mod malformed;
mod prop_codec;
mod streaming;
mod support;
mod xerial;
mod zstd_frames;
