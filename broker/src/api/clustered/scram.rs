//! `DescribeUserScramCredentials`, from the metadata image. Source: `ScramImage` in Kafka.

use std::collections::BTreeMap;

use alluvium_metadata::MetadataImage;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use crate::access::Access;

pub(super) fn describe(
    image: &MetadataImage,
    access: &Access<'_>,
    request: &DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    if let Err(error) = access.cluster() {
        let denied = DescribeUserScramCredentialsResult::default().with_error_code(error.code());
        let results = request.users.iter().flatten().map(|_| denied.clone());
        return DescribeUserScramCredentialsResponse::default()
            .with_error_code(error.code())
            .with_results(results.collect());
    }
    let mut known = BTreeMap::<_, Vec<_>>::new();
    for (user, mechanism, iterations) in image.scram_credentials() {
        let info = CredentialInfo::default().with_mechanism(mechanism).with_iterations(iterations);
        known.entry(user).or_default().push(info);
    }
    let mut is_repeated = BTreeMap::new();
    for user in request.users.iter().flatten() {
        is_repeated.entry(&*user.name).and_modify(|it| *it = true).or_insert(false);
    }
    if is_repeated.is_empty() {
        is_repeated.extend(known.keys().map(|user| (*user, false)));
    }
    let results = is_repeated.into_iter().map(|(user, is_repeated)| {
        let result =
            DescribeUserScramCredentialsResult::default().with_user(user.to_owned().into());
        let (error, message) = match known.remove(user) {
            _ if is_repeated => (ResponseError::DuplicateResource, "the user is listed twice"),
            None => (ResponseError::ResourceNotFound, "the user has no SCRAM credential"),
            Some(infos) => return result.with_credential_infos(infos),
        };
        result.with_error_code(error.code()).with_error_message(Some(message.into()))
    });
    DescribeUserScramCredentialsResponse::default().with_results(results.collect())
}
