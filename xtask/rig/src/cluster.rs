//! A Kafka cluster on loopback, with brokers of either implementation.

mod acls;
mod authority;
mod driver;
mod node;
mod nodes;
pub mod security;
mod topics;

pub use self::acls::{Acl, Operation, Resource};
pub use self::authority::{Authority, Certificate};
pub use self::driver::{Driver, Session};
pub use self::node::{Kind, Node};
pub use self::nodes::{CONTROLLER, Cluster, Programs, TEST_PROPERTIES};
pub use self::topics::Partition;
