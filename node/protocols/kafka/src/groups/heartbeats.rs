//! The heartbeat-driven group protocols: consumer groups (KIP-848) and share groups (KIP-932).

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, TopicName, consumer_group_heartbeat_response as of_consumer,
    share_group_heartbeat_response as of_share,
};
use quorate_machine::command::LogConfig;
use quorate_service::Context;
use uuid::Uuid;

use super::{USE_PERMISSIONS, admit, matching, with_group};
use crate::caller::Caller;
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::ID_BYTES_MAX;
use crate::share;
use crate::state::group::assign::ASSIGNORS;
use crate::state::group::{Created, Kind, LiveGroup, Member, Partition};
use crate::state::topics::Topic;
use crate::wire::text;

const LEAVE_EPOCH: i32 = -1;
/// The epoch that a static member sends when it leaves temporarily.
const STATIC_LEAVE_EPOCH: i32 = -2;
/// The most new subscriptions recorded in one write of a share group's state. Subscriptions are
/// batched because each write stores the whole group.
const SUBSCRIPTIONS_PER_WRITE: usize = 64;

/// A heartbeat. Absent fields are unchanged.
#[derive(Default)]
struct Heartbeat {
    id: String,
    epoch: i32,
    instance: Option<String>,
    rebalance_ms: Option<u32>,
    topics: Option<Vec<String>>,
    regex: Option<String>,
    assignor: Option<String>,
    owned: Option<BTreeSet<Partition>>,
}

/// The member's epoch, its partitions and the heartbeat interval.
type Answer = (i32, Option<Vec<Partition>>, i32);

/// Groups sorted partitions by topic.
pub(super) fn by_topic(partitions: &[Partition]) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let topics = partitions.chunk_by(|one, other| one.topic() == other.topic());
    topics.map(|all| (all[0].topic(), all.iter().map(|it| it.index).collect()))
}

fn sorted_topic_names(topics: Option<Vec<TopicName>>) -> Option<Vec<String>> {
    topics.map(|all| {
        BTreeSet::from_iter(all.iter().map(|name| name.to_string()))
            .into_iter()
            .collect()
    })
}

pub(crate) async fn handle_consumer(
    caller: &Caller,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let generate_id = || Uuid::from_bytes(caller.service().random_id()).to_string();
    let id = if request.member_id.is_empty() && request.member_epoch == 0 {
        generate_id()
    } else {
        request.member_id.to_string()
    };
    let owned = request.topic_partitions.map(|all| {
        all.iter()
            .flat_map(|it| {
                it.partitions
                    .iter()
                    .map(|index| Partition::new(it.topic_id, *index))
            })
            .collect()
    });
    let beat = Heartbeat {
        id: id.clone(),
        epoch: request.member_epoch,
        instance: request.instance_id.map(|it| it.to_string()),
        rebalance_ms: request.rebalance_timeout_ms.try_into().ok(),
        topics: sorted_topic_names(request.subscribed_topic_names),
        regex: request.subscribed_topic_regex.map(|it| it.to_string()),
        assignor: request.server_assignor.map(|it| it.to_string()),
        owned,
    };
    let done = heartbeat(caller, &request.group_id, Kind::Consumer, beat)
        .await
        .map_err(Fault::for_coordinator);
    let error_code = done.code();
    let error_message = done.message();
    let member_id = done.is_ok().then(|| id.into());
    let (member_epoch, assigned, heartbeat_interval_ms) = done.unwrap_or_default();
    let listed = |(topic_id, partitions)| {
        build!(of_consumer::TopicPartitions {
            topic_id,
            partitions
        })
    };
    let assignment = assigned.map(|all| {
        build!(of_consumer::Assignment {
            topic_partitions: by_topic(&all).map(listed).collect()
        })
    });
    build!(ConsumerGroupHeartbeatResponse {
        error_code,
        error_message,
        member_id,
        member_epoch,
        heartbeat_interval_ms,
        assignment
    })
}

pub(crate) async fn handle_share(
    caller: &Caller,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let id = request.member_id.to_string();
    let topics = sorted_topic_names(request.subscribed_topic_names);
    let beat = Heartbeat {
        id,
        epoch: request.member_epoch,
        topics,
        ..Heartbeat::default()
    };
    let done = heartbeat(caller, &request.group_id, Kind::Share, beat)
        .await
        .map_err(Fault::for_coordinator);
    let error_code = done.code();
    let error_message = done.message();
    let member_id = Some(text(&request.member_id));
    let (member_epoch, assigned, heartbeat_interval_ms) = done.unwrap_or_default();
    let listed = |(topic_id, partitions)| {
        build!(of_share::TopicPartitions {
            topic_id,
            partitions
        })
    };
    let assignment = assigned.map(|all| {
        build!(of_share::Assignment {
            topic_partitions: by_topic(&all).map(listed).collect()
        })
    });
    build!(ShareGroupHeartbeatResponse {
        error_code,
        error_message,
        member_id,
        member_epoch,
        heartbeat_interval_ms,
        assignment
    })
}

