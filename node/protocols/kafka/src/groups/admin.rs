//! Lists, describes, configures and deletes groups.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, GroupId,
    ListGroupsRequest, ListGroupsResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    consumer_group_describe_response as of_consumer, share_group_describe_response as of_share,
};
use kafka_protocol::protocol::StrBytes;
use prost::Message as _;
use quorate_machine::command::{LogConfig, Permission};
use quorate_service::Context;

use super::heartbeats::by_topic;
use super::{KIND, VIEW_PERMISSIONS, admit, offsets, permit, with_group};
use crate::caller::Caller;
use crate::caller::usage::distinct;
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::ITEM_BYTES;
use crate::operations::{self, NOT_ASKED};
use crate::state::group::{Group, Kind, LiveGroup, Member, Partition};
use crate::wire::{text, topic_name};
use crate::{ledger, share};

/// A group's description takes up to this many times its stored size in memory.
const DESCRIBED_FACTOR: usize = 8;
const CHANGE_PERMISSIONS: &[Permission] = &[Permission::Consume, Permission::Manage];

pub(crate) async fn list(caller: &Caller, request: ListGroupsRequest) -> ListGroupsResponse {
    let service = caller.service();
    let mut groups = Vec::new();
    // Only the coordinator lists groups. Clients query every node and merge the responses.
    if service.other_leader(caller.home_shard()).await.is_some() {
        return ListGroupsResponse::default();
    }
    let lowercase =
        |filter: &[StrBytes]| BTreeSet::from_iter(filter.iter().map(|it| it.to_ascii_lowercase()));
    let states = lowercase(&distinct(request.states_filter));
    let types = lowercase(&distinct(request.types_filter));
    let passes = |filter: &BTreeSet<String>, value: &str| {
        filter.is_empty() || filter.contains(&value.to_ascii_lowercase())
    };
    let find = async {
        let context = caller.admit_caught_up().await?;
        let mut names = BTreeSet::new();
        ledger::for_each_state(
            service,
            &context,
            &ledger::prefix(KIND),
            |_, group: Group| names.extend([group.name]),
        )
        .await?;
        names.extend(
            caller
                .gateway
                .groups
                .lock()
                .keys()
                .filter(|it| it.0 == context.namespace())
                .map(|it| it.1.clone()),
        );
        names.retain(|name| permit(&context, VIEW_PERMISSIONS, name).is_ok());
        for name in names {
            let (group, state) = read_group(caller, &context, &name).await?;
            caller.reserve(ITEM_BYTES + 2 * (name.len() + group.protocol_type.len()))?;
            let kind = ["classic", "consumer", "share"][group.kind() as usize];
            if state != "Dead" && passes(&states, state) && passes(&types, kind) {
                let group_id = GroupId(name.into());
                let protocol_type = group.protocol_type.into();
                groups.push(build!(ListedGroup {
                    group_id,
                    protocol_type,
                    group_state: state.into(),
                    group_type: kind.into()
                }));
            }
        }
        Ok(())
    };
    let loading = |it: Fault| {
        if it.is_not_leader() {
            Code::CoordinatorLoadInProgress.into()
        } else {
            it.for_coordinator()
        }
    };
    build!(ListGroupsResponse {
        error_code: find.await.map_err(loading).code(),
        groups
    })
}

/// Returns a copy of a group, and its Kafka state name, such as `Empty`. Does not load the group
/// into the coordinator's memory.
async fn read_group(
    caller: &Caller,
    context: &Context,
    name: &str,
) -> Result<(Group, &'static str), Fault> {
    tokio::task::yield_now().await;
    let slot = caller
        .gateway
        .groups
        .lock()
        .get(&(
            context.namespace().to_owned(),
            name.to_owned(),
            context.shard(),
        ))
        .cloned();
    let of = |live: &LiveGroup| (live.group.clone(), live.state_name());
    if let Some(found) = slot.and_then(|slot| {
        slot.held
            .try_lock()
            .ok()?
            .as_ref()
            .map(|held| of(&held.live))
    }) {
        return Ok(found);
    }
    let (place, group, _) = ledger::load(caller.service(), context, KIND, name).await?;
    Ok(of(&LiveGroup::new(
        name,
        group,
        place.version != 0,
        caller.gateway.budgets().groups.share(context.namespace()),
    )))
}

