//! A group's stored form, and its in-memory state on the coordinator. The protobuf tags must never
//! change.

pub(crate) mod assign;
pub(crate) mod classic;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use prost::Message as _;
use quorate_budget::Share;
use quorate_machine::command::LogConfig;
use quorate_simpoint::{Bug, planted};
use tokio::time::Instant;

use crate::fault::Fault;
use crate::limits::{MEMBERS_MAX, STATE_BYTES_MAX};
use crate::settings::{self, Configs};
use crate::state::topics::Topic;
use classic::{Phase, Waiters};

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Kind {
    /// A member assigns the partitions.
    Classic = 0,
    /// The coordinator assigns the partitions (KIP-848).
    Consumer = 1,
    /// Members share the partitions (KIP-932).
    Share = 2,
}

#[derive(Clone, prost::Message)]
pub(crate) struct Group {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(enumeration = "Kind", tag = "2")]
    pub(crate) kind: i32,
    /// The generation of a classic group, or the epoch of a consumer or share group.
    #[prost(int32, tag = "3")]
    pub(crate) generation: i32,
    #[prost(string, tag = "4")]
    pub(crate) protocol_type: String,
    /// The protocol of a classic group, or the assignor of a consumer or share group.
    #[prost(string, tag = "5")]
    pub(crate) protocol: String,
    #[prost(string, tag = "6")]
    pub(crate) leader: String,
    #[prost(btree_map = "string, message", tag = "7")]
    pub(crate) members: BTreeMap<String, Member>,
    /// Whether the classic members' assignments are outdated.
    #[prost(bool, tag = "8")]
    pub(crate) is_rebalancing: bool,
    /// When the group was last stored.
    #[prost(uint64, tag = "9")]
    pub(crate) changed_at_ms: u64,
    #[prost(message, repeated, tag = "10")]
    pub(crate) configs: Vec<LogConfig>,
    /// The topics for which the coordinator has assigned partitions, by name.
    #[prost(message, repeated, tag = "11")]
    pub(crate) topics: Vec<Topic>,
    /// The topics in which a share group has created its subscription.
    #[prost(string, repeated, tag = "12")]
    pub(crate) shared: Vec<String>,
    /// For each topic in `shared`, the identity of the subscription that the group created there.
    /// Older releases did not store identities.
    #[prost(btree_map = "string, message", tag = "13")]
    pub(crate) created: BTreeMap<String, Created>,
}

/// Distinguishes the subscription that a share group created from other subscriptions with the same
/// name; see [`quorate_machine::read::sub_identity`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Created {
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) identity: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Member {
    #[prost(string, optional, tag = "1")]
    pub(crate) instance: Option<String>,
    #[prost(string, tag = "2")]
    pub(crate) client_id: String,
    #[prost(uint32, tag = "3")]
    pub(crate) session_ms: u32,
    #[prost(uint32, tag = "4")]
    pub(crate) rebalance_ms: u32,
    /// A classic member's protocols, in order of preference.
    #[prost(message, repeated, tag = "5")]
    pub(crate) protocols: Vec<Protocol>,
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) assignment: Bytes,
    /// The member epoch. This and the following fields, except `host`, are for consumer and share
    /// groups.
    #[prost(sint32, tag = "7")]
    pub(crate) epoch: i32,
    #[prost(sint32, tag = "8")]
    pub(crate) previous_epoch: i32,
    #[prost(string, repeated, tag = "9")]
    pub(crate) topics: Vec<String>,
    #[prost(string, tag = "10")]
    pub(crate) regex: String,
    /// The subscribed topics that exist and are visible to the member's user.
    #[prost(string, repeated, tag = "11")]
    pub(crate) matched: Vec<String>,
    #[prost(string, tag = "12")]
    pub(crate) assignor: String,
    /// The target partitions, the assigned ones, and those still to be released. All are sorted.
    #[prost(message, repeated, tag = "13")]
    pub(crate) target: Vec<Partition>,
    #[prost(message, repeated, tag = "14")]
    pub(crate) assigned: Vec<Partition>,
    #[prost(message, repeated, tag = "15")]
    pub(crate) revoking: Vec<Partition>,
    /// The client's address. It is set for members of every kind of group.
    #[prost(string, tag = "16")]
    pub(crate) host: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Protocol {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) metadata: Bytes,
}

/// A topic partition, with the topic id stored as two 64-bit halves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(crate) struct Partition {
    #[prost(uint64, tag = "1")]
    pub(crate) origin: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) name: u64,
    #[prost(int32, tag = "3")]
    pub(crate) index: i32,
}

