//! `ApiVersions`: lists the supported APIs and versions.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::ApiVersion;

use super::{SUPPORTED_APIS, codes, encode};
use crate::net::{Disconnect, Header, Reply};
use crate::state::BrokerState;

/// Lists the APIs. An unsupported request version gets a version 0 response, so that the client can
/// retry with a lower version.
pub(super) fn handle(state: &BrokerState, header: &Header) -> Result<Reply, Disconnect> {
    let mut response = ApiVersionsResponse::default().with_api_keys(all());
    if super::supports(header.key, header.version) {
        if let Some(cluster) = state.cluster() {
            super::clustered::extend_versions(cluster, header.version, &mut response);
        }
        return encode(header, header.version, &response.with_error_code(codes::NONE));
    }
    let response = response.with_error_code(ResponseError::UnsupportedVersion.code());
    encode(header, 0, &response)
}

fn all() -> Vec<ApiVersion> {
    let of = |served: &super::SupportedApi| {
        ApiVersion::default()
            .with_api_key(served.key as i16)
            .with_min_version(served.advertised_min)
            .with_max_version(served.max)
    };
    SUPPORTED_APIS.iter().map(of).collect()
}
