//! Forward rules, which copy the messages that a subscription gives up on to another queue
//! (dead-lettering).

/// Dead-letter queues: for each reason to give up on a message, the queue in the same namespace
/// that receives a copy. An empty name means that no copy is made.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Forward {
    /// The dead-letter queue for messages that exceeded the limit on failures or consumer deaths.
    #[prost(string, tag = "1")]
    pub exhausted: String,
    /// The dead-letter queue for messages that a consumer parked.
    #[prost(string, tag = "2")]
    pub parked: String,
    /// The dead-letter queue for messages whose time to live expired.
    #[prost(string, tag = "3")]
    pub expired: String,
    /// The dead-letter queue for messages removed by a queue limit or by retention.
    #[prost(string, tag = "4")]
    pub dropped: String,
}

/// Why a message is forwarded to a dead-letter queue. Within one Raft entry and subscription, the
/// copies are made in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ForwardOn {
    /// A reason that this build does not know.
    Unspecified = 0,
    /// The message exceeded the limit on failures or consumer deaths. See [`Forward::exhausted`].
    Exhausted = 1,
    /// A consumer parked the message. See [`Forward::parked`].
    Parked = 2,
    /// The message's time to live expired. See [`Forward::expired`].
    Expired = 3,
    /// A queue limit or retention removed the message. See [`Forward::dropped`].
    Dropped = 4,
}

impl ForwardOn {
    /// The name of this reason in the header of a dead-lettered message.
    pub fn as_word(self) -> &'static str {
        match self {
            Self::Unspecified => "",
            Self::Exhausted => "exhausted",
            Self::Parked => "parked",
            Self::Expired => "expired",
            Self::Dropped => "dropped",
        }
    }
}

impl Forward {
    /// The dead-letter queue for messages that are given up for the reason `on`; empty if none.
    pub fn to(&self, on: ForwardOn) -> &str {
        match on {
            ForwardOn::Unspecified => "",
            ForwardOn::Exhausted => &self.exhausted,
            ForwardOn::Parked => &self.parked,
            ForwardOn::Expired => &self.expired,
            ForwardOn::Dropped => &self.dropped,
        }
    }

    /// The names of all the dead-letter queues. A name may occur more than once.
    pub fn queues(&self) -> impl Iterator<Item = &str> {
        let all = [&self.exhausted, &self.parked, &self.expired, &self.dropped];
        all.into_iter()
            .map(String::as_str)
            .filter(|name| !name.is_empty())
    }
}