/// Whether a group does not exist. Call this before loading a group, because a loaded group takes
/// memory and has its own timer task.
async fn is_missing(caller: &Caller, context: &Context, name: &str) -> Result<bool, Fault> {
    let key = (
        context.namespace().to_owned(),
        name.to_owned(),
        context.shard(),
    );
    if caller.gateway.groups.lock().contains_key(&key) {
        return Ok(false);
    }
    caller.catch_up(context).await?;
    Ok(read_group(caller, context, name).await?.1 == "Dead")
}

/// Returns a group, its state name and, if requested, the caller's authorized operations.
async fn find_group(
    caller: &Caller,
    name: &str,
    with_operations: bool,
) -> Result<(Group, &'static str, i32), Fault> {
    let find = async {
        let context = admit(caller, VIEW_PERMISSIONS, name).await?;
        let operations = if with_operations {
            operations::allowed_on_group(&context, name)
        } else {
            NOT_ASKED
        };
        if is_missing(caller, &context, name).await? {
            return Ok((Group::default(), "Dead", operations));
        }
        let copy = |live: &mut LiveGroup| {
            caller.reserve(DESCRIBED_FACTOR * live.group.encoded_len())?;
            Ok((live.group.clone(), live.state_name(), operations))
        };
        Ok(with_group(&caller.gateway, &context, name, copy).await?.0)
    };
    find.await.map_err(Fault::for_coordinator)
}

pub(crate) async fn describe(
    caller: &Caller,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let mut groups = Vec::new();
    for group_id in distinct(request.groups) {
        let found = find_group(caller, &group_id, request.include_authorized_operations).await;
        let error_code = found.code();
        let (group, state, authorized_operations) = found
            .ok()
            .filter(|it| it.0.kind() == Kind::Classic)
            .unwrap_or_else(|| (Group::default(), "Dead", NOT_ASKED));
        let listed = |(id, it): (&String, &Member)| {
            let known = it.metadata(&group.protocol).filter(|_| state == "Stable");
            build!(DescribedGroupMember {
                member_id: text(id),
                group_instance_id: it.instance.as_deref().map(text),
                client_id: text(&it.client_id),
                client_host: text(&it.host),
                member_metadata: known.cloned().unwrap_or_default(),
                member_assignment: known.map(|_| it.assignment.clone()).unwrap_or_default(),
            })
        };
        groups.push(build!(DescribedGroup {
            error_code,
            group_id,
            group_state: state.into(),
            protocol_type: text(&group.protocol_type),
            protocol_data: text(if state == "Stable" {
                &group.protocol
            } else {
                ""
            }),
            authorized_operations,
            members: group.members.iter().map(listed).collect(),
        }));
    }
    build!(DescribeGroupsResponse { groups })
}

/// Describes consumer groups or share groups, whose response types are nearly identical.
macro_rules! describe {
    ($caller:expr, $request:expr, $kind:expr, $module:ident, $more:expr) => {{
        let mut groups = Vec::new();
        for group_id in distinct($request.group_ids) {
            let is_one = |found: &(Group, &str, i32)| found.0.kind() == $kind && found.1 != "Dead";
            let found =
                find_group($caller, &group_id, $request.include_authorized_operations).await;
            let found = found.and_then(|it| {
                Some(it).filter(is_one).ok_or_else(|| {
                    Fault::new(Code::GroupIdNotFound, "there is no such group of this type")
                })
            });
            let error_code = found.code();
            let error_message = found.message();
            let (group, state, authorized_operations) =
                found.unwrap_or_else(|_| (Group::default(), "", NOT_ASKED));
            let names = BTreeMap::from_iter(
                group
                    .topics
                    .iter()
                    .map(|it| (it.id(), topic_name(&it.name))),
            );
            let assignment = |partitions: &[Partition]| {
                let listed = |(topic_id, partitions)| {
                    let topic_name = names.get(&topic_id).cloned().unwrap_or_default();
                    build!($module::TopicPartitions {
                        topic_id,
                        topic_name,
                        partitions
                    })
                };
                build!($module::Assignment {
                    topic_partitions: by_topic(partitions).map(listed).collect()
                })
            };
            let listed = |(id, it): (&String, &Member)| {
                let member = build!($module::Member {
                    member_id: text(id),
                    member_epoch: it.epoch,
                    client_id: text(&it.client_id),
                    client_host: text(&it.host),
                    subscribed_topic_names: it.topics.iter().map(|name| topic_name(name)).collect(),
                    assignment: assignment(&it.assigned),
                });
                $more(member, it, assignment(&it.target))
            };
            groups.push(build!($module::DescribedGroup {
                error_code,
                error_message,
                group_id,
                group_state: state.into(),
                group_epoch: group.generation,
                assignment_epoch: group.generation,
                assignor_name: text(&group.protocol),
                authorized_operations,
                members: group.members.iter().map(listed).collect(),
            }));
        }
        groups
    }};
}

