//! Quorate's openraft type configuration, with conversions to the log and wire formats.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::impls::leader_id_adv;
use openraft::raft::ClientWriteResult;
use openraft::raft::responder::Responder;
use openraft::{EntryPayload, Membership, StoredMembership};
use prost::Message as _;
use quorate_machine::Versions;
use quorate_machine::reply::Outcome;
use quorate_proto::peer::v1 as wire;
use quorate_storage::log::{self, Kind, Record};

/// The commands of one entry. The leader encodes them once, and the log, the network and the state
/// machine share those bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Commands(pub Bytes);

impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len()) // openraft logs entries, and bodies are confidential
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The state machine's replies to the commands of one entry, in order.
#[derive(Debug)]
pub struct Answers(pub Vec<Outcome>);

/// A node's record in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Stable name, such as a pod's.
    pub name: String,
    /// `host:port` of the peer API.
    pub peer_addr: String,
    /// `host:port` of the client API.
    pub client_addr: String,
    /// A random id, generated once per data directory.
    pub incarnation: [u8; 16],
    /// The format versions that it last declared.
    pub versions: Versions,
}

/// A [`Peer`] as openraft stores it. It is an `Arc` because a follower clones the leader's record
/// in every iteration of openraft's main loop.
pub type Node = Arc<Peer>;

/// The type configuration that Quorate instantiates openraft with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Commands;
    type R = Answers;
    type NodeId = u64;
    type Node = Node;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership<u64, Node>;
    type MembershipEdit = openraft::ChangeMembers<u64, Node>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = crate::runtime::Runtime;
    type Responder<T>
        = Done<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::AnyError;
}

/// The completion callback of a proposal. It is called once with the result, or with `None` if
/// openraft dropped it and the outcome is unknown. It runs inside openraft's tasks, so it must only
/// forward the result.
pub struct Done<T: Send + 'static>(Option<Box<dyn FnOnce(Option<T>) + Send>>);

impl<T: Send + 'static> Done<T> {
    /// Calls `call` when the result is available.
    pub fn new(call: impl FnOnce(Option<T>) + Send + 'static) -> Self {
        Self(Some(Box::new(call)))
    }
}

impl<T: Send + 'static> Drop for Done<T> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call(None);
        }
    }
}

impl<T: Send + 'static> Responder<Types, T> for Done<T> {
    fn on_complete(mut self, result: T) {
        if let Some(call) = self.0.take() {
            call(Some(result));
        }
    }
}

/// Identifies a leader by term and node id. Two nodes may lead in the same term, one after the
/// other, so a tie between candidates needs no further election round.
pub type LeaderId = leader_id_adv::LeaderId<u64, u64>;
/// A log id in openraft's terms.
pub type LogId = openraft::LogId<LeaderId>;
/// A vote in openraft's terms.
pub type Vote = openraft::Vote<LeaderId>;
/// What an entry carries.
pub type Payload = EntryPayload<Commands, Membership<u64, Node>>;
/// An entry in openraft's terms.
pub type Entry = openraft::Entry<LeaderId, Payload>;
/// A membership with the log id that set it.
pub type Members = StoredMembership<LeaderId, Membership<u64, Node>>;

/// The result of a proposal.
pub type WriteResult = ClientWriteResult<Types>;

/// Converts a log id to the storage format.
pub fn log_id_to_store(id: &LogId) -> log::LogId {
    log::LogId {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
        index: id.index,
    }
}

/// Converts a log id from the storage format.
pub fn log_id_from_store(id: log::LogId) -> LogId {
    LogId {
        leader_id: LeaderId {
            term: id.term,
            node_id: id.node,
        },
        index: id.index,
    }
}

/// Converts a log id to the wire format.
pub fn log_id_to_wire(id: &LogId) -> wire::LogId {
    wire::LogId {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
        index: id.index,
    }
}

/// Converts a log id from the wire format.
pub fn log_id_from_wire(id: wire::LogId) -> LogId {
    LogId {
        leader_id: LeaderId {
            term: id.term,
            node_id: id.node,
        },
        index: id.index,
    }
}

