//! Checks that the leader rejects invalid requests before proposing them, and that log entries stay
//! within the size limits for replication and batching.

use quorate_machine::limits::ENTRY_BYTES_MAX;
use quorate_machine::versions;
use quorate_node::shards::proposal::Limits;

use super::log::CommittedLog;
use super::report::Report;
use crate::world::NEXT;

const CHECK: &str = "lawful-log";

/// Checks every command in the log.
pub(super) fn check(log: &CommittedLog, report: &mut Report) {
    for index in log.first()..log.end() {
        let Some(entry) = log.get(index) else {
            continue;
        };
        let Some(bytes) = &entry.bytes else { continue };
        if bytes.len() > ENTRY_BYTES_MAX {
            report.safety(
                "P8",
                CHECK,
                entry.at,
                format!("entry {index} is too large: {} bytes", bytes.len()),
            );
        }
        let commands =
            versions::read(NEXT, bytes).map_or_else(|_| Vec::new(), |batch| batch.commands);
        let packed_max = Limits::default().entry_bytes;
        // Add up the sizes of the individual commands. The proposer applies the limit to that sum,
        // before it groups the commands' messages.
        let packed: usize = commands.iter().map(prost::Message::encoded_len).sum();
        if commands.len() > 1 && packed > packed_max {
            let what = format!(
                "entry {index} is too large for a batch: {} commands, {} bytes",
                commands.len(),
                bytes.len()
            );
            report.safety("P8", CHECK, entry.at, what);
        }
        for refusal in commands
            .iter()
            .filter_map(|command| command.op.as_ref()?.validate().err())
        {
            report.safety(
                "P12",
                CHECK,
                entry.at,
                format!("entry {index} contains an invalid command: {refusal}"),
            );
        }
    }
}
