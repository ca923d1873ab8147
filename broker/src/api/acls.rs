//! The ACL APIs. Without an authorizer, each returns `SECURITY_DISABLED`.
//!
//! Source: `AclBindingFilter` in Kafka.

use std::collections::BTreeMap;

use alluvium_metadata::Acl;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};

use crate::access::Access;

/// The wildcard of each enum in a filter.
const ANY: i8 = 1;
/// The pattern type that selects the patterns which cover a name.
const MATCH: i8 = 2;
const STANDALONE: &str = "a standalone broker has no authorizer";

/// Refuses each creation in standalone mode. A cluster member forwards the request instead.
pub(super) fn create(request: &CreateAclsRequest) -> CreateAclsResponse {
    let result = AclCreationResult::default()
        .with_error_code(ResponseError::SecurityDisabled.code())
        .with_error_message(Some(STANDALONE.into()));
    CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
}

/// Refuses each deletion in standalone mode. A cluster member forwards the request instead.
pub(super) fn delete(request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult::default()
        .with_error_code(ResponseError::SecurityDisabled.code())
        .with_error_message(Some(STANDALONE.into()));
    DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
}

/// Lists the matching ACLs of the metadata image.
pub(super) fn describe(access: &Access<'_>, request: &DescribeAclsRequest) -> DescribeAclsResponse {
    let response = DescribeAclsResponse::default();
    let acls = match access.cluster().and(access.acls().ok_or(ResponseError::SecurityDisabled)) {
        Ok(acls) => acls,
        Err(error) => {
            return response
                .with_error_code(error.code())
                .with_error_message(Some(error.to_string().into()));
        }
    };
    let mut patterns = BTreeMap::<_, Vec<_>>::new();
    for acl in acls.iter().filter(|acl| matches(request, acl)) {
        patterns
            .entry((acl.resource_type, &acl.resource_name, acl.pattern_type))
            .or_default()
            .push(
                AclDescription::default()
                    .with_principal(acl.principal.clone().into())
                    .with_host(acl.host.clone().into())
                    .with_operation(acl.operation)
                    .with_permission_type(acl.permission_type),
            );
    }
    let resources = patterns.into_iter().map(|((resource_type, name, pattern_type), acls)| {
        DescribeAclsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(name.clone().into())
            .with_pattern_type(pattern_type)
            .with_acls(acls)
    });
    response.with_resources(resources.collect())
}

fn matches(filter: &DescribeAclsRequest, acl: &Acl) -> bool {
    let has_code = |wanted, code| wanted == ANY || wanted == code;
    let has_text = |wanted: Option<&str>, text: &str| wanted.is_none_or(|it| it == text);
    let name = filter.resource_name_filter.as_deref();
    let has_pattern = match filter.pattern_type_filter {
        MATCH => name.is_none_or(|name| acl.covers(name)),
        wanted => has_code(wanted, acl.pattern_type) && has_text(name, &acl.resource_name),
    };
    has_pattern
        && has_code(filter.resource_type_filter, acl.resource_type)
        && has_code(filter.operation, acl.operation)
        && has_code(filter.permission_type, acl.permission_type)
        && has_text(filter.principal_filter.as_deref(), &acl.principal)
        && has_text(filter.host_filter.as_deref(), &acl.host)
}
