//! Decides whether a leader that has gone silent has been replaced, or is only slow or idle.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::members::{ASK, leader_of, members, members_within};
use super::{HEDGE, Leader, Link, ShardRouter};
use crate::connect::Address;
use crate::silence::{ASK_DURING_ELECTION, SILENCE};

/// How long a leader may take to answer on a connection that may just be congested.
const ASK_CONGESTED: Duration = Duration::from_secs(2);
/// How often the other nodes are asked while a call is slow.
const ASK_DURING_CALL: Duration = Duration::from_millis(100);

/// Whether a leader answered on a channel, and when it was asked.
pub(super) struct Check {
    link: Link,
    at: Instant,
    has_answered: bool,
}

/// What the other nodes say of a leader that has gone silent.
enum Heard {
    Moved,
    LeadsOn,
    NoLeader,
}

/// A silent node: the address that the client uses for it, and the one that the members do.
#[derive(Clone, Copy)]
struct Suspect<'a> {
    address: &'a Address,
    advertised: Option<&'a Address>,
}

impl Suspect<'_> {
    fn is(self, other: &Address) -> bool {
        other == self.address || Some(other) == self.advertised
    }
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
        let suspect = Suspect { address: &current.address, advertised: current.advertised.as_ref() };
        let reconnected = async {
            match self.ask_others(suspect).await {
                Heard::Moved => true,
                Heard::NoLeader => false,
                Heard::LeadsOn => self.is_behind_another_connection(current).await,
            }
        };
        // Trying a silent node takes a second, and that is when the others elect the next one.
        let elected = async {
            sleep(ASK_DURING_ELECTION).await;
            self.await_successor(suspect, ASK_DURING_ELECTION).await;
        };
        tokio::select! {
            biased;
            moved = Box::pin(reconnected) => moved,
            () = Box::pin(elected) => true,
        }
    }

    /// Runs an attempt at `address` for at most `limit`, or until the others name a new leader. Without that,
    /// each attempt at a frozen leader would wait twice as long as the one before.
    pub(super) async fn unless_replaced<T>(
        &self,
        address: &Address,
        limit: Duration,
        is_repeated: bool,
        mut attempt: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let undisturbed = limit.min(if is_repeated { HEDGE } else { SILENCE });
        if let Ok(done) = timeout(undisturbed, &mut attempt).await {
            return Some(done);
        }
        tokio::select! {
            biased;
            done = timeout(limit - undisturbed, attempt) => done.ok(),
            () = self.await_replacement(address) => None,
        }
    }

    // Boxed, so that it is compiled once and does not enlarge every call.
    fn await_replacement<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let advertised = self.known.lock().advertised.clone();
            // Otherwise the leader that they name may be this very node, under another address.
            let Some(advertised) = &advertised else { return pending().await };
            let suspect = Suspect { address, advertised: Some(advertised) };
            // Thousands of calls may be slow at once, and one polls for all.
            let since = Instant::now();
            let mut found = self.successor.lock().await;
            if !found.as_ref().is_some_and(|(at, leader)| *at >= since && !suspect.is(leader)) {
                let leader = self.await_successor(suspect, ASK_DURING_CALL).await;
                *found = Some((Instant::now(), leader));
            }
        })
    }

    /// Returns when a node names another leader. Each is polled by itself, since a second address of the
    /// silent node must not delay the rest.
    async fn await_successor(&self, suspect: Suspect<'_>, interval: Duration) -> Address {
        let poll = |other: Address| async move {
            loop {
                let leader = self.members_at(&other).await.as_ref().and_then(leader_of);
                if let Some(leader) = leader.filter(|leader| !suspect.is(leader)) {
                    return leader;
                }
                sleep(interval).await;
            }
        };
        let mut polls = FuturesUnordered::new();
        for other in self.others(suspect) {
            polls.push(poll(other));
        }
        let Some(leader) = polls.next().await else { return pending().await };
        self.moved(suspect, leader.clone());
        leader
    }

    fn others(&self, suspect: Suspect<'_>) -> Vec<Address> {
        self.known.lock().addresses.iter().filter(|other| !suspect.is(other)).cloned().collect()
    }

    fn moved(&self, suspect: Suspect<'_>, leader: Address) {
        self.left(suspect.address, Some(leader), "stopped responding".into());
    }

    async fn ask_others(&self, suspect: Suspect<'_>) -> Heard {
        let others = self.others(suspect);
        let mut asking: FuturesUnordered<_> = others.iter().map(|other| self.members_at(other)).collect();
        // Who has no others has to find out itself.
        let mut leads_on = others.is_empty();
        while let Some(answer) = asking.next().await {
            match answer.as_ref().and_then(leader_of) {
                Some(leader) if suspect.is(&leader) => leads_on = true,
                Some(leader) => {
                    self.moved(suspect, leader);
                    return Heard::Moved;
                }
                None => {}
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

    /// Watches the leader of a stream on which nothing is due, and returns when it has been replaced. One
    /// that still answers is kept, whatever others may believe.
    pub(crate) async fn await_gone(&self, current: &Leader) {
        loop {
            match self.check(current).await {
                Some(asked_at) => sleep_until(asked_at + SILENCE).await,
                None if self.moved_from(current).await => return,
                None => sleep(ASK_DURING_ELECTION).await,
            }
        }
    }

    /// When the leader was last asked, if it answered. One check stands for all streams on a channel.
    async fn check(&self, current: &Leader) -> Option<Instant> {
        let link = (current.lane.0, current.address.clone(), current.channel_made);
        let recent = || {
            let known = self.known.lock();
            let check =
                known.checked.as_ref().filter(|check| check.link == link && check.at.elapsed() < SILENCE)?;
            Some((check.at, check.has_answered))
        };
        if let Some((at, has_answered)) = recent() {
            if !has_answered {
                sleep_until(at + ASK).await;
            }
            return recent().and_then(|(at, has_answered)| has_answered.then_some(at));
        }
        let at = Instant::now();
        self.known.lock().checked = Some(Check { link: link.clone(), at, has_answered: false });
        let has_answered = self.answers(current).await == Some(true);
        self.known.lock().checked = Some(Check { link, at, has_answered });
        has_answered.then_some(at)
    }
}