/// Converts a vote to the storage format.
pub fn vote_to_store(vote: &Vote) -> log::Vote {
    log::Vote {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

/// Converts a vote from the storage format.
pub fn vote_from_store(vote: log::Vote) -> Vote {
    Vote {
        leader_id: LeaderId {
            term: vote.term,
            node_id: vote.node,
        },
        committed: vote.committed,
    }
}

/// Converts a vote to the wire format.
pub fn vote_to_wire(vote: &Vote) -> wire::Vote {
    wire::Vote {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

/// Converts a vote from the wire format.
pub fn vote_from_wire(vote: wire::Vote) -> Vote {
    Vote {
        leader_id: LeaderId {
            term: vote.term,
            node_id: vote.node,
        },
        committed: vote.committed,
    }
}

/// Converts an entry to a log record. The commands are shared, not copied.
pub fn entry_to_record(entry: Entry) -> Record {
    let id = log_id_to_store(&entry.log_id);
    let (kind, payload) = payload_to_bytes(entry.payload);
    Record { id, kind, payload }
}

/// Converts a log record to an entry. Fails if it holds an unreadable membership.
pub fn entry_from_record(record: Record) -> Result<Entry, Unreadable> {
    let payload = payload_from_bytes(record.kind, record.payload)?;
    Ok(Entry {
        log_id: log_id_from_store(record.id),
        payload,
    })
}

/// Converts an entry to the wire format.
pub fn entry_to_wire(entry: Entry) -> wire::Entry {
    let id = Some(log_id_to_wire(&entry.log_id));
    let (kind, payload) = payload_to_bytes(entry.payload);
    wire::Entry {
        id,
        kind: u32::from(kind as u8),
        payload,
    }
}

/// Converts an entry from the wire format. Fails if a part is missing or unknown.
pub fn entry_from_wire(entry: wire::Entry) -> Result<Entry, Unreadable> {
    let id = entry.id.ok_or(Unreadable("an entry without a log id"))?;
    let kind = match entry.kind {
        0 => Kind::Blank,
        1 => Kind::Commands,
        2 => Kind::Membership,
        _ => return Err(Unreadable("an entry of a kind unknown to this build")),
    };
    Ok(Entry {
        log_id: log_id_from_wire(id),
        payload: payload_from_bytes(kind, entry.payload)?,
    })
}

fn payload_to_bytes(payload: Payload) -> (Kind, Bytes) {
    match payload {
        EntryPayload::Blank => (Kind::Blank, Bytes::new()),
        EntryPayload::Normal(commands) => (Kind::Commands, commands.0),
        EntryPayload::Membership(membership) => (
            Kind::Membership,
            MembershipRecord::from(&membership).encode_to_vec().into(),
        ),
    }
}

fn payload_from_bytes(kind: Kind, payload: Bytes) -> Result<Payload, Unreadable> {
    Ok(match kind {
        Kind::Blank => EntryPayload::Blank,
        Kind::Commands => EntryPayload::Normal(Commands(payload)),
        Kind::Membership => EntryPayload::Membership(membership_from_bytes(payload)?.try_into()?),
    })
}

/// Decodes a membership, rejecting unknown fields because they might affect who votes.
fn membership_from_bytes(bytes: Bytes) -> Result<MembershipRecord, Unreadable> {
    let length = bytes.len();
    let record = MembershipRecord::decode(bytes)
        .map_err(|_| Unreadable("a membership that cannot be decoded"))?;
    match record.encoded_len() == length {
        true => Ok(record),
        false => Err(Unreadable("a membership with fields unknown to this build")),
    }
}

/// Data that this build cannot read. Holds a description of the data.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("it is {0}")]
pub struct Unreadable(pub &'static str);

impl From<Unreadable> for std::io::Error {
    fn from(e: Unreadable) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, e)
    }
}

/// A membership as it is stored in the log and the state. Its Protobuf tags must never change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MembershipRecord {
    /// One set of voters, or two while the membership changes.
    #[prost(message, repeated, tag = "1")]
    pub configs: Vec<VoterSet>,
    /// Voters and learners.
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<wire::Member>,
    /// The log id of the entry that set this membership. Stored in the state, but not in the log.
    #[prost(message, optional, tag = "3")]
    pub log_id: Option<wire::LogId>,
}

/// Ids of voters.
#[derive(Clone, PartialEq, prost::Message)]
pub struct VoterSet {
    /// The voters' ids, in ascending order.
    #[prost(uint64, repeated, tag = "1")]
    pub ids: Vec<u64>,
}

impl From<&Membership<u64, Node>> for MembershipRecord {
    fn from(membership: &Membership<u64, Node>) -> Self {
        let configs = membership.get_joint_config().iter();
        Self {
            configs: configs
                .map(|ids| VoterSet {
                    ids: ids.iter().copied().collect(),
                })
                .collect(),
            members: membership
                .nodes()
                .map(|(id, peer)| peer_to_wire(*id, peer))
                .collect(),
            log_id: None,
        }
    }
}

impl TryFrom<MembershipRecord> for Membership<u64, Node> {
    type Error = Unreadable;

    fn try_from(record: MembershipRecord) -> Result<Self, Unreadable> {
        let configs = record
            .configs
            .into_iter()
            .map(|set| set.ids.into_iter().collect::<BTreeSet<u64>>());
        let members: BTreeMap<u64, Node> = record
            .members
            .into_iter()
            .map(|m| Ok((m.id, peer_from_wire(&m)?.into())))
            .collect::<Result<_, _>>()?;
        Membership::new(configs.collect(), members)
            .map_err(|_| Unreadable("an inconsistent membership"))
    }
}

/// Encodes a membership with its log id, in the state's format.
pub fn members_to_bytes(members: &Members) -> Bytes {
    let mut record = MembershipRecord::from(members.membership());
    record.log_id = members.log_id().as_ref().map(log_id_to_wire);
    record.encode_to_vec().into()
}

/// Reads what [`members_to_bytes`] wrote; empty bytes mean no membership yet.
pub fn members_from_bytes(bytes: &Bytes) -> Result<Members, Unreadable> {
    if bytes.is_empty() {
        return Ok(Members::default());
    }
    let record = membership_from_bytes(bytes.clone())?;
    let log_id = record.log_id.map(log_id_from_wire);
    Ok(Members::new(log_id, record.try_into()?))
}

/// Converts a member to the wire format.
pub fn peer_to_wire(id: u64, peer: &Peer) -> wire::Member {
    wire::Member {
        id,
        name: peer.name.clone(),
        peer_addr: peer.peer_addr.clone(),
        client_addr: peer.client_addr.clone(),
        incarnation: Bytes::copy_from_slice(&peer.incarnation),
        versions: Some(versions_to_wire(peer.versions)),
    }
}

/// Converts supported versions to the wire format.
pub fn versions_to_wire(versions: Versions) -> wire::Versions {
    let Versions {
        reads_from,
        reads_to,
        writes,
    } = versions;
    wire::Versions {
        reads_from,
        reads_to,
        writes,
    }
}

/// Reads what [`versions_to_wire`] wrote.
pub fn versions_from_wire(versions: Option<wire::Versions>) -> Result<Versions, Unreadable> {
    let wire::Versions {
        reads_from,
        reads_to,
        writes,
    } = versions.ok_or(Unreadable("a node record without supported versions"))?;
    Ok(Versions {
        reads_from,
        reads_to,
        writes,
    })
}

/// Reads what [`peer_to_wire`] wrote.
pub fn peer_from_wire(member: &wire::Member) -> Result<Peer, Unreadable> {
    let incarnation = member.incarnation.as_ref().try_into();
    Ok(Peer {
        name: member.name.clone(),
        peer_addr: member.peer_addr.clone(),
        client_addr: member.client_addr.clone(),
        incarnation: incarnation
            .map_err(|_| Unreadable("an incarnation id that is not 16 bytes"))?,
        versions: versions_from_wire(member.versions)?,
    })
}

/// The sets of voters in a stored membership of any release.
pub fn voters_from_bytes(bytes: Bytes) -> Result<Vec<Vec<u64>>, Unreadable> {
    Ok(membership_from_bytes(bytes)?
        .configs
        .into_iter()
        .map(|voters| voters.ids)
        .collect())
}
