//! `DescribeClientQuotas`, from the metadata image. This broker does not apply the quotas, but
//! `kafka-configs.sh` needs the API to list users. Source: `ClientQuotasImage` in Kafka.

use std::collections::BTreeSet;

use alluvium_metadata::{MetadataImage, QuotaEntity};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use crate::access::Access;

/// The match types: one name, the default entity, and any entity of the type.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

pub(super) fn describe(
    image: &MetadataImage,
    access: &Access<'_>,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let response = DescribeClientQuotasResponse::default();
    if let Err(error) = access.cluster().and_then(|()| check(request)) {
        return response
            .with_error_code(error.code())
            .with_error_message(Some(error.to_string().into()))
            .with_entries(None);
    }
    let entries = image.client_quotas().filter(|(entity, _)| matches(request, entity)).map(
        |(entity, values)| {
            let entity = entity.iter().map(|(kind, name)| {
                EntityData::default()
                    .with_entity_type(kind.clone().into())
                    .with_entity_name(name.clone().map(Into::into))
            });
            let values = values.map(|(key, value)| {
                ValueData::default().with_key(key.to_owned().into()).with_value(value)
            });
            EntryData::default().with_entity(entity.collect()).with_values(values.collect())
        },
    );
    response.with_entries(Some(entries.collect()))
}

fn check(request: &DescribeClientQuotasRequest) -> Result<(), ResponseError> {
    let mut kinds = BTreeSet::new();
    for part in &request.components {
        if !["", "ip", "user", "client-id"].contains(&&*part.entity_type) {
            return Err(ResponseError::UnsupportedVersion);
        }
        let is_valid = matches!(
            (part.match_type, &part._match),
            (EXACT, Some(_)) | (DEFAULT | SPECIFIED, None)
        );
        if !is_valid || part.entity_type.is_empty() || !kinds.insert(&*part.entity_type) {
            return Err(ResponseError::InvalidRequest);
        }
    }
    if kinds.contains("ip") && kinds.len() > 1 {
        Err(ResponseError::InvalidRequest)
    } else {
        Ok(())
    }
}

fn matches(request: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    (!request.strict || entity.len() == request.components.len())
        && request.components.iter().all(|part| {
            let name = entity.get(&*part.entity_type);
            name.is_some_and(|it| {
                part.match_type == SPECIFIED || it.as_deref() == part._match.as_deref()
            })
        })
}