impl Partition {
    pub(crate) fn new(topic: uuid::Uuid, index: i32) -> Self {
        let (origin, name) = topic.as_u64_pair();
        Self {
            origin,
            name,
            index,
        }
    }

    pub(crate) fn topic(&self) -> uuid::Uuid {
        uuid::Uuid::from_u64_pair(self.origin, self.name)
    }
}

/// The member that commits offsets.
#[derive(Clone, Copy)]
pub(crate) struct Committer<'a> {
    pub(crate) generation: i32,
    pub(crate) member: &'a str,
    pub(crate) instance: Option<&'a str>,
    pub(crate) is_transactional: bool,
}

pub(crate) struct LiveGroup {
    pub(crate) group: Group,
    /// Whether the group is stored, or is about to be.
    pub(crate) exists: bool,
    pub(crate) phase: Phase,
    pub(crate) waiters: Waiters,
    /// Each member's session deadline, and its deadline for releasing revoked partitions.
    pub(crate) sessions: BTreeMap<String, Instant>,
    pub(crate) revocations: BTreeMap<String, Instant>,
    pub(crate) is_dirty: bool,
    pub(crate) has_grown: bool,
    /// The current time, set before each request.
    pub(crate) now: Instant,
    pub(crate) now_ms: u64,
    /// The namespace's share of the memory for groups.
    pub(crate) share: Share,
}

