//! Forward (dead-letter) rules of a subscription.

use quorate_proto::v1;

/// Dead-letter routing: the queues that receive a copy of each message that a subscription gives up
/// on. Giving up and copying are one atomic step. The queues must be in the same namespace and
/// exist when this is set. The copy's headers with the prefix `forwarded-` give its origin and the
/// reason.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Forward, SubscriptionSettings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let dead = Some("dead".to_owned());
/// let settings = SubscriptionSettings {
///     max_attempts: Some(5),
///     forward: Forward { exhausted: dead.clone(), parked: dead, ..Forward::default() },
///     ..SubscriptionSettings::default()
/// };
/// client.queues().create("payments", settings).await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "DeadLetter")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forward {
    /// Queue for messages that reached `max_attempts` or `max_deaths`.
    pub exhausted: Option<String>,
    /// Queue for messages parked by a consumer.
    pub parked: Option<String>,
    /// Queue for messages whose TTL elapsed.
    pub expired: Option<String>,
    /// Queue for messages dropped by a length, size or retention limit.
    pub dropped: Option<String>,
}

impl Forward {
    pub(super) fn to_wire(&self) -> Option<v1::Forward> {
        let name = |queue: &Option<String>| queue.clone().unwrap_or_default();
        (*self != Self::default()).then(|| v1::Forward {
            exhausted: name(&self.exhausted),
            parked: name(&self.parked),
            expired: name(&self.expired),
            dropped: name(&self.dropped),
        })
    }

    pub(super) fn from_wire(wire: v1::Forward) -> Self {
        let name = |queue: String| Some(queue).filter(|queue| !queue.is_empty());
        Self {
            exhausted: name(wire.exhausted),
            parked: name(wire.parked),
            expired: name(wire.expired),
            dropped: name(wire.dropped),
        }
    }
}
