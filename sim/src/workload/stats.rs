//! Counts the recorded client calls by operation and outcome, and the messages delivered.

use std::collections::BTreeMap;
use std::fmt;

use crate::history::{Answer, Call, Event, How, What};

/// Counts of client calls, by operation and kind of response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WorkloadStats {
    /// Counts by operation and kind of response. The kind `none` counts calls without a response.
    pub(crate) calls: BTreeMap<(&'static str, &'static str), u64>,
    /// The number of messages that consumers received.
    pub(crate) deliveries: u64,
    /// The number of deliveries with a corrupt body.
    pub(crate) damaged: u64,
    /// The number of calls that outlasted the client's own timeouts.
    pub(crate) hung: u64,
}

impl WorkloadStats {
    pub(super) fn of(events: &[Event], hung: u64) -> Self {
        let mut stats = WorkloadStats {
            hung,
            ..WorkloadStats::default()
        };
        let mut open = BTreeMap::new();
        for event in events {
            match &event.what {
                What::Invoke(op, call) => {
                    open.insert(*op, operation_name(call));
                }
                What::Return(op, answer) => {
                    let verb = open.remove(op).unwrap_or("unknown");
                    *stats.calls.entry((verb, answer_kind(answer))).or_default() += 1;
                }
                What::Delivered { bytes, .. } => {
                    stats.deliveries += 1;
                    stats.damaged += u64::from(*bytes == 0);
                }
                What::Note(_) => {}
            }
        }
        for verb in open.into_values() {
            *stats.calls.entry((verb, "none")).or_default() += 1;
        }
        stats
    }

    /// How many calls of an operation succeeded.
    pub(crate) fn success_count(&self, verb: &'static str) -> u64 {
        self.calls.get(&(verb, "ok")).copied().unwrap_or_default()
    }
}

impl fmt::Display for WorkloadStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut last = "";
        for ((verb, sort), count) in &self.calls {
            if *verb != last {
                write!(f, "{}{verb}:", if last.is_empty() { "" } else { "\n" })?;
            }
            last = *verb;
            write!(f, " {count} {sort}")?;
        }
        write!(
            f,
            "\ndeliveries: {}, damaged: {}, calls that hung: {}",
            self.deliveries, self.damaged, self.hung
        )
    }
}

/// The call's name in the statistics, which is usually that of its wrapper in `operations/`.
fn operation_name(call: &Call) -> &'static str {
    match call {
        Call::CreateQueue { .. } => "create_queue",
        Call::DeleteQueue { .. } => "delete_queue",
        Call::OpenProducer { .. } => "open_producer",
        Call::Publish { .. } => "publish",
        Call::CloseProducer { .. } => "close_producer",
        Call::Attach { .. } => "attach",
        Call::Credit { .. } => "credit",
        Call::Settle { how: How::Ack, .. } => "ack",
        Call::Settle {
            how: How::Retry(_), ..
        } => "retry",
        Call::Settle {
            how: How::Release(_),
            ..
        } => "release",
        Call::Settle {
            how: How::Extend(_),
            ..
        } => "extend",
        Call::Detach { .. } => "detach",
        Call::Transact { .. } => "transact",
        Call::PublishVia { .. } => "publish_via",
        Call::DeclareQueue { .. } => "topology",
        Call::ConsumeRouted { .. } => "consume_routed",
        Call::GetKv { .. } => "get_kv",
        Call::Stat { .. } => "stat",
        Call::Peek { .. } => "peek",
        Call::ListQueues => "list_queues",
        Call::ShowQueue { .. } => "show_queue",
        Call::Members => "members",
        Call::Status => "status",
        Call::Version => "version",
        Call::RaiseVersion => "raise_version",
        Call::RemoveMember { .. } => "remove_member",
        Call::TransferLeader => "transfer_leader",
        Call::Backup => "backup",
        Call::Upkeep { .. } => "upkeep",
        Call::Drain { .. } => "drain",
        Call::Manage { verb, .. } => verb,
    }
}

fn answer_kind(answer: &Answer) -> &'static str {
    match answer {
        Answer::Refused(_) => "refused",
        Answer::NotDone(_) => "not done",
        Answer::Unknown(_) => "unknown",
        _ => "ok",
    }
}
