//! Computes the encoded size of commands, and batches them without measuring them again.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use super::bodies::GroupedBodies;
use super::{Batch, Command, Compression, Op};
use crate::compression::{Policy, compress};
use crate::limits::{COMMAND_BYTES_MAX, ENTRY_HEAD_BYTES_MAX};
use crate::reply::Refusal;
use crate::versions::BATCHED;

/// Tag of [`Batch::commands`].
const COMMANDS_TAG: u32 = 3;
/// The largest Raft entry whose message bytes are regrouped by queue. Grouping may make an entry
/// slightly longer, so an entry near the size limit is not regrouped.
const GROUPED_BYTES_MAX: usize = COMMAND_BYTES_MAX / 4;

/// A command with its encoded length and its weight (estimated cost to apply), which are computed
/// once.
#[derive(Clone, Debug, PartialEq)]
pub struct Measured {
    command: Command,
    bytes: usize,
    weight: u64,
}

impl Measured {
    /// Measures a command, with or without a caller.
    ///
    /// # Errors
    /// The command exceeds the size limit for commands.
    pub fn of(command: impl Into<Command>) -> Result<Self, Refusal> {
        let command = command.into();
        let weight = command.op.as_ref().map_or(0, Op::weight);
        let bytes = command.encoded_len();
        Refusal::unless_at_most("request", bytes, COMMAND_BYTES_MAX, "bytes encoded")?;
        Ok(Self {
            command,
            bytes,
            weight,
        })
    }

    /// The command's size in an entry, in bytes.
    pub fn bytes(&self) -> usize {
        1 + encoded_len_varint(self.bytes as u64) + self.bytes
    }

    /// The command's estimated cost, as the number of stored rows that it may touch. See
    /// [`Op::weight`].
    pub fn weight(&self) -> u64 {
        self.weight
    }

    /// Compresses the batches that the command publishes. For each batch, `setting` gets the
    /// namespace and queue name, the message lengths and the message bytes, and returns the
    /// compression to use. A compressed command may be written only in entries of [version
    /// 6](crate::versions::OUTBOXES) or later.
    pub fn compress(
        &mut self,
        policy: Policy,
        mut setting: impl FnMut((&str, &str), &[u32], &Bytes) -> Compression,
    ) {
        let Some(op) = self
            .command
            .op
            .as_mut()
            .filter(|_| self.bytes >= policy.batch_bytes_min)
        else {
            return;
        };
        let mut is_changed = false;
        for part in op
            .batches()
            .filter(|part| part.messages.len() >= policy.batch_bytes_min)
        {
            let setting = setting(part.queue, part.lengths, part.messages);
            if let Some(compressed) = compress(setting, policy, part.lengths, part.messages) {
                *part.messages = compressed;
                is_changed = true;
            }
        }
        if is_changed {
            self.bytes = self.command.encoded_len();
        }
    }

    /// The command's operation.
    pub fn op(&self) -> Option<&Op> {
        self.command.op.as_ref()
    }
}

impl Batch {
    /// Encodes a Raft entry with these commands. The bytes may differ from those of
    /// [`Batch::encode`], but [`crate::versions::read`] decodes both to the same batch.
    pub fn pack(format_version: u32, time_ms: u64, mut commands: Vec<Measured>) -> Bytes {
        let head = Batch {
            format_version,
            time_ms,
            commands: Vec::new(),
        };
        let bytes = |commands: &[Measured]| commands.iter().map(Measured::bytes).sum::<usize>();
        let mut bodies = GroupedBodies::default();
        if format_version >= BATCHED && bytes(&commands) <= GROUPED_BYTES_MAX {
            bodies = GroupedBodies::extract(
                commands
                    .iter_mut()
                    .filter_map(|sized| sized.command.op.as_mut()),
            );
        }
        if !bodies.is_empty() {
            commands
                .iter_mut()
                .for_each(|sized| sized.bytes = sized.command.encoded_len());
        }
        let mut entry =
            BytesMut::with_capacity(ENTRY_HEAD_BYTES_MAX + bytes(&commands) + bodies.encoded_len());
        head.encode_raw(&mut entry);
        for sized in &commands {
            encode_key(COMMANDS_TAG, WireType::LengthDelimited, &mut entry);
            encode_varint(sized.bytes as u64, &mut entry);
            sized.command.encode_raw(&mut entry);
        }
        bodies.encode(&mut entry);
        entry.freeze()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::FORMAT_VERSION;
    use crate::command::{CreateQueue, Publish, Tick};

    #[test]
    fn log_entry_built_from_size_checked_commands_matches_the_standard_encoding() {
        let publish = |bytes: usize| {
            let (lengths, messages) = Publish::pack(&[vec![7; bytes], Vec::new()]);
            Op::Publish(Publish {
                queue: "jobs".into(),
                lengths,
                messages,
                ..Publish::default()
            })
        };
        let create = Op::CreateQueue(CreateQueue {
            name: "x".repeat(90),
            ..CreateQueue::default()
        });
        let verbs = [Op::Tick(Tick {}), publish(3), create, publish(200_000)];
        let sized: Vec<Measured> = verbs
            .iter()
            .cloned()
            .map(|op| Measured::of(op).expect("short"))
            .collect();
        let commands = verbs.map(Command::from).to_vec();
        let encoded = Batch::new(u64::MAX, commands).encode();
        let bytes: usize = sized.iter().map(Measured::bytes).sum();
        assert_eq!(Batch::pack(FORMAT_VERSION, u64::MAX, sized), encoded);
        assert!(encoded.len() > bytes && encoded.len() - bytes <= ENTRY_HEAD_BYTES_MAX);
    }

    #[test]
    fn oversized_command_is_rejected() {
        let long = |bytes: usize| {
            let messages = Bytes::from(vec![0; bytes]);
            Measured::of(Op::Publish(Publish {
                messages,
                ..Publish::default()
            }))
        };
        assert!(long(COMMAND_BYTES_MAX - 100).is_ok());
        assert_matches!(
            long(COMMAND_BYTES_MAX),
            Err(Refusal::Invalid {
                field: "request",
                ..
            })
        );
    }
}
