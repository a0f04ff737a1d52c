//! Lists, describes, configures and deletes groups.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, GroupId, ListGroupsRequest, ListGroupsResponse,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, consumer_group_describe_response as of_consumer,
    share_group_describe_response as of_share,
};
use kafka_protocol::protocol::StrBytes;
use quorate_machine::command::{LogConfig, Permission};
use quorate_node::service::Context;

use super::heartbeats::by_topic;
use super::state::{Group, Kind, Live, Member, Partition};
use super::{KIND, LOOK, admit, offsets, permit, with};
use crate::caller::Caller;
use crate::fault::{Fault, Told as _};
use crate::wire::{text, topic_name};
use crate::{ledger, share};

const CHANGE: &[Permission] = &[Permission::Consume, Permission::Manage];

pub(crate) async fn list(caller: &Caller, request: ListGroupsRequest) -> ListGroupsResponse {
    let (service, mut groups) = (caller.service(), Vec::new());
    // Clients ask every node, and join the answers.
    if service.other_leader(caller.home_shard()).await.is_some() {
        return ListGroupsResponse::default();
    }
    let passes = |filter: &[StrBytes], value: &str| {
        filter.is_empty() || filter.iter().any(|it| it.eq_ignore_ascii_case(value))
    };
    let find = async {
        let context = caller.home().await?;
        let mut names = std::collections::BTreeSet::new();
        ledger::states(service, &context, &ledger::prefix(KIND), |_, group: Group| {
            names.extend([group.name])
        })?;
        names.extend(
            caller
                .gateway
                .groups
                .slots
                .lock()
                .keys()
                .filter(|it| it.0 == context.namespace())
                .map(|it| it.1.clone()),
        );
        for name in names.into_iter().filter(|name| permit(&context, LOOK, name).is_ok()) {
            let (group, state) = look(caller, &context, &name)?;
            let kind = ["classic", "consumer", "share"][group.kind() as usize];
            if state != "Dead" && passes(&request.states_filter, state) && passes(&request.types_filter, kind)
            {
                let (group_id, protocol_type) = (GroupId(name.into()), group.protocol_type.into());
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
        if it.is_elsewhere() { Code::CoordinatorLoadInProgress.into() } else { it.of_coordinator() }
    };
    build!(ListGroupsResponse { error_code: find.await.map_err(loading).code(), groups })
}

/// A group and the name of its state, without loading it.
fn look(caller: &Caller, context: &Context, name: &str) -> Result<(Group, &'static str), Fault> {
    let slot =
        caller.gateway.groups.slots.lock().get(&(context.namespace().to_owned(), name.to_owned())).cloned();
    let of = |live: &Live| (live.group.clone(), live.state_name());
    if let Some(found) = slot.and_then(|slot| slot.held.try_lock().ok()?.as_ref().map(|held| of(&held.live)))
    {
        return Ok(found);
    }
    let (place, group, _) = ledger::load(caller.service(), context, (KIND, name))?;
    Ok(of(&Live::new(
        name,
        group,
        place.version != 0,
        caller.gateway.groups.budget.share(context.namespace()),
    )))
}

async fn find(caller: &Caller, name: &str) -> Result<(Group, &'static str), Fault> {
    let find = async {
        let context = admit(caller, LOOK, name).await?;
        with(&caller.gateway, &context, name, |live| Ok((live.group.clone(), live.state_name()))).await
    };
    find.await.map(|(found, _)| found).map_err(Fault::of_coordinator)
}

/// Each name once, so that a short request cannot ask for a huge response.
fn distinct(mut names: Vec<GroupId>) -> Vec<GroupId> {
    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

pub(crate) async fn describe(caller: &Caller, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let mut groups = Vec::new();
    for group_id in distinct(request.groups) {
        let found = find(caller, &group_id).await;
        let error_code = found.code();
        let (group, state) = found
            .ok()
            .filter(|it| it.0.kind() == Kind::Classic)
            .unwrap_or_else(|| (Group::default(), "Dead"));
        let listed = |(id, it): (&String, &Member)| {
            let known = it.metadata(&group.protocol).filter(|_| state == "Stable");
            build!(DescribedGroupMember {
                member_id: text(id),
                group_instance_id: it.instance.as_deref().map(text),
                client_id: text(&it.client_id),
                member_metadata: known.cloned().unwrap_or_default(),
                member_assignment: known.map(|_| it.assignment.clone()).unwrap_or_default(),
            })
        };
        groups.push(build!(DescribedGroup {
            error_code,
            group_id,
            group_state: state.into(),
            protocol_type: text(&group.protocol_type),
            protocol_data: text(if state == "Stable" { &group.protocol } else { "" }),
            members: group.members.iter().map(listed).collect(),
        }));
    }
    build!(DescribeGroupsResponse { groups })
}

/// The descriptions of consumer groups and share groups have types that differ in little but their names.
macro_rules! describe {
    ($caller:expr, $names:expr, $kind:expr, $module:ident, $more:expr) => {{
        let mut groups = Vec::new();
        for group_id in distinct($names) {
            let is_one = |found: &(Group, &str)| found.0.kind() == $kind && found.1 != "Dead";
            let found = find($caller, &group_id).await;
            let found = found.and_then(|it| {
                Some(it)
                    .filter(is_one)
                    .ok_or_else(|| Fault::new(Code::GroupIdNotFound, "there is no such group of this type"))
            });
            let (error_code, error_message, (group, state)) =
                (found.code(), found.message(), found.unwrap_or_default());
            let assignment = |partitions: &[Partition]| {
                let listed = |(topic_id, partitions)| {
                    let name = group
                        .topics
                        .iter()
                        .find(|topic| topic.id() == topic_id)
                        .map_or("", |topic| &topic.name);
                    build!($module::TopicPartitions { topic_id, topic_name: topic_name(name), partitions })
                };
                build!($module::Assignment { topic_partitions: by_topic(partitions).map(listed).collect() })
            };
            let listed = |(id, it): (&String, &Member)| {
                let member = build!($module::Member {
                    member_id: text(id),
                    member_epoch: it.epoch,
                    client_id: text(&it.client_id),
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
        let member =
            member.with_instance_id(own.instance.as_deref().map(text)).with_target_assignment(target);
        member
            .with_subscribed_topic_regex((!own.regex.is_empty()).then(|| text(&own.regex)))
            .with_member_type(1)
    };
    build!(ConsumerGroupDescribeResponse {
        groups: describe!(caller, request.group_ids, Kind::Consumer, of_consumer, more)
    })
}

pub(crate) async fn describe_share(
    caller: &Caller,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let more = |member, _: &Member, _| member;
    build!(ShareGroupDescribeResponse {
        groups: describe!(caller, request.group_ids, Kind::Share, of_share, more)
    })
}

pub(crate) async fn delete(caller: &Caller, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::new();
    for group_id in request.groups_names {
        let error_code = delete_one(caller, &group_id).await.map_err(Fault::of_coordinator).code();
        results.push(build!(DeletableGroupResult { group_id, error_code }));
    }
    build!(DeleteGroupsResponse { results })
}

async fn delete_one(caller: &Caller, name: &str) -> Result<(), Fault> {
    let (service, context) = (caller.service(), admit(caller, CHANGE, name).await?);
    let check = |live: &mut Live| match live.state_name() {
        "Dead" => Err(Code::GroupIdNotFound.into()),
        "Empty" => Ok(live.group.shared.clone()),
        _ => Err(Code::NonEmptyGroup.into()),
    };
    let (shared, fence) = with(&caller.gateway, &context, name, check).await?;
    for topic in shared {
        service.unshare_log(&context, &topic, &share::subscription(name)).await?;
    }
    service.catch_up(&context).await?;
    let prefix = offsets::committed(name);
    offsets::write(
        service,
        &context,
        &offsets::read(service, &context, &prefix)?,
        (None, Some(&prefix)),
        &[fence],
    )
    .await?;
    with(&caller.gateway, &context, name, |live| check(live).map(|_| live.delete())).await.map(drop)
}

/// The settings that were given for a group.
pub(crate) fn configs(caller: &Caller, context: &Context, name: &str) -> Result<Vec<LogConfig>, Fault> {
    permit(context, LOOK, name)?;
    Ok(look(caller, context, name)?.0.configs)
}

/// Replaces them, unless `change` returns nothing.
pub(crate) async fn configure(
    caller: &Caller,
    name: &str,
    change: impl FnOnce(&[LogConfig]) -> Result<Option<Vec<LogConfig>>, Fault>,
) -> Result<(), Fault> {
    let work = |live: &mut Live| {
        if let Some(configs) = change(&live.group.configs)? {
            live.group.configs = configs;
            live.store();
        }
        Ok(())
    };
    with(&caller.gateway, &admit(caller, CHANGE, name).await?, name, work).await.map(drop)
}
