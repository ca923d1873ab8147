//! Decides requests by ACLs. Source: `StandardAuthorizerData` in Kafka.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use crate::{Acl, Acls};

const ANY_USER: &str = "User:*";

/// A kind of resource. The discriminants are Kafka's protocol codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[repr(i8)]
pub enum ResourceType {
    /// A topic.
    Topic = 2,
    /// A consumer, share or streams group.
    Group = 3,
    /// The cluster, whose name is [`Authorizer::CLUSTER`].
    Cluster = 4,
    /// A transactional ID.
    TransactionalId = 5,
}

/// An operation on a resource. The discriminants are Kafka's protocol codes.
#[doc(alias = "AclOperation")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[repr(i8)]
pub enum Operation {
    /// Fetching from a topic, or being a member of a group.
    Read = 3,
    /// Producing to a topic, or running transactions.
    Write = 4,
    /// Creating topics.
    Create = 5,
    /// Deleting a topic, a group or records.
    Delete = 6,
    /// Changing a resource.
    Alter = 7,
    /// Seeing a resource. Implied by `Read`, `Write`, `Delete` and `Alter`.
    Describe = 8,
    /// Acting as a broker.
    ClusterAction = 9,
    /// Reading configs. Implied by `AlterConfigs`.
    DescribeConfigs = 10,
    /// Changing configs.
    AlterConfigs = 11,
    /// Getting a producer ID without `Write` on any topic.
    IdempotentWrite = 12,
}

macro_rules! codes {
    ($($name:ty),*) => {$(
        impl $name {
            /// Returns Kafka's protocol code.
            #[must_use]
            #[expect(clippy::as_conversions, reason = "reads the discriminant")]
            pub const fn code(self) -> i8 {
                self as i8
            }
        }
    )*};
}

codes!(ResourceType, Operation);

impl Operation {
    /// Returns whether an ACL applies to this operation. Only an allowance implies others.
    fn is_matched_by(self, acl: &Acl) -> bool {
        let implying: &[Self] = match self {
            _ if acl.permission_type != Acl::ALLOW => &[],
            Self::Describe => &[Self::Read, Self::Write, Self::Delete, Self::Alter],
            Self::DescribeConfigs => &[Self::AlterConfigs],
            _ => &[],
        };
        [Acl::ALL, self.code()].contains(&acl.operation)
            || implying.iter().any(|it| it.code() == acl.operation)
    }
}

/// An authenticated principal and the address that it connects from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    principal: String,
    address: IpAddr,
    /// The address as Java prints it, which is what an ACL must contain.
    host: String,
}

impl Requester {
    /// Creates the requester whose principal is `User:NAME`.
    #[must_use]
    pub fn user(name: &str, address: IpAddr) -> Self {
        let address = address.to_canonical();
        let host = match address {
            IpAddr::V4(ip) => ip.to_string(),
            IpAddr::V6(ip) => ip.segments().map(|it| format!("{it:x}")).join(":"),
        };
        Self { principal: format!("User:{name}"), address, host }
    }

    /// Returns the principal's name, without its type.
    #[must_use]
    pub fn name(&self) -> &str {
        self.principal.strip_prefix("User:").unwrap_or_default()
    }

    /// Returns the address. An IPv4-mapped address is converted to IPv4.
    #[must_use]
    pub const fn address(&self) -> IpAddr {
        self.address
    }

    fn is_at(&self, host: &str) -> bool {
        host == "*" || host == self.host || self.is_in_range(host).unwrap_or(false)
    }

    fn is_in_range(&self, cidr: &str) -> Option<bool> {
        let (network, bits) = cidr.split_once('/')?;
        let common_bits = match self.address {
            IpAddr::V4(ip) => {
                // Unlike `Ipv4Addr`, Kafka accepts leading zeros.
                let octets: Option<Vec<u8>> =
                    network.split('.').map(|it| it.parse().ok()).collect();
                (ip.to_bits() ^ u32::from_be_bytes(octets?.try_into().ok()?)).leading_zeros()
            }
            IpAddr::V6(ip) => {
                (ip.to_bits() ^ network.parse::<Ipv6Addr>().ok()?.to_bits()).leading_zeros()
            }
        };
        Some(common_bits >= bits.parse().ok()?)
    }
}

