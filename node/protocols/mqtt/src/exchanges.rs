//! The state of a session's unfinished QoS 2 handshakes ("exchanges") with its client.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;

/// Packet ids from 1 to this value are for messages from the session's own queue. A message's id
/// derives from its position, so a later connection resends it with the same id. Higher ids are for
/// shared subscriptions.
pub(crate) const OWN_IDS: u16 = 32_768;

pub(crate) fn packet_id(position: u64) -> u16 {
    (position.wrapping_sub(1) % u64::from(OWN_IDS)) as u16 + 1
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Exchanges {
    /// The packet ids of the client's publishes that are stored and await `PUBREL`.
    pub(crate) inbound: BTreeSet<u16>,
    /// The packet ids of deliveries that the client has received, and that await `PUBCOMP`.
    pub(crate) outbound: BTreeSet<u16>,
    /// The positions of messages that may have reached the client, but have no `PUBREC` yet. The
    /// positions are stored before the messages are sent.
    pub(crate) unreceived: BTreeSet<u64>,
}

/// The stored form of the QoS 2 state. Each range of consecutive packet ids is stored as its first
/// and last id. The protobuf tags must never change.
#[derive(prost::Message)]
struct Row {
    #[prost(uint32, repeated, tag = "1")]
    inbound: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    outbound: Vec<u32>,
    #[prost(uint64, repeated, tag = "3")]
    unreceived: Vec<u64>,
}

impl Exchanges {
    pub(crate) fn decode(value: Bytes) -> Self {
        let row = Row::decode(value).unwrap_or_default();
        let ids = |runs: Vec<u32>| {
            let runs = runs.as_chunks().0.iter();
            let ids = runs.flat_map(|[first, last]| *first as u16..=*last as u16);
            ids.take(u16::MAX.into()).collect()
        };
        Self {
            inbound: ids(row.inbound),
            outbound: ids(row.outbound),
            unreceived: row.unreceived.into_iter().collect(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let runs = |ids: &BTreeSet<u16>| {
            let mut runs: Vec<u32> = Vec::new();
            for id in ids.iter().copied().map(u32::from) {
                match runs.last_mut() {
                    Some(last) if *last + 1 == id => *last = id,
                    _ => runs.extend([id, id]),
                }
            }
            runs
        };
        let row = Row {
            inbound: runs(&self.inbound),
            outbound: runs(&self.outbound),
            unreceived: self.unreceived.iter().copied().collect(),
        };
        row.encode_to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_ids_are_stored_as_one_run() {
        let exchanges = Exchanges {
            inbound: (1..=u16::MAX).collect(),
            outbound: [1, 3, 4].into(),
            ..Exchanges::default()
        };
        let stored = b"\x0A\x04\x01\xFF\xFF\x03\x12\x04\x01\x01\x03\x04";
        assert_eq!(exchanges.encode(), stored);
        assert_eq!(Exchanges::decode(Bytes::from_static(stored)), exchanges);
    }
}
