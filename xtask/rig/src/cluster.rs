//! A Kafka cluster on loopback, with brokers of either implementation.

mod driver;
mod node;
mod nodes;
mod topics;

pub use self::driver::Driver;
pub use self::node::{Kind, Node};
pub use self::nodes::{CONTROLLER, Cluster, Programs, TEST_PROPERTIES};
pub use self::topics::Partition;
