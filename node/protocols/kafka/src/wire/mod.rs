//! The parts of the wire format that carry records. Public for the fuzzer and the simulator.

mod compression;
pub mod decode;
pub mod encode;
pub mod message_sets;
pub mod produce;
pub(crate) mod reader;
#[cfg(test)]
mod tests;

pub use crate::fault::Fault;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;

/// The size of a record batch's header, the offset of its checksum, and the start of the
/// checksummed bytes.
const HEADER_BYTES: usize = 61;
const CRC_AT: usize = 17;
const CHECKED_FROM: usize = 21;

/// Bits of a batch's attributes.
const APPEND_TIME: u16 = 1 << 3;
const TRANSACTIONAL: u16 = 1 << 4;
const CONTROL: u16 = 1 << 5;

/// The protobuf keys (field number and wire type) of a stored message's fields; see
/// [`quorate_machine::message::RecordFields`].
const KEY: u64 = 2 << 3 | 2;
const HEADER: u64 = 4 << 3 | 2;
const HEADER_NAME: u64 = 1 << 3 | 2;
const HEADER_VALUE: u64 = 2 << 3 | 2;
const BODY: u64 = 5 << 3 | 2;
const TIME: u64 = 100 << 3;
const EMPTY_KEY: u64 = 101 << 3;
const NULL_BODY: u64 = 102 << 3;
const NULL_HEADER: u64 = 103 << 3;

fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

pub(crate) fn text(text: &str) -> StrBytes {
    text.to_owned().into()
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    text(name).into()
}
