//! Keeps the client's list of node addresses current. The client then keeps working even after all
//! of its configured endpoints are gone.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use tokio::time::timeout;

use super::ShardRouter;
use crate::connect::{Address, Channel};

/// Timeout of a members request.
const MEMBERS_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the member list is refreshed. A client that only uses open streams would otherwise
/// never learn of membership changes.
const REFRESH: Duration = Duration::from_secs(5);

impl ShardRouter {
    /// Starts refreshing the members periodically, for as long as the router is in use.
    pub(crate) fn refresh_members_periodically(self: &Arc<Self>) {
        self.learning.call_once(|| {
            drop(tokio::spawn(refresh_members_periodically(Arc::downgrade(
                self,
            ))))
        });
    }

    async fn refresh_members(&self) {
        self.known
            .lock()
            .spares
            .retain(|_, (_, made)| made.elapsed() < REFRESH);
        let leader = self.known.lock().leader.clone();
        if let Some(leader) = leader
            && let Some(answer) = self.members_at(&leader).await
            && leader_of(&answer).is_some()
        {
            return self.adopt_members(&answer);
        }
        // Without an answer from the leader, ask every node. They may be out of date, so their
        // responses only add members.
        let addresses = self.known.lock().addresses.clone();
        let mut asking: FuturesUnordered<_> = addresses
            .iter()
            .map(|address| self.members_at(address))
            .collect();
        while let Some(answer) = asking.next().await {
            answer.iter().for_each(|answer| self.add_members(answer));
        }
    }

    pub(super) async fn members_at(&self, address: &Address) -> Option<v1::MembersResponse> {
        fetch_members(self.channel(address).ok()?.0).await
    }

    /// Adopts the member list of the node that serves the calls.
    pub(super) fn adopt_members(&self, answer: &v1::MembersResponse) {
        let leader = leader_of(answer);
        let named = leader.as_ref().map(Address::to_string);
        if let Some(former) = self
            .headers
            .redirects
            .unreachable()
            .filter(|it| Some(it) != named.as_ref())
        {
            self.headers.redirects.forget(&former);
        }
        self.add_members(answer);
        let Some(leader) = leader else { return };
        let current: Vec<Address> = addresses_of(answer).collect();
        let known = &mut *self.known.lock();
        // The address of a removed node would slow down every search for the leader.
        let is_removed = |address: &mut Address| {
            !current.contains(address) && Some(&*address) != known.leader.as_ref()
        };
        for removed in known.addresses.extract_if(known.given.., is_removed) {
            known.channels.remove(&removed);
        }
        known.advertised = Some(leader);
    }

    fn add_members(&self, answer: &v1::MembersResponse) {
        let mut known = self.known.lock();
        for address in addresses_of(answer) {
            if !known.addresses.contains(&address) {
                known.addresses.push(address);
            }
        }
    }
}

async fn refresh_members_periodically(router: Weak<ShardRouter>) {
    loop {
        tokio::time::sleep(REFRESH).await;
        let Some(router) = router.upgrade() else {
            return;
        };
        Box::pin(router.refresh_members()).await;
    }
}

pub(super) async fn fetch_members(channel: Channel) -> Option<v1::MembersResponse> {
    members_within(MEMBERS_TIMEOUT, channel).await
}

pub(super) async fn members_within(
    attempt_timeout: Duration,
    channel: Channel,
) -> Option<v1::MembersResponse> {
    let mut client = ClusterClient::new(channel);
    let answer = timeout(attempt_timeout, client.members(v1::MembersRequest {}))
        .await
        .ok()?;
    answer.ok().map(tonic::Response::into_inner)
}

fn addresses_of(answer: &v1::MembersResponse) -> impl Iterator<Item = Address> {
    answer
        .members
        .iter()
        .filter_map(|member| Address::parse(&member.client_addr).ok())
}

pub(super) fn leader_of(answer: &v1::MembersResponse) -> Option<Address> {
    let member = answer
        .members
        .iter()
        .find(|member| member.id == answer.leader_id)?;
    Address::parse(&member.client_addr).ok()
}
