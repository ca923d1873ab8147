//! `ListGroups`, `DescribeGroups`, `DeleteGroups` and `OffsetDelete`.

use std::collections::{BTreeSet, HashSet};

use alluvium_metadata::ResourceType;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    GroupId, ListGroupsRequest, ListGroupsResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{code, topic_id};
use crate::access::Access;
use crate::groups::Coordinator;
use crate::state::BrokerState;

pub(super) async fn list(
    groups: &Coordinator,
    access: &Access<'_>,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let filter = |names: &[StrBytes]| {
        let names: HashSet<_> = names.iter().map(|it| it.trim().to_ascii_lowercase()).collect();
        move |name: &str| names.is_empty() || names.contains(&name.to_ascii_lowercase())
    };
    let listed = groups.list().await;
    let (has_state, has_type) = (filter(&request.states_filter), filter(&request.types_filter));
    let response = ListGroupsResponse::default().with_error_code(code(&listed));
    let mut listed = listed.unwrap_or_default();
    listed.retain(|group| has_state(&group.group_state) && has_type(&group.group_type));
    if !access.allows_cluster() {
        listed.retain(|group| access.allows(ResourceType::Group, &group.group_id));
    }
    response.with_groups(listed)
}

pub(super) async fn describe(
    groups: &Coordinator,
    access: &Access<'_>,
    version: i16,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let (mut described, deadline) = (Vec::new(), groups.deadline());
    for id in distinct(request.groups) {
        if let Err(error) = access.group(&id) {
            described
                .push(DescribedGroup::default().with_group_id(id).with_error_code(error.code()));
            continue;
        }
        let dead = DescribedGroup::default().with_group_state("Dead".into());
        let mut group = match groups.with(&id, deadline, |shard, _| shard.describe(&id)).await {
            Ok(group) => group,
            Err(ResponseError::GroupIdNotFound) if version < 6 => dead,
            Err(error @ ResponseError::GroupIdNotFound) => dead
                .with_error_code(error.code())
                .with_error_message(Some(format!("Group {:.255} not found.", id.as_str()).into())),
            Err(error) => DescribedGroup::default().with_error_code(error.code()),
        };
        if request.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations = access.operations(ResourceType::Group, &id);
        }
        described.push(group.with_group_id(id));
    }
    DescribeGroupsResponse::default().with_groups(described)
}

pub(super) async fn delete(
    groups: &Coordinator,
    access: &Access<'_>,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let (mut writes, mut results, deadline) = (Vec::new(), Vec::new(), groups.deadline());
    for id in distinct(request.groups_names) {
        let write = async {
            access.group(&id)?;
            groups.with(&id, deadline, |shard, _| shard.delete(&id)).await
        }
        .await;
        writes.push((DeletableGroupResult::default().with_group_id(id), write));
    }
    for (result, write) in writes {
        results.push(result.with_error_code(code(&Coordinator::committed(write, deadline).await)));
    }
    DeleteGroupsResponse::default().with_results(results)
}

pub(super) async fn delete_offsets(
    state: &BrokerState,
    access: &Access<'_>,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    if let Err(error) = access.group(&request.group_id) {
        return OffsetDeleteResponse::default().with_error_code(error.code());
    }
    let key = |topic: &str, index| {
        access.topic(topic)?;
        topic_id(state, topic, index).map(|_| (topic.to_owned(), index))
    };
    let mut keys = BTreeSet::new();
    for topic in &request.topics {
        keys.extend(topic.partitions.iter().flat_map(|it| key(&topic.name, it.partition_index)));
    }
    let (id, deadline) = (&request.group_id, state.groups.deadline());
    let write =
        state.groups.with(id, deadline, |shard, _| shard.delete_offsets(id, &mut keys)).await;
    if let Err(error) = Coordinator::committed(write, deadline).await {
        return OffsetDeleteResponse::default().with_error_code(error.code());
    }
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let outcome = match key(&topic.name, partition.partition_index) {
                Ok(key) if keys.contains(&key) => Err(ResponseError::GroupSubscribedToTopic),
                outcome => outcome,
            };
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code(&outcome))
        });
        OffsetDeleteResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

/// Removes repeated IDs, which would multiply the response size.
fn distinct(mut ids: Vec<GroupId>) -> Vec<GroupId> {
    let mut seen = HashSet::new();
    ids.retain(|id| seen.insert(id.clone()));
    ids
}
