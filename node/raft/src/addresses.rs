//! Tracks members that restart with new addresses.
//!
//! Each node announces its addresses in the hello handshake, the first call between two peers. If
//! the announced addresses differ from those in the membership, the receiver checks that the member
//! responds there, and then uses them for its connections. The leader also writes them into the
//! membership, so that the membership is up to date again.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_simpoint::{Bug, planted};

use crate::types::Peer;

/// A node's addresses. Both are empty if unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// `host:port` of the peer API.
    pub peer_addr: String,
    /// `host:port` of the client API.
    pub client_addr: String,
}

impl Place {
    pub(crate) fn of(peer: &Peer) -> Self {
        Self {
            peer_addr: peer.peer_addr.clone(),
            client_addr: peer.client_addr.clone(),
        }
    }

    fn is_complete(&self) -> bool {
        !self.peer_addr.is_empty() && !self.client_addr.is_empty()
    }
}

/// Tracks members whose addresses differ from those in the membership.
#[derive(Debug, Default)]
pub struct Addresses {
    /// This node's id and addresses.
    own: (u64, Place),
    claims: Mutex<BTreeMap<u64, Place>>,
    /// For each member that has moved: its old addresses from the membership, and its actual
    /// addresses. The actual addresses are used only while the membership still has the old ones.
    /// If the membership gets any other addresses, those are newer and take precedence.
    moved: Mutex<BTreeMap<u64, (Place, Place)>>,
}

impl Addresses {
    /// Starts with only this node's own addresses.
    pub(crate) fn of(node_id: u64, place: Place) -> Self {
        Self {
            own: (node_id, place),
            ..Self::default()
        }
    }

    /// Records a member's announced, still unverified addresses. `written` is the member's record
    /// in the membership.
    pub(crate) fn record_claimed_address(&self, id: u64, written: &Peer, place: Place) {
        let mut known = written.clone();
        self.update_addresses(id, &mut known);
        if place.is_complete() && place != Place::of(&known) {
            self.claims.lock().insert(id, place);
        }
    }

    /// Takes the addresses that members announced and that are not verified yet. If verification
    /// fails, the member announces its addresses again.
    pub(crate) fn take_claims(&self) -> BTreeMap<u64, Place> {
        std::mem::take(&mut *self.claims.lock())
    }

    /// Records that the member responded at `place`.
    pub(crate) fn record_verified_address(&self, id: u64, written: &Peer, place: Place) {
        if !planted(Bug::NewAddressIgnored) {
            self.moved.lock().insert(id, (Place::of(written), place));
        }
    }

    /// If member `id` has moved, puts its actual addresses into `written`, a copy of its membership
    /// record. Returns whether that changed the addresses.
    pub(crate) fn update_addresses(&self, id: u64, written: &mut Peer) -> bool {
        let moved = self.moved.lock();
        let found = moved
            .get(&id)
            .filter(|(from, _)| *from == Place::of(written))
            .map(|(_, to)| to);
        let own = Some(&self.own.1).filter(|place| id == self.own.0 && place.is_complete());
        let Some(place) = own.or(found) else {
            return false;
        };
        let is_elsewhere = *place != Place::of(written);
        written.peer_addr = place.peer_addr.clone();
        written.client_addr = place.client_addr.clone();
        is_elsewhere
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(port: u16) -> Place {
        Place {
            peer_addr: format!("host:{port}"),
            client_addr: format!("host:{}", port + 1),
        }
    }

    fn peer(port: u16) -> Peer {
        let Place {
            peer_addr,
            client_addr,
        } = place(port);
        Peer {
            peer_addr,
            client_addr,
            ..Peer::default()
        }
    }

    #[test]
    fn discovered_peer_address_is_used_until_the_membership_records_a_newer_one() {
        let addresses = Addresses::default();
        addresses.record_claimed_address(1, &peer(10), place(10));
        addresses.record_claimed_address(2, &peer(20), Place::default());
        assert!(addresses.take_claims().is_empty(), "nothing new");
        addresses.record_claimed_address(1, &peer(10), place(30));
        assert_eq!(addresses.take_claims(), [(1, place(30))].into());
        let update_addresses = |written: u16| {
            let mut peer = peer(written);
            (addresses.update_addresses(1, &mut peer), Place::of(&peer))
        };
        assert_eq!(
            update_addresses(10),
            (false, place(10)),
            "nobody has looked yet"
        );
        addresses.record_verified_address(1, &peer(10), place(30));
        assert_eq!(update_addresses(10), (true, place(30)));
        assert_eq!(update_addresses(30), (false, place(30)), "it is written");
        assert_eq!(
            update_addresses(40),
            (false, place(40)),
            "and has moved again"
        );
        addresses.record_claimed_address(1, &peer(10), place(30));
        assert!(addresses.take_claims().is_empty(), "that is known");
        addresses.record_claimed_address(1, &peer(10), place(10));
        assert_eq!(
            addresses.take_claims(),
            [(1, place(10))].into(),
            "it is back"
        );
    }
}
