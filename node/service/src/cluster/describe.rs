//! Records each member's addresses and supported format versions in the Raft membership.
//!
//! Both can change when a node restarts on the same data. The leader learns of a change when it
//! starts replicating to the member, or when the member polls the others (`ask`). A new address is
//! accepted only after the member has responded on it.

use futures::future::join_all;
use quorate_raft::types::Peer;
use quorate_raft::{Member, Membership};

use super::join::is_valid_addr;
use super::parts::Parts;

impl Parts {
    /// Verifies the new addresses that members have announced, and uses them for later connections.
    pub(super) async fn verify_moved_members(&self) {
        let claims = self.replica.take_claims();
        if claims.is_empty() {
            return;
        }
        let members = self.replica.membership().members;
        let asked = claims.into_iter().filter_map(|(id, place)| {
            let known = &members.iter().find(|member| member.id == id)?.peer;
            if ![&place.peer_addr, &place.client_addr]
                .into_iter()
                .all(|addr| is_valid_addr(addr))
            {
                return None;
            }
            let peer = Peer {
                peer_addr: place.peer_addr.clone(),
                ..known.clone()
            };
            Some(async move { (id, place, self.is_alive(&peer).await.then_some(peer.name)) })
        });
        for (id, place, found) in join_all(asked).await {
            if let Some(name) = found {
                let peers = &place.peer_addr;
                let clients = &place.client_addr;
                tracing::info!(
                    "{name} (id {id}) has moved: peer address {peers}, client address {clients}"
                );
                self.replica.found(id, place);
            }
        }
    }

    /// Records changed addresses and versions in the membership. Returns whether there were any.
    pub(super) async fn record_member_changes(&self, membership: &Membership) -> bool {
        if !membership.committed || membership.is_joint() {
            return false;
        }
        let declared = |id| match id == self.me.node_id {
            true => Some(self.me.versions),
            false => self.replica.declared_versions(id),
        };
        let others = membership.members.iter().filter_map(|Member { id, peer }| {
            let versions = declared(*id).unwrap_or(peer.versions);
            let has_changed = versions != peer.versions || membership.moved.contains(id);
            has_changed.then(|| Member {
                id: *id,
                peer: Peer {
                    versions,
                    ..peer.clone()
                },
            })
        });
        let others: Vec<Member> = others.collect();
        if others.is_empty() {
            return false;
        }
        for Member { id, peer } in &others {
            let name = &peer.name;
            let addr = &peer.peer_addr;
            let versions = peer.versions;
            tracing::info!("updating member {name} (id {id}): address {addr}, supports {versions}");
        }
        if let Err(e) = self.replica.describe(others, membership).await {
            tracing::info!("failed to record member addresses and versions, will retry: {e}");
        }
        true
    }
}
