//! The classic group protocol: all members join, one of them assigns, and all fetch their
//! assignments.
//!
//! The coordinator treats protocol types and assignments as opaque, because Kafka Streams and
//! Connect define their own.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use tokio::sync::oneshot::{self, Receiver, Sender};
use tokio::time::Instant;

use super::{Kind, LiveGroup, Member, millis};
use crate::fault::Fault;
use crate::limits::{INITIAL_REBALANCE_DELAY, STATE_BYTES_MAX};
use crate::wire::reader::Reader;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Phase {
    /// The group is stable or empty.
    #[default]
    Stable,
    /// Waiting for members to join. The phase ends once all have joined, but no sooner than
    /// `earliest` and no later than `latest`.
    Joining { earliest: Instant, latest: Instant },
    /// The leader must send the assignments by this deadline.
    Syncing(Instant),
}

/// The response to a join.
#[derive(Default)]
pub(crate) struct Joined {
    pub(crate) member: String,
    pub(crate) generation: i32,
    pub(crate) protocol: String,
    pub(crate) leader: String,
    /// For the leader: each member's id, instance id and metadata.
    pub(crate) members: Vec<(String, Option<String>, Bytes)>,
    pub(crate) skips_assignment: bool,
}

pub(crate) struct Join {
    pub(crate) id: String,
    /// Whether the coordinator has just generated the member id.
    pub(crate) is_new: bool,
    pub(crate) member: Member,
    pub(crate) protocol_type: String,
    pub(crate) version: i16,
}

#[derive(Default)]
pub(crate) struct Waiters {
    joining: BTreeMap<String, Sender<Result<Joined, Code>>>,
    syncing: BTreeMap<String, Sender<Result<Bytes, Code>>>,
    /// Member ids that were issued to clients that have not joined yet, each with its deadline for
    /// joining.
    promised: BTreeMap<String, Instant>,
}

impl Waiters {
    pub(crate) fn has(&self, id: &str) -> bool {
        self.joining.contains_key(id) || self.syncing.contains_key(id)
    }

    pub(crate) fn promised_count(&self) -> usize {
        self.promised.len()
    }

    pub(crate) fn fail(&mut self, id: &str, code: Code) {
        drop(self.joining.remove(id).map(|it| it.send(Err(code))));
        drop(self.syncing.remove(id).map(|it| it.send(Err(code))));
    }
}

impl Member {
    pub(crate) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols
            .iter()
            .find(|it| it.name == protocol)
            .map(|it| &it.metadata)
    }

    /// The topics in the member's protocol metadata, if it is a consumer.
    pub(crate) fn subscription(&self) -> Option<Vec<&str>> {
        let mut from = Reader(&self.protocols.first()?.metadata);
        let _version = from.i16()?;
        let count = from.i32()?;
        let mut topic = || {
            from.i16()
                .and_then(|length| str::from_utf8(from.nullable(length.into())??).ok())
        };
        let mut topics = (0..count).map(|_| topic()).collect::<Option<Vec<_>>>()?;
        topics.sort_unstable();
        Some(topics)
    }
}

fn ready_receiver<T>(answer: Result<T, Code>) -> Receiver<Result<T, Code>> {
    let (sender, receiver) = oneshot::channel();
    drop(sender.send(answer));
    receiver
}