pub(crate) fn millis(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

impl LiveGroup {
    /// Creates the in-memory state of a loaded group. All session timers restart, since the members
    /// may have spent their timeout searching for this coordinator.
    pub(crate) fn new(name: &str, group: Group, exists: bool, share: Share) -> Self {
        let now = Instant::now();
        let sessions = group
            .members
            .iter()
            .map(|(id, it)| (id.clone(), now + millis(it.session_ms)))
            .collect();
        let revoking = group
            .members
            .iter()
            .filter(|(_, it)| !it.revoking.is_empty());
        let revocations = revoking
            .map(|(id, it)| (id.clone(), now + millis(it.rebalance_ms)))
            .collect();
        let (phase, waiters, is_dirty, has_grown, now_ms) = Default::default();
        let group = Group {
            name: name.into(),
            ..group
        };
        let mut live = Self {
            group,
            exists,
            phase,
            waiters,
            sessions,
            revocations,
            is_dirty,
            has_grown,
            now,
            now_ms,
            share,
        };
        if live.group.is_rebalancing {
            live.rebalance();
        }
        live
    }

    /// Marks the group to be stored before the request is answered.
    pub(crate) fn mark_dirty(&mut self) {
        self.is_dirty = true;
        self.exists = true;
    }

    pub(crate) fn delete(&mut self) {
        *self = Self {
            is_dirty: true,
            ..Self::new(
                &self.group.name,
                Group::default(),
                false,
                self.share.clone(),
            )
        };
    }

    pub(crate) fn encode_for_storage(&mut self) -> Vec<u8> {
        self.group.is_rebalancing = self.phase != Phase::Stable;
        self.group.changed_at_ms = self.now_ms;
        if self.exists {
            self.group.encode_to_vec()
        } else {
            Vec::new()
        }
    }

    pub(crate) fn configs(&self) -> Configs<'_> {
        Configs::new(settings::GROUP, &self.group.configs)
    }

    /// Switches the group to this kind if that is allowed. Returns whether it now has this kind.
    pub(crate) fn try_set_kind(&mut self, kind: Kind) -> bool {
        let was = self.group.kind();
        let is_bound = self.group.generation > 0 && [kind, was].contains(&Kind::Share);
        if kind != was && self.group.members.is_empty() && !is_bound {
            self.group.set_kind(kind);
            (self.phase, self.waiters) = Default::default();
        }
        self.group.kind() == kind
    }

    /// Rejects a member that would exceed the group's member or size limit.
    pub(crate) fn check_capacity(&self, id: &str, member: &Member) -> Result<(), Fault> {
        let known = self.group.members.get(id).map(Member::encoded_len);
        if known.is_none()
            && self.group.members.len() + self.waiters.promised_count() >= MEMBERS_MAX
        {
            return Err(Code::GroupMaxSizeReached.into());
        }
        // Members may use half of the group's size limit. The rest is reserved for their
        // assignments.
        self.check_growth(
            member.encoded_len().saturating_sub(known.unwrap_or(0)),
            STATE_BYTES_MAX / 2,
        )
    }

    pub(crate) fn check_growth(&self, more: usize, bytes_max: usize) -> Result<(), Fault> {
        let fits =
            more == 0 || self.group.encoded_len() + more <= bytes_max && self.share.fits(more);
        if fits {
            Ok(())
        } else {
            Err(Code::GroupMaxSizeReached.into())
        }
    }

    /// The id of the static member with this instance id.
    pub(crate) fn static_member_id(&self, instance: Option<&str>) -> Option<String> {
        instance?;
        self.group
            .members
            .iter()
            .find(|(_, it)| it.instance.as_deref() == instance)
            .map(|(id, _)| id.clone())
    }

    /// Checks that the member belongs to the group, and renews its session.
    pub(crate) fn touch(&mut self, id: &str, instance: Option<&str>) -> Result<&Member, Fault> {
        if self
            .static_member_id(instance)
            .is_some_and(|holder| holder != id)
        {
            return Err(Code::FencedInstanceId.into());
        }
        let member = self.group.members.get(id).ok_or(Code::UnknownMemberId)?;
        self.sessions
            .insert(id.into(), self.now + millis(member.session_ms));
        Ok(member)
    }

    /// Removes a member, and lets the others take over.
    pub(crate) fn remove(&mut self, id: &str) {
        self.remove_without_rebalance(id, Code::UnknownMemberId);
        match self.group.kind() {
            Kind::Classic => self.rebalance(),
            Kind::Consumer | Kind::Share => self.reassign(),
        }
    }

    /// Removes a member without rebalancing. Its waiting requests fail with `code`.
    pub(crate) fn remove_without_rebalance(&mut self, id: &str, code: Code) -> Option<Member> {
        self.sessions.remove(id);
        self.revocations.remove(id);
        self.waiters.fail(id, code);
        self.group.members.remove(id)
    }

    fn timers(&self) -> impl Iterator<Item = (&String, &Instant)> {
        self.sessions
            .iter()
            .filter(|(id, _)| !self.waiters.has(id))
            .chain(&self.revocations)
    }

    /// Removes the members whose timers have expired, and advances the rebalance.
    pub(crate) fn advance(&mut self) {
        for id in Vec::from_iter(
            self.timers()
                .filter(|(_, at)| **at <= self.now)
                .map(|(id, _)| id.clone()),
        ) {
            self.remove(&id);
        }
        self.advance_rebalance();
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.timers()
            .map(|(_, at)| *at)
            .chain(self.rebalance_deadline())
            .min()
    }

    pub(crate) fn check_commit(&mut self, by: Committer<'_>) -> Result<(), Fault> {
        let kind = self.group.kind();
        let is_anonymous = by.generation < 0 && by.member.is_empty() && by.instance.is_none();
        if kind == Kind::Share {
            return Err(Code::GroupIdNotFound.into());
        }
        if by.generation < 0 && self.group.members.is_empty() || is_anonymous && by.is_transactional
        {
            if !self.exists {
                self.mark_dirty();
            }
            return Ok(());
        }
        if planted(Bug::StaleGenerationCommits) {
            return Ok(());
        }
        let epoch = self.touch(by.member, by.instance)?.epoch;
        match kind {
            Kind::Classic if by.generation != self.group.generation => {
                Err(Code::IllegalGeneration.into())
            }
            Kind::Classic if matches!(self.phase, Phase::Syncing(_)) && !by.is_transactional => {
                Err(Code::RebalanceInProgress.into())
            }
            Kind::Consumer if by.generation != epoch => Err(if by.is_transactional {
                Code::IllegalGeneration
            } else {
                Code::StaleMemberEpoch
            }
            .into()),
            _ => Ok(()),
        }
    }

    /// The group's state, as Kafka names it.
    pub(crate) fn state_name(&self) -> &'static str {
        let is_settled =
            |it: &Member| it.epoch == self.group.generation && it.assigned == it.target;
        match self.phase {
            _ if !self.exists && self.group.members.is_empty() => "Dead",
            _ if self.group.members.is_empty() => "Empty",
            Phase::Joining { .. } => "PreparingRebalance",
            Phase::Syncing(_) => "CompletingRebalance",
            Phase::Stable
                if self.group.kind() == Kind::Consumer
                    && !self.group.members.values().all(is_settled) =>
            {
                "Reconciling"
            }
            Phase::Stable => "Stable",
        }
    }
}
