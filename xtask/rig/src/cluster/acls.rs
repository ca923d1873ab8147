//! Sets the ACLs of a secured cluster.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::nodes::{CONTROLLER, Cluster};
use super::security::NODE;
use crate::wait::eventually;

/// A resource type, with its protocol code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
}

/// An ACL operation, with its protocol code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    All = 2,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
}

/// An access control entry and its resource pattern.
#[derive(Clone, Debug)]
pub struct Acl {
    /// The principal without `User:`.
    pub user: String,
    pub host: &'static str,
    pub operation: Operation,
    pub resource: Resource,
    pub name: String,
    pub is_prefixed: bool,
    pub is_allowed: bool,
}

impl Acl {
    /// The name of the cluster resource.
    pub const CLUSTER: &str = "kafka-cluster";

    /// Returns an ACL that allows an operation on a literal resource from any host.
    pub fn allow(user: &str, operation: Operation, resource: Resource, name: &str) -> Self {
        let (user, name) = (user.to_owned(), name.to_owned());
        Self { user, host: "*", operation, resource, name, is_prefixed: false, is_allowed: true }
    }

    /// Makes the name a prefix.
    #[must_use]
    pub fn prefixed(self) -> Self {
        Self { is_prefixed: true, ..self }
    }

    /// Returns the entry of a `CreateAcls` request.
    pub fn creation(&self) -> Value {
        json!({
            "resourceType": self.resource as i8, "resourceName": self.name,
            "resourcePatternType": if self.is_prefixed { 4 } else { 3 },
            "principal": format!("User:{}", self.user), "host": self.host,
            "operation": self.operation as i8,
            "permissionType": if self.is_allowed { 3 } else { 2 },
        })
    }

    /// Returns a filter for all ACLs of a user.
    pub fn filter(user: &str) -> Value {
        json!({
            "resourceTypeFilter": 1, "patternTypeFilter": 1, "operation": 1, "permissionType": 1,
            "principalFilter": format!("User:{user}"),
        })
    }
}

/// The user whose only ACL is created last, and is named after the number of the ACL set.
const MARKER: &str = "marker";

impl Cluster {
    /// Replaces all ACLs except for the nodes' own, and waits until every node applies them.
    pub fn set_acls(&mut self, acls: &[Acl]) -> Result<()> {
        let security = self.security.as_mut().context("the cluster is not secured")?;
        security.acl_sets += 1;
        let name = security.acl_sets.to_string();
        let marker = Acl::allow(MARKER, Operation::Describe, Resource::Group, &name);
        let users = acls.iter().chain([&marker]).map(|it| it.user.clone()).collect();
        let previous = std::mem::replace(&mut security.acl_users, users);
        let filters: Vec<_> = previous.iter().map(|it| Acl::filter(it)).collect();
        let deleted = self.call(CONTROLLER, "DeleteAcls", 3, &json!({"filters": filters}))?;
        all_succeeded(&deleted["filterResults"], filters.len())?;
        acls.chunks(1_000).chain([&[marker][..]]).try_for_each(|it| self.create_acls(it))?;
        for id in self.live_brokers().into_iter().chain([CONTROLLER]) {
            eventually(&format!("ACL set {name} on node {id}"), || {
                let found = self.call(id, "DescribeAcls", 3, &Acl::filter(MARKER))?;
                ensure!(found["resources"][0]["resourceName"] == name, "the node has {found}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Grants the nodes `ClusterAction` and nothing else.
    pub(super) fn authorize_nodes(&mut self) -> Result<()> {
        let acls = [Acl::allow(NODE, Operation::ClusterAction, Resource::Cluster, Acl::CLUSTER)];
        // The controller accepts requests before it is active.
        eventually("the nodes' ACL", || self.create_acls(&acls))
    }

    fn create_acls(&mut self, acls: &[Acl]) -> Result<()> {
        let creations: Vec<_> = acls.iter().map(Acl::creation).collect();
        let created = self.call(CONTROLLER, "CreateAcls", 3, &json!({"creations": creations}))?;
        all_succeeded(&created["results"], acls.len())
    }
}

fn all_succeeded(results: &Value, count: usize) -> Result<()> {
    let results = results.as_array().filter(|it| it.len() == count);
    let failed = results.context("an ACL has no result")?.iter().find(|it| it["errorCode"] != 0);
    ensure!(failed.is_none(), "the controller refused an ACL change: {failed:?}");
    Ok(())
}