async fn heartbeat(
    caller: &Caller,
    name: &str,
    kind: Kind,
    beat: Heartbeat,
) -> Result<Answer, Fault> {
    if name.is_empty() || !(1..=ID_BYTES_MAX).contains(&beat.id.len()) {
        return Err(Fault::new(
            Code::InvalidRequest,
            "the group id or the member id is empty or too long",
        ));
    }
    if beat
        .assignor
        .as_ref()
        .is_some_and(|it| !ASSIGNORS.contains(&it.as_str()))
    {
        return Err(Fault::new(
            Code::UnsupportedAssignor,
            "the assignors are uniform and range",
        ));
    }
    let context = admit(caller, USE_PERMISSIONS, name).await?;
    let in_use = || {
        Fault::new(
            Code::GroupIdNotFound,
            "the group is in use with another protocol",
        )
    };
    // Lock the group only to find the member. Matching topics to a pattern may take long, so it
    // runs without the lock.
    let find = |live: &mut LiveGroup| {
        if live.try_set_kind(kind) {
            live.find_member(&beat)
        } else {
            Err(in_use())
        }
    };
    let ((known, _), _) = with_group(&caller.gateway, &context, name, find).await?;
    let names = beat.topics.as_ref().unwrap_or(&known.topics);
    let pattern = beat.regex.as_ref().unwrap_or(&known.regex);
    let matched = if beat.epoch < 0 {
        Vec::new()
    } else {
        matching::find_subscribed_topics(caller, &context, names, pattern).await?
    };
    let mut to_share = None;
    let work = |live: &mut LiveGroup| {
        if !live.try_set_kind(kind) {
            return Err(in_use());
        }
        let id = beat.id.clone();
        let answer = live.handle_heartbeat(beat, caller, matched)?;
        let member = live.group.members.get(&id).filter(|_| kind == Kind::Share);
        to_share = member.map(|it| (it.matched.clone(), live.group.configs.clone()));
        Ok(answer)
    };
    let (answer, _) = with_group(&caller.gateway, &context, name, work).await?;
    let (topics, configs) = to_share.unwrap_or_default();
    for some in topics.chunks(SUBSCRIPTIONS_PER_WRITE) {
        subscribe(caller, &context, name, some, &configs).await?;
    }
    Ok(answer)
}

/// Creates a share group's missing subscriptions. Stores the group's state twice: first with the
/// topic names, and afterwards with the identities of the new subscriptions.
async fn subscribe(
    caller: &Caller,
    context: &Context,
    group: &str,
    topics: &[String],
    configs: &[LogConfig],
) -> Result<(), Fault> {
    let service = caller.service();
    tokio::task::coop::consume_budget().await;
    let missing = Vec::from_iter(
        topics
            .iter()
            .filter(|it| !share::is_subscribed(service, context, group, it)),
    );
    if missing.is_empty() {
        return Ok(());
    }
    // Record the topics before creating their subscriptions. If this node stops in between, a later
    // deletion of the group can still find every subscription.
    let announce = |live: &mut LiveGroup| {
        for topic in &missing {
            if live.group.created.remove(*topic).is_some() || !live.group.shared.contains(topic) {
                live.group.shared.retain(|known| known != *topic);
                live.group.shared.push((*topic).clone());
                live.mark_dirty();
            }
        }
        Ok(())
    };
    with_group(&caller.gateway, context, group, announce).await?;
    let mut created = Vec::new();
    for topic in missing {
        match share::subscribe(service, context, group, topic, configs).await {
            Ok(true) => {
                let found = service.sub_identity(context, topic, &share::subscription_name(group));
                created.extend(found.map(|(_, it)| {
                    (
                        topic.clone(),
                        Created {
                            identity: it.into(),
                        },
                    )
                }));
            }
            // The topic was just deleted. Ignore the error, because the client would treat it as
            // fatal.
            Err(fault) if fault.code == Code::UnknownTopicOrPartition => {}
            done => drop(done?),
        }
    }
    let note = |live: &mut LiveGroup| {
        live.group.created.extend(created);
        live.mark_dirty();
        Ok(())
    };
    with_group(&caller.gateway, context, group, note)
        .await
        .map(drop)
}