/// Applies ACLs as Kafka's `StandardAuthorizer` does. It performs no I/O.
///
/// # Examples
///
/// ```
/// use alluvium_metadata::{Authorizer, MetadataImage, Operation, Requester, ResourceType};
///
/// let (image, authorizer) = (MetadataImage::default(), Authorizer::new(["User:admin"]));
/// let may_read = |name| {
///     let user = Requester::user(name, [127, 0, 0, 1].into());
///     authorizer.allows(image.acls(), &user, Operation::Read, ResourceType::Topic, "orders")
/// };
/// assert!(may_read("admin") && !may_read("guest"));
/// ```
#[doc(alias = "StandardAuthorizer")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    super_users: BTreeSet<String>,
    allows_without_acls: bool,
}

impl Authorizer {
    /// The name of the only resource of type [`ResourceType::Cluster`].
    pub const CLUSTER: &str = "kafka-cluster";

    /// Creates an authorizer that allows everything to the principals in `super.users`.
    #[must_use]
    pub fn new(super_users: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { super_users: super_users.into_iter().map(Into::into).collect(), ..Self::default() }
    }

    /// Sets `allow.everyone.if.no.acl.found`, which opens the resources that no ACL covers.
    #[must_use]
    pub const fn allow_without_acls(mut self, is_allowed: bool) -> Self {
        self.allows_without_acls = is_allowed;
        self
    }

    /// Returns whether a requester may perform an operation. A denial overrides any allowance.
    #[must_use]
    pub fn allows(
        &self,
        acls: &Acls,
        requester: &Requester,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        if self.super_users.contains(&requester.principal) {
            return true;
        }
        let (mut is_covered, mut is_allowed) = (false, false);
        for principals in acls.covering(resource_type.code(), name) {
            is_covered = true;
            let own =
                [&requester.principal, ANY_USER].into_iter().filter_map(|it| principals.get(it));
            let own = own.flat_map(|acls| acls.values());
            for acl in own.filter(|acl| operation.is_matched_by(acl) && requester.is_at(&acl.host))
            {
                if acl.permission_type != Acl::ALLOW {
                    return false;
                }
                is_allowed = true;
            }
        }
        is_allowed || (!is_covered && self.allows_without_acls)
    }

    /// Returns whether a requester may perform an operation on at least one possible resource.
    /// Visits every ACL, and ignores implied operations.
    ///
    /// Source: `Authorizer.authorizeByResourceType` in Kafka.
    #[must_use]
    pub fn allows_any(
        &self,
        acls: &Acls,
        requester: &Requester,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        // Kafka tests for super users and for the default with this name.
        if self.allows(acls, requester, operation, resource_type, "hardcode") {
            return true;
        }
        let own = acls.iter().filter(|acl| {
            acl.resource_type == resource_type.code()
                && [&*requester.principal, ANY_USER].contains(&&*acl.principal)
                && [Acl::ALL, operation.code()].contains(&acl.operation)
                && requester.is_at(&acl.host)
        });
        let (allowed, denied): (Vec<_>, Vec<_>) =
            own.partition(|it| it.permission_type == Acl::ALLOW);
        let is_wildcard = |acl: &Acl| acl.pattern_type == Acl::LITERAL && acl.resource_name == "*";
        let overrides = |deny: &Acl, allow: &Acl| {
            is_wildcard(deny)
                || (deny.covers(&allow.resource_name)
                    && !is_wildcard(allow)
                    && (deny.pattern_type != Acl::LITERAL || allow.pattern_type == Acl::LITERAL))
        };
        allowed.iter().any(|allow| !denied.iter().any(|deny| overrides(deny, allow)))
    }
}
