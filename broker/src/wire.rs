//! Wire protocol primitives and request validation.

mod reader;
mod shape;
mod shapes;
mod writer;

pub(crate) use reader::{Malformed, Reader};
pub(crate) use shape::check;
pub(crate) use writer::Writer;