impl LiveGroup {
    fn handle_heartbeat(
        &mut self,
        beat: Heartbeat,
        caller: &Caller,
        topics: Vec<Topic>,
    ) -> Result<Answer, Fault> {
        let id = beat.id.as_str();
        let prefix = if self.group.kind() == Kind::Share {
            "share"
        } else {
            "consumer"
        };
        let [session_ms, interval_ms] = ["session.timeout.ms", "heartbeat.interval.ms"]
            .map(|it| self.configs().number(&format!("{prefix}.{it}")));
        let (mut member, replaced) = self.find_member(&beat)?;
        if beat.epoch < 0 {
            match beat.epoch == STATIC_LEAVE_EPOCH && member.instance.is_some() {
                true => self.leave_temporarily(id, member),
                false => self.remove(id),
            }
            return Ok((beat.epoch.min(LEAVE_EPOCH), None, 0));
        }
        let before = (member.matched.clone(), member.assignor.clone());
        member.topics = beat.topics.unwrap_or(member.topics);
        member.regex = beat.regex.unwrap_or(member.regex);
        member.assignor = beat.assignor.unwrap_or(member.assignor);
        member.rebalance_ms = beat.rebalance_ms.unwrap_or(member.rebalance_ms);
        member.session_ms = session_ms as u32;
        member.client_id.clone_from(&caller.client_id);
        member.host.clone_from(&caller.peer.host);
        member.matched = topics.iter().map(|topic| topic.name.clone()).collect();
        let known = replaced.as_deref().unwrap_or(id);
        let mut is_changed = !self.group.members.contains_key(known)
            || (&before.0, &before.1) != (&member.matched, &member.assignor);
        if self.group.members.get(id) != Some(&member) {
            self.check_capacity(known, &member)?;
            replaced
                .inspect(|old| drop(self.remove_without_rebalance(old, Code::FencedInstanceId)));
            self.group.members.insert(id.into(), member);
            self.group.protocol_type = prefix.into();
            self.mark_dirty();
        }
        for topic in topics {
            match self
                .group
                .topics
                .binary_search_by(|known| known.name.cmp(&topic.name))
            {
                Ok(at) if self.group.topics[at] == topic => continue,
                Ok(at) => self.group.topics[at] = topic,
                Err(at) => self.group.topics.insert(at, topic),
            }
            is_changed = true;
        }
        if is_changed {
            self.reassign();
        }
        self.reconcile(id, beat.owned.as_ref());
        let member = self.touch(id, None)?;
        Ok((
            member.epoch,
            Some(member.assigned.clone()),
            interval_ms as i32,
        ))
    }

    /// Finds the member that sent a heartbeat. If it replaces a static member, also returns the
    /// replaced member's id.
    fn find_member(&mut self, beat: &Heartbeat) -> Result<(Member, Option<String>), Fault> {
        if beat.epoch != 0 {
            let member = self.touch(&beat.id, beat.instance.as_deref())?;
            let is_assigned = |it: &Partition| member.assigned.binary_search(it).is_ok();
            // Accept the member's previous epoch too, since the response with the new epoch may
            // have been lost.
            let is_behind =
                beat.epoch == member.previous_epoch && beat.owned.iter().flatten().all(is_assigned);
            let is_current = beat.epoch < 0 || beat.epoch == member.epoch || is_behind;
            return if is_current {
                Ok((member.clone(), None))
            } else {
                Err(Code::FencedMemberEpoch.into())
            };
        }
        let replaced = self
            .static_member_id(beat.instance.as_deref())
            .filter(|holder| *holder != beat.id);
        let known = self
            .group
            .members
            .get(replaced.as_ref().unwrap_or(&beat.id))
            .cloned()
            .unwrap_or_default();
        if replaced.is_some() && known.epoch != STATIC_LEAVE_EPOCH {
            return Err(Code::UnreleasedInstanceId.into());
        }
        // A joining member owns no partitions.
        let (assigned, revoking) = Default::default();
        Ok((
            Member {
                instance: beat.instance.clone(),
                epoch: 0,
                previous_epoch: 0,
                assigned,
                revoking,
                ..known
            },
            replaced,
        ))
    }

    /// Handles a static member's temporary leave. Its target assignment stays reserved until its
    /// session ends.
    fn leave_temporarily(&mut self, id: &str, member: Member) {
        self.revocations.remove(id);
        self.group.members.insert(
            id.into(),
            Member {
                epoch: STATIC_LEAVE_EPOCH,
                assigned: Vec::new(),
                revoking: Vec::new(),
                ..member
            },
        );
        self.mark_dirty();
    }
}