pub(crate) async fn describe_consumer(
    caller: &Caller,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let more = |member: of_consumer::Member, own: &Member, target| {
        let member = member
            .with_instance_id(own.instance.as_deref().map(text))
            .with_target_assignment(target);
        member
            .with_subscribed_topic_regex((!own.regex.is_empty()).then(|| text(&own.regex)))
            .with_member_type(1)
    };
    build!(ConsumerGroupDescribeResponse {
        groups: describe!(caller, request, Kind::Consumer, of_consumer, more)
    })
}

pub(crate) async fn describe_share(
    caller: &Caller,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let more = |member, _: &Member, _| member;
    build!(ShareGroupDescribeResponse {
        groups: describe!(caller, request, Kind::Share, of_share, more)
    })
}

pub(crate) async fn delete(caller: &Caller, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::new();
    for group_id in distinct(request.groups_names) {
        let error_code = delete_one(caller, &group_id)
            .await
            .map_err(Fault::for_coordinator)
            .code();
        results.push(build!(DeletableGroupResult {
            group_id,
            error_code
        }));
    }
    build!(DeleteGroupsResponse { results })
}

async fn delete_one(caller: &Caller, name: &str) -> Result<(), Fault> {
    let service = caller.service();
    let context = admit(caller, CHANGE_PERMISSIONS, name).await?;
    if is_missing(caller, &context, name).await? {
        return Err(Code::GroupIdNotFound.into());
    }
    let check = |live: &mut LiveGroup| match live.state_name() {
        "Dead" => Err(Code::GroupIdNotFound.into()),
        "Empty" => Ok(live.group.clone()),
        _ => Err(Code::NonEmptyGroup.into()),
    };
    let (group, fence) = with_group(&caller.gateway, &context, name, check).await?;
    service.catch_up(&context).await?;
    for topic in &group.shared {
        let identity = group.created.get(topic).map(|it| &it.identity[..]);
        share::unsubscribe(service, &context, name, topic, identity).await?;
    }
    let prefix = offsets::committed_prefix(name);
    offsets::write(
        service,
        &context,
        &offsets::read(service, &context, &prefix).await?,
        None,
        Some(&prefix),
        &[fence],
    )
    .await?;
    with_group(&caller.gateway, &context, name, |live| {
        check(live).map(|_| live.delete())
    })
    .await
    .map(drop)
}

/// Returns a group's explicitly set configs.
pub(crate) async fn configs(
    caller: &Caller,
    context: &Context,
    name: &str,
) -> Result<Vec<LogConfig>, Fault> {
    permit(context, VIEW_PERMISSIONS, name)?;
    let (group, _) = read_group(caller, context, name).await?;
    caller.charge_steps(group.encoded_len() >> 10).await?;
    Ok(group.configs)
}

/// Replaces a group's configs, unless `change` returns `None`.
pub(crate) async fn configure(
    caller: &Caller,
    name: &str,
    change: impl FnOnce(&[LogConfig]) -> Result<Option<Vec<LogConfig>>, Fault>,
) -> Result<(), Fault> {
    let work = |live: &mut LiveGroup| {
        if let Some(configs) = change(&live.group.configs)? {
            live.group.configs = configs;
            live.mark_dirty();
        }
        Ok(())
    };
    with_group(
        &caller.gateway,
        &admit(caller, CHANGE_PERMISSIONS, name).await?,
        name,
        work,
    )
    .await
    .map(drop)
}
