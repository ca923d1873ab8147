//! The part of `ApiVersions` that depends on the cluster: forwarded APIs and feature levels.

use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};

use super::{CLUSTER_APIS, forward};
use crate::api::served;
use crate::cluster::{Cluster, FEATURES};

pub(in crate::api) fn extend(cluster: &Cluster, version: i16, response: &mut ApiVersionsResponse) {
    let Some(controller) = cluster.controller.active() else { return };
    let forwarded = forward::apis().filter_map(|api| {
        let theirs = controller.versions.api_keys.iter().find(|it| it.api_key == api.key as i16)?;
        Some(served(api.key, api.min.max(theirs.min_version), api.max.min(theirs.max_version)))
    });
    for api in forwarded.chain(CLUSTER_APIS.iter().copied()) {
        response.api_keys.retain(|it| it.api_key != api.key as i16);
        let entry = ApiVersion::default().with_api_key(api.key as i16);
        response.api_keys.push(entry.with_min_version(api.min).with_max_version(api.max));
    }
    response.api_keys.sort_by_key(|it| it.api_key);
    if version < 3 {
        return;
    }
    // Clients that send a version below 4 reject a minimum of 0.
    for (name, min, max) in FEATURES.into_iter().filter(|it| version >= 4 || it.1 > 0) {
        let feature = SupportedFeatureKey::default().with_name(name.into());
        response.supported_features.push(feature.with_min_version(min).with_max_version(max));
    }
    let (image, offset) = cluster.image_and_offset();
    let finalized = image.features().map(|(name, level)| {
        let feature = FinalizedFeatureKey::default().with_name(name.to_owned().into());
        feature.with_min_version_level(level).with_max_version_level(level)
    });
    // No metadata record holds this level.
    let kraft =
        controller.versions.finalized_features.iter().find(|it| &*it.name == "kraft.version");
    response.finalized_features = finalized.chain(kraft.cloned()).collect();
    response.finalized_features_epoch = offset;
}