impl LiveGroup {
    pub(crate) fn join(&mut self, join: Join) -> Result<Receiver<Result<Joined, Code>>, Fault> {
        let Join {
            id,
            is_new,
            mut member,
            protocol_type,
            version,
        } = join;
        let replaced = self
            .static_member_id(member.instance.as_deref())
            .filter(|_| is_new);
        self.check_protocols(replaced.as_ref().unwrap_or(&id), &member, &protocol_type)?;
        let is_promised = self.waiters.promised.remove(&id).is_some();
        self.check_capacity(replaced.as_ref().unwrap_or(&id), &member)?;
        if is_new && member.instance.is_none() && version >= 4 {
            self.waiters
                .promised
                .insert(id, self.now + millis(member.session_ms));
            return Err(Code::MemberIdRequired.into());
        }
        if !is_new && !is_promised {
            self.touch(&id, member.instance.as_deref())?;
        }
        let was_empty = self.group.members.is_empty();
        let leader = self.group.leader.clone();
        let before = match &replaced {
            Some(old) => self.remove_without_rebalance(old, Code::FencedInstanceId),
            None => self.group.members.get(&id).cloned(),
        };
        let is_same = before.as_ref().is_some_and(|old| match replaced {
            // A restarted consumer's metadata lists different owned partitions, so compare only the
            // subscription.
            Some(_) if protocol_type == "consumer" => {
                old.subscription() == member.subscription()
                    && member.metadata(&self.group.protocol).is_some()
            }
            _ => old.protocols == member.protocols,
        });
        member.assignment = before.map(|old| old.assignment).unwrap_or_default();
        self.sessions
            .insert(id.clone(), self.now + millis(member.session_ms));
        self.group.members.insert(id.clone(), member);
        self.group.protocol_type = protocol_type;
        self.has_grown = true;
        if replaced.as_ref() == Some(&leader) {
            self.group.leader.clone_from(&id);
        }
        match (self.phase, is_same, replaced.is_some()) {
            (Phase::Stable, true, true) => {
                self.mark_dirty();
                // Before `JoinGroup` version 9, do not tell a restarted group leader that it is the
                // leader. It would compute new assignments, and those versions have no flag to make
                // it skip that step.
                let joined = self.join_response(&id);
                let skips_assignment = version >= 9 && self.group.leader == id;
                let joined = if skips_assignment {
                    joined
                } else {
                    Joined {
                        leader,
                        members: Vec::new(),
                        ..joined
                    }
                };
                return Ok(ready_receiver(Ok(Joined {
                    skips_assignment,
                    ..joined
                })));
            }
            (Phase::Stable, true, false) if id != leader => {
                return Ok(ready_receiver(Ok(self.join_response(&id))));
            }
            (Phase::Syncing(_), true, false) => {
                return Ok(ready_receiver(Ok(self.join_response(&id))));
            }
            _ => {}
        }
        let (sender, receiver) = oneshot::channel();
        self.waiters.fail(&id, Code::RebalanceInProgress);
        self.waiters.joining.insert(id, sender);
        self.begin_rebalance();
        if let Phase::Joining { earliest, latest } = &mut self.phase
            && (was_empty || *earliest > self.now)
        {
            *earliest = (self.now + INITIAL_REBALANCE_DELAY).min(*latest);
        }
        self.advance_rebalance();
        Ok(receiver)
    }

    fn check_protocols(
        &mut self,
        id: &str,
        member: &Member,
        protocol_type: &str,
    ) -> Result<(), Fault> {
        let is_classic = self.try_set_kind(Kind::Classic);
        let others = || {
            self.group
                .members
                .iter()
                .filter(|(other, _)| *other != id)
                .map(|(_, it)| it)
        };
        let has_type = !protocol_type.is_empty()
            && (protocol_type == self.group.protocol_type || others().next().is_none());
        let is_common = member
            .protocols
            .iter()
            .any(|own| others().all(|other| other.metadata(&own.name).is_some()));
        if is_classic && has_type && is_common {
            Ok(())
        } else {
            Err(Code::InconsistentGroupProtocol.into())
        }
    }

    fn join_response(&self, id: &str) -> Joined {
        let group = &self.group;
        let listed = |(id, it): (&String, &Member)| {
            (
                id.clone(),
                it.instance.clone(),
                it.metadata(&group.protocol).cloned().unwrap_or_default(),
            )
        };
        Joined {
            member: id.into(),
            generation: group.generation,
            protocol: group.protocol.clone(),
            leader: group.leader.clone(),
            members: if id == group.leader {
                group.members.iter().map(listed).collect()
            } else {
                Vec::new()
            },
            skips_assignment: false,
        }
    }

    /// The deadline for a rebalance phase that starts now. It is based on the longest rebalance
    /// timeout among the members.
    fn new_phase_deadline(&self) -> Instant {
        self.now
            + millis(
                self.group
                    .members
                    .values()
                    .map(|it| it.rebalance_ms)
                    .max()
                    .unwrap_or(0)
                    .max(1),
            )
    }

    fn begin_rebalance(&mut self) {
        for (id, waiter) in std::mem::take(&mut self.waiters.syncing) {
            drop((
                self.touch(&id, None),
                waiter.send(Err(Code::RebalanceInProgress)),
            ));
        }
        if !matches!(self.phase, Phase::Joining { .. }) {
            self.phase = Phase::Joining {
                earliest: self.now,
                latest: self.new_phase_deadline(),
            };
        }
    }

    pub(crate) fn rebalance(&mut self) {
        self.begin_rebalance();
        self.advance_rebalance();
    }

    pub(crate) fn rebalance_deadline(&self) -> Option<Instant> {
        let of_phase = match self.phase {
            Phase::Stable => None,
            Phase::Joining { earliest, latest } => Some(if earliest > self.now {
                earliest
            } else {
                latest
            }),
            Phase::Syncing(latest) => Some(latest),
        };
        of_phase
            .into_iter()
            .chain(self.waiters.promised.values().copied())
            .min()
    }

    pub(crate) fn advance_rebalance(&mut self) {
        let now = self.now;
        self.waiters.promised.retain(|_, until| *until > now);
        let have_joined = self.waiters.joining.len() == self.group.members.len()
            && self.waiters.promised.is_empty();
        match self.phase {
            Phase::Joining { earliest, latest }
                if now >= latest || have_joined && now >= earliest =>
            {
                self.complete_join()
            }
            Phase::Syncing(latest) if now >= latest => self.remove(&self.group.leader.clone()),
            _ => {}
        }
    }

