//! A cluster's ACLs, indexed by resource and principal.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use alluvium_record_format::Uuid;

use crate::{Message, MetadataError};

/// An access control entry with its resource pattern. The numbers are Kafka's protocol codes.
#[doc(alias = "StandardAcl")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acl {
    /// The code of a [`ResourceType`](crate::ResourceType).
    pub resource_type: i8,
    /// The resource's name, a prefix, or `*` for all.
    pub resource_name: String,
    /// [`Self::LITERAL`] or [`Self::PREFIXED`].
    pub pattern_type: i8,
    /// The principal, such as `User:orders`, or `User:*` for all.
    pub principal: String,
    /// An IP address, a CIDR range, or `*` for all.
    pub host: String,
    /// The code of an [`Operation`](crate::Operation), or [`Self::ALL`].
    pub operation: i8,
    /// [`Self::ALLOW`] or [`Self::DENY`].
    pub permission_type: i8,
}

impl Acl {
    /// The pattern type that matches one name, or all with `*`.
    pub const LITERAL: i8 = 3;
    /// The pattern type that matches the names with a prefix.
    pub const PREFIXED: i8 = 4;
    /// The operation that matches all others.
    pub const ALL: i8 = 2;
    /// The permission type that denies.
    pub const DENY: i8 = 2;
    /// The permission type that allows.
    pub const ALLOW: i8 = 3;

    pub(super) fn new(record: &Message) -> Result<Self, MetadataError> {
        Ok(Self {
            resource_type: record.get("ResourceType")?,
            resource_name: record.get("ResourceName")?,
            pattern_type: record.get("PatternType")?,
            principal: record.get("Principal")?,
            host: record.get("Host")?,
            operation: record.get("Operation")?,
            permission_type: record.get("PermissionType")?,
        })
    }

    /// Returns whether the pattern covers a resource name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        if self.pattern_type == Self::LITERAL {
            self.resource_name == name || self.resource_name == "*"
        } else {
            name.starts_with(&self.resource_name)
        }
    }

    const fn section(&self) -> Section {
        (self.resource_type, self.pattern_type == Self::LITERAL)
    }
}

/// A set of ACLs. A clone shares them, and compares in constant time until either side changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls(Arc<Index>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Index {
    by_id: BTreeMap<Uuid, Arc<Acl>>,
    /// Holds no empty map.
    by_pattern: BTreeMap<Section, BTreeMap<Arc<str>, Arc<ByPrincipal>>>,
}

/// A resource type, and whether the patterns are literal.
type Section = (i8, bool);

/// The ACLs of one resource pattern.
pub(crate) type ByPrincipal = BTreeMap<Arc<str>, BTreeMap<Uuid, Arc<Acl>>>;

impl Acls {
    /// Returns all ACLs, ordered by ID.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Acl> {
        self.0.by_id.values().map(Arc::as_ref)
    }

    /// Returns the patterns that cover a resource, in time that is logarithmic in their number.
    pub(crate) fn covering<'a>(
        &'a self,
        resource_type: i8,
        name: &'a str,
    ) -> impl Iterator<Item = &'a ByPrincipal> {
        let section = |is_literal| self.0.by_pattern.get(&(resource_type, is_literal));
        let (literal, prefixed) = (section(true), section(false));
        let mut rest = Some(name);
        let prefixes = std::iter::from_fn(move || {
            loop {
                // No prefix of the name sorts between this key and `upper`.
                let upper = rest?;
                let (key, acls) =
                    prefixed?.range::<str, _>((Unbounded, Included(upper))).next_back()?;
                if upper.starts_with(&**key) {
                    rest = key.char_indices().next_back().and_then(|(at, _)| upper.get(..at));
                    return Some(acls);
                }
                let mut pairs = upper.char_indices().zip(key.chars());
                rest = upper.get(..pairs.find(|((_, ours), theirs)| ours != theirs)?.0.0);
            }
        });
        let literals = [name, "*"].into_iter().filter_map(move |name| literal?.get(name));
        literals.chain(prefixes).map(Arc::as_ref)
    }

    pub(super) fn insert(&mut self, id: Uuid, acl: Acl) {
        self.remove(id);
        let (index, acl) = (Arc::make_mut(&mut self.0), Arc::new(acl));
        let names = index.by_pattern.entry(acl.section()).or_default();
        let principals = Arc::make_mut(names.entry(acl.resource_name.as_str().into()).or_default());
        principals.entry(acl.principal.as_str().into()).or_default().insert(id, Arc::clone(&acl));
        index.by_id.insert(id, acl);
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<()> {
        let index = Arc::make_mut(&mut self.0);
        let acl = index.by_id.remove(&id)?;
        let names = index.by_pattern.get_mut(&acl.section())?;
        let principals = Arc::make_mut(names.get_mut(&*acl.resource_name)?);
        let ids = principals.get_mut(&*acl.principal)?;
        ids.remove(&id);
        if ids.is_empty() {
            principals.remove(&*acl.principal);
        }
        if principals.is_empty() {
            names.remove(&*acl.resource_name);
        }
        if names.is_empty() {
            index.by_pattern.remove(&acl.section());
        }
        Some(())
    }
}
