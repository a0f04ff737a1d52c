//! Forward rules, which copy the messages that a subscription gives up on to another queue (dead-lettering).

/// For each event the queue that gets a copy, in the same namespace; empty: none does.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Forward {
    /// Of messages that failed too often, or that too many consumers died with.
    #[prost(string, tag = "1")]
    pub exhausted: String,
    /// Of messages that a consumer parked.
    #[prost(string, tag = "2")]
    pub parked: String,
    /// Of messages whose time to live was over.
    #[prost(string, tag = "3")]
    pub expired: String,
    /// Of messages that a limit or the bounds of retention removed.
    #[prost(string, tag = "4")]
    pub dropped: String,
}

/// Why a message is forwarded. Of one entry and one subscription, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ForwardOn {
    /// Nothing that this program knows.
    Unspecified = 0,
    /// See [`Forward::exhausted`].
    Exhausted = 1,
    /// See [`Forward::parked`].
    Parked = 2,
    /// See [`Forward::expired`].
    Expired = 3,
    /// See [`Forward::dropped`].
    Dropped = 4,
}

impl ForwardOn {
    /// As it stands in the header of a copy.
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
    /// The queue that gets a copy on an event; empty: none does.
    pub fn to(&self, on: ForwardOn) -> &str {
        match on {
            ForwardOn::Unspecified => "",
            ForwardOn::Exhausted => &self.exhausted,
            ForwardOn::Parked => &self.parked,
            ForwardOn::Expired => &self.expired,
            ForwardOn::Dropped => &self.dropped,
        }
    }

    /// The queues that get copies, each as often as it is named.
    pub fn queues(&self) -> impl Iterator<Item = &str> {
        let all = [&self.exhausted, &self.parked, &self.expired, &self.dropped];
        all.into_iter()
            .map(String::as_str)
            .filter(|name| !name.is_empty())
    }
}