    fn complete_join(&mut self) {
        // Remove only dynamic members that did not rejoin. A static one stays until its session
        // ends.
        let is_late =
            |(id, it): &(&String, &Member)| it.instance.is_none() && !self.waiters.has(id);
        for id in Vec::from_iter(
            self.group
                .members
                .iter()
                .filter(is_late)
                .map(|(id, _)| id.clone()),
        ) {
            self.remove_without_rebalance(&id, Code::UnknownMemberId);
        }
        if self.group.members.is_empty() {
            self.group.generation += 1;
            self.phase = Phase::Stable;
            (self.group.protocol, self.group.leader) = Default::default();
            return self.mark_dirty();
        }
        let Some(first) = self.waiters.joining.keys().next() else {
            self.phase = Phase::Joining {
                earliest: self.now,
                latest: self.new_phase_deadline(),
            };
            return;
        };
        if !self.waiters.joining.contains_key(&self.group.leader) {
            self.group.leader.clone_from(first);
        }
        self.group.protocol = self.choose_protocol();
        self.phase = Phase::Syncing(self.new_phase_deadline());
        self.group.generation += 1;
        for (id, waiter) in std::mem::take(&mut self.waiters.joining) {
            drop(self.touch(&id, None));
            drop(waiter.send(Ok(self.join_response(&id))));
        }
    }

    /// Picks the protocol by vote: each member votes for its first choice among those that all
    /// members support.
    fn choose_protocol(&self) -> String {
        let members = &self.group.members;
        let mut votes = BTreeMap::<&str, usize>::new();
        let offered = members
            .values()
            .take(1)
            .flat_map(|first| &first.protocols)
            .map(|it| it.name.as_str());
        let common = Vec::from_iter(
            offered.filter(|name| members.values().all(|it| it.metadata(name).is_some())),
        );
        for choice in members
            .values()
            .filter_map(|it| it.protocols.iter().find(|it| common.contains(&&*it.name)))
        {
            *votes.entry(&choice.name).or_default() += 1;
        }
        votes
            .into_iter()
            .max_by_key(|(_, count)| *count)
            .map(|(name, _)| name.to_owned())
            .unwrap_or_default()
    }

    /// Checks a member of the current generation, and renews its session.
    pub(crate) fn check_member(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<(), Fault> {
        if self.group.kind() != Kind::Classic {
            return Err(Code::UnknownMemberId.into());
        }
        self.touch(id, instance)?;
        match self.phase {
            _ if generation != self.group.generation => Err(Code::IllegalGeneration.into()),
            Phase::Joining { .. } => Err(Code::RebalanceInProgress.into()),
            Phase::Stable | Phase::Syncing(_) => Ok(()),
        }
    }

    /// Waits for a member's assignment. The leader's request supplies all assignments.
    pub(crate) fn sync(
        &mut self,
        id: &str,
        mut assignments: BTreeMap<&str, &[u8]>,
    ) -> Result<Receiver<Result<Bytes, Code>>, Fault> {
        if matches!(self.phase, Phase::Syncing(_)) && id == self.group.leader {
            let before: usize = self
                .group
                .members
                .values()
                .map(|it| it.assignment.len())
                .sum();
            let after: usize = assignments.values().map(|it| it.len()).sum();
            self.check_growth(after.saturating_sub(before), STATE_BYTES_MAX)?;
            for (id, member) in &mut self.group.members {
                member.assignment =
                    Bytes::copy_from_slice(assignments.remove(id.as_str()).unwrap_or_default());
            }
            self.phase = Phase::Stable;
            self.mark_dirty();
        }
        let (sender, receiver) = oneshot::channel();
        self.waiters.syncing.insert(id.into(), sender);
        Ok(receiver)
    }

    /// Sends the waiting members their assignments. Call this once the group is stored.
    pub(crate) fn answer_syncs(&mut self) {
        if self.phase == Phase::Stable {
            for (id, waiter) in std::mem::take(&mut self.waiters.syncing) {
                drop(
                    waiter.send(
                        self.touch(&id, None)
                            .map(|it| it.assignment.clone())
                            .map_err(|it| it.code),
                    ),
                );
            }
        }
    }

    pub(crate) fn leave(&mut self, id: &str, instance: Option<&str>) -> Result<(), Fault> {
        if self.waiters.promised.remove(id).is_some() {
            self.advance_rebalance();
            return Ok(());
        }
        // An administrator's request has no member id, so find the member by its instance id.
        let id = if id.is_empty() {
            self.static_member_id(instance).unwrap_or_default()
        } else {
            id.to_owned()
        };
        self.touch(&id, instance)?;
        self.remove(&id);
        Ok(())
    }
}
