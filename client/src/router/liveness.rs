//! Decides whether a leader that has gone silent has been replaced, or is only slow or idle.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::Instant;

use super::{Leader, ShardRouter, leader_of, members, members_within};
use crate::connect::Address;
use crate::silence::ASK_DURING_ELECTION;

/// How long a leader may take to answer on a connection that may just be congested.
const ASK_CONGESTED: Duration = Duration::from_secs(2);
/// For so long, one idle stream's check of the leader stands for all streams on its connection.
const CHECKED_FOR: Duration = Duration::from_millis(1500);

/// What the other nodes say of a leader that has gone silent.
enum Heard {
    Moved,
    LeadsOn,
    NoLeader,
}

impl ShardRouter {
    /// Asks the other nodes whether one of them leads in place of `current`, which has gone silent.
    pub(crate) async fn moved_from(&self, current: &Leader) -> bool {
        // The other nodes may be unreachable too, so a forwarding node is asked first.
        if let Some(behind) = &current.behind
            && let Ok((channel, made)) = self.channel(&current.address)
            && let Some(answer) = members(channel).await
        {
            return made != current.channel_made
                || leader_of(&answer).is_some_and(|leader| leader != *behind);
        }
        match self.ask_others(&current.address).await {
            Heard::Moved => return true,
            Heard::NoLeader => return false,
            Heard::LeadsOn => {}
        }
        // Trying a silent node takes a second, and that is when the others elect the next one.
        let elected = async {
            loop {
                tokio::time::sleep(ASK_DURING_ELECTION).await;
                if matches!(self.ask_others(&current.address).await, Heard::Moved) {
                    return true;
                }
            }
        };
        tokio::select! {
            biased;
            is_behind = self.is_behind_another_connection(current) => is_behind,
            moved = Box::pin(elected) => moved,
        }
    }

    async fn ask_others(&self, address: &Address) -> Heard {
        let others: Vec<Address> =
            self.known.lock().addresses.iter().filter(|other| *other != address).cloned().collect();
        let mut asking: FuturesUnordered<_> =
            others.iter().filter_map(|other| Some(members(self.channel(other).ok()?.0))).collect();
        // Who has no others has to find out itself.
        let mut leads_on = others.is_empty();
        while let Some(answer) = asking.next().await {
            let leader = answer.as_ref().and_then(leader_of);
            leads_on |= leader.as_ref() == Some(address);
            if let Some(leader) = leader.filter(|leader| leader != address) {
                self.left(address, Some(leader), "stopped responding".into());
                return Heard::Moved;
            }
        }
        if leads_on { Heard::LeadsOn } else { Heard::NoLeader }
    }

    /// Whether a leader answers on a new channel only.
    async fn is_behind_another_connection(&self, current: &Leader) -> bool {
        if let Ok((channel, made)) = self.channel(&current.address)
            && members_within(ASK_CONGESTED, channel).await.is_some()
        {
            return made != current.channel_made;
        }
        self.connect_anew(&current.address) && self.answers(current).await.is_some()
    }

    /// Whether a leader answers on the channel where it did before: somebody else may have made a new one
    /// since. `None` if it does not answer.
    async fn answers(&self, current: &Leader) -> Option<bool> {
        let (channel, made) = self.channel(&current.address).ok()?;
        members(channel).await.map(|_| made == current.channel_made)
    }

    /// As [`Self::moved_from`], for a stream on which nothing is due: a `current` that still answers is
    /// kept, whatever others may believe.
    pub(crate) async fn gone_from(&self, current: &Leader) -> bool {
        let link = (current.lane.0, current.address.clone(), current.channel_made);
        if self
            .known
            .lock()
            .checked
            .as_ref()
            .is_some_and(|(on, at)| *on == link && at.elapsed() < CHECKED_FOR)
        {
            return false;
        }
        if self.answers(current).await != Some(true) {
            return self.moved_from(current).await;
        }
        self.known.lock().checked = Some((link, Instant::now()));
        false
    }
}
