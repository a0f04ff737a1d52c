//! The messages that gateways exchange. Their protobuf tags must never change, because nodes of
//! different releases use them.

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use quorate_machine::command::Mark;
use quorate_service::Service;
use quorate_service::access::credentials::{Credentials, Secret};

use crate::fault::Fault;
use crate::state::connection::Login;
use crate::state::offsets::End;
use crate::state::topics::Topic;

#[derive(Clone, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Call {
    #[prost(string, tag = "1")]
    namespace: String,
    #[prost(uint32, tag = "2")]
    listener: u32,
    #[prost(string, optional, tag = "3")]
    user: Option<String>,
    /// A password if `user` is set, and otherwise a token.
    #[prost(string, optional, tag = "4")]
    secret: Option<String>,
    #[prost(bytes = "bytes", optional, tag = "5")]
    scram_key: Option<Bytes>,
    #[prost(message, optional, tag = "6")]
    pub(crate) expiry: Option<Expiry>,
    #[prost(oneof = "Kind", tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19")]
    pub(crate) kind: Option<Kind>,
}

impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call")
            .field("namespace", &self.namespace)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, prost::Oneof)]
pub(crate) enum Kind {
    /// Returns a [`Hello`](quorate_service::logs::brokers::Hello).
    #[prost(message, tag = "10")]
    Hello(()),
    /// A forwarded client request. Returns its response.
    #[prost(bytes, tag = "11")]
    Request(Bytes),
    /// Returns [`Topics`].
    #[prost(message, tag = "12")]
    List(Names),
    #[prost(message, tag = "13")]
    Login(()),
    #[prost(string, tag = "14")]
    Create(String),
    #[prost(message, tag = "15")]
    Widen(Widen),
    #[prost(message, tag = "16")]
    Marks(Marks),
    /// Asks for the start and end offsets of these partitions. The response is the same list, with
    /// the offsets filled in.
    #[prost(message, tag = "17")]
    Ends(Ends),
    /// Reports transactions that are open in a partition, for their coordinator to resolve.
    #[prost(message, tag = "18")]
    Resolve(Marks),
    /// Asks this shard's leader for the [`Expiry`] of a removal that is about to be sent.
    #[prost(uint32, tag = "19")]
    Expiry(u32),
}

/// The term in which a call may take effect, and until when, by the clock of the shard's leader.
#[derive(Clone, Copy, prost::Message)]
pub(crate) struct Expiry {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    at_ms: u64,
}

impl Expiry {
    const LIFETIME_MS: u64 = 1000;

    /// Returns `None` unless this node leads the shard.
    pub(crate) fn issue(service: &Service, shard: u32) -> Option<Self> {
        let (term, now_ms) = service.leader_clock_of(shard)?;
        let at_ms = now_ms + Self::LIFETIME_MS;
        Some(Self { shard, term, at_ms })
    }

    pub(crate) fn is_valid(self, service: &Service) -> bool {
        let clock = service.leader_clock_of(self.shard);
        clock.is_some_and(|(term, now_ms)| term == self.term && now_ms <= self.at_ms)
    }
}

#[derive(Clone, prost::Message)]
pub(crate) struct Names {
    #[prost(string, repeated, tag = "1")]
    pub(crate) names: Vec<String>,
    #[prost(bool, tag = "2")]
    pub(crate) is_all: bool,
    /// Whether a follower may answer from possibly stale state.
    #[prost(bool, tag = "3")]
    pub(crate) may_be_stale: bool,
}

#[derive(Clone, prost::Message)]
pub(crate) struct Widen {
    #[prost(uint32, tag = "1")]
    pub(crate) partitions: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) shards: u32,
}

#[derive(Clone, prost::Message)]
pub(crate) struct Marks {
    #[prost(message, repeated, tag = "1")]
    pub(crate) all: Vec<Mark>,
}

#[derive(Clone, prost::Message)]
pub(crate) struct Topics {
    #[prost(message, repeated, tag = "1")]
    pub(crate) all: Vec<Topic>,
}

#[derive(Clone, prost::Message)]
pub(crate) struct Answer {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
    #[prost(sint32, tag = "2")]
    code: i32,
    #[prost(string, tag = "3")]
    message: String,
    #[prost(bool, tag = "4")]
    lacks_namespace: bool,
}

impl Call {
    /// Creates a call on behalf of a client. It carries the client's credentials, which the
    /// receiving node checks again.
    pub(crate) fn new(login: &Login, kind: Kind) -> Self {
        let (user, secret, scram_key) = match &login.credentials {
            Credentials::None | Credentials::Unreadable => (None, None, None),
            Credentials::Token(token) => (None, Some(token), None),
            Credentials::Password(user, password) => (Some(user), Some(password), None),
            Credentials::Certificate(user) => (Some(user), None, None),
            Credentials::Scram(user, key) => (Some(user), None, Some(key.clone())),
        };
        let user = user.cloned();
        let secret = secret.map(|it| it.expose().to_owned());
        Self {
            user,
            secret,
            scram_key,
            listener: login.listener as u32,
            ..Self::from_node(&login.namespace, kind)
        }
    }

    pub(crate) fn from_node(namespace: &str, kind: Kind) -> Self {
        Self {
            namespace: namespace.into(),
            kind: Some(kind),
            ..Self::default()
        }
    }

    pub(crate) fn login(&self) -> Login {
        let credentials = match (
            self.user.clone(),
            self.secret.clone().map(Secret::new),
            self.scram_key.clone(),
        ) {
            (None, None, _) => Credentials::None,
            (None, Some(token), _) => Credentials::Token(token),
            (Some(user), Some(password), _) => Credentials::Password(user, password),
            (Some(user), None, None) => Credentials::Certificate(user),
            (Some(user), None, Some(key)) => Credentials::Scram(user, key),
        };
        Login {
            namespace: self.namespace.clone(),
            credentials,
            listener: self.listener as usize,
        }
    }
}

impl From<Result<Bytes, Fault>> for Answer {
    fn from(done: Result<Bytes, Fault>) -> Self {
        match done {
            Ok(data) => Self {
                data,
                ..Self::default()
            },
            Err(Fault {
                code,
                message,
                lacks_namespace,
                ..
            }) => Self {
                lacks_namespace,
                code: code.code().into(),
                message,
                data: Bytes::new(),
            },
        }
    }
}

impl From<Answer> for Result<Bytes, Fault> {
    fn from(answer: Answer) -> Self {
        let Some(code) = Code::try_from_code(answer.code as i16) else {
            return Ok(answer.data);
        };
        Err(Fault {
            lacks_namespace: answer.lacks_namespace,
            ..Fault::new(code, answer.message)
        })
    }
}

#[derive(Clone, prost::Message)]
pub(crate) struct Ends {
    #[prost(message, repeated, tag = "1")]
    pub(crate) all: Vec<End>,
}
