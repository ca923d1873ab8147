//! Uses the core crates together, as another project does.

#[cfg(test)]
mod serialization;
#[cfg(test)]
mod server;
