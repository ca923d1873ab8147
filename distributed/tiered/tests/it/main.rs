//! Integration tests on a directory bucket with injected faults.

mod aborts;
mod catalog;
mod faults;
mod faulty_store;
mod fixture;
mod golden;
mod layout;
mod outages;
mod reads;
mod replicas;
mod retention;
