//! Checks that no publish succeeds while all nodes are low on disk space. Each node must reserve
//! its last free space for operations that delete data.

use std::collections::BTreeMap;
use std::time::Duration;

use super::report::Report;
use crate::history::{Answer, Call, Event, What};
use crate::world::{Hosted, World};

const CHECK: &str = "reserve";
/// How long the leader may keep accepting publishes after a shortage begins: one disk check (every
/// 250 ms), plus a heartbeat to learn about the other nodes' disks.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The periods during which every running node reported low disk space.
#[derive(Default)]
pub(super) struct Shortages {
    since: Option<Duration>,
    over: Vec<(Duration, Duration)>,
}

impl Shortages {
    /// Samples the free space of every running node.
    pub(super) fn tick(&mut self, world: &World, replicas: &[Hosted]) {
        let is_short = |room: quorate_storage::FreeSpace| room.free_bytes < room.reserve_bytes;
        let all = !replicas.is_empty()
            && replicas
                .iter()
                .all(|it| is_short(it.shard.replica.log().room()));
        match (all, self.since) {
            (true, None) => self.since = Some(world.elapsed()),
            (false, Some(since)) => {
                self.over.push((since, world.elapsed()));
                self.since = None;
            }
            _ => {}
        }
    }

    /// Checks that no publish both started and succeeded while all disks were low on space. Allows
    /// a grace period for the leader to notice the shortage.
    pub(super) fn check(&self, events: &[Event], report: &mut Report) {
        let mut begun = BTreeMap::new();
        for event in events {
            match &event.what {
                What::Invoke(op, Call::Publish { .. }) => drop(begun.insert(*op, event.at)),
                What::Return(
                    op,
                    Answer::Receipt {
                        duplicate: false,
                        position,
                    },
                ) => {
                    let Some(from) = begun.get(op) else { continue };
                    if let Some((since, _)) = self
                        .over
                        .iter()
                        .find(|(a, b)| *a + GRACE_PERIOD < *from && event.at < *b)
                    {
                        let what = format!(
                            "position {position} was stored {} ms after all nodes were low on disk \
                             space",
                            (*from - *since).as_millis()
                        );
                        report.safety("P11", CHECK, event.at, what);
                    }
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{OpId, Who};

    #[test]
    fn detects_a_publish_accepted_while_disk_space_was_low_throughout() {
        let who = Some(Who {
            client: 0,
            life: 1,
            actor: 0,
        });
        let at = Duration::from_secs;
        let found = |from: u64, to: u64| {
            let call = Call::Publish {
                session: "s".into(),
                queue: "q".into(),
                body: 1,
                bytes: 16,
            };
            let receipt = Answer::Receipt {
                position: 1,
                duplicate: false,
            };
            let events = [
                Event {
                    at: at(from),
                    who,
                    what: What::Invoke(OpId(1), call),
                },
                Event {
                    at: at(to),
                    who,
                    what: What::Return(OpId(1), receipt),
                },
            ];
            let mut report = Report::default();
            Shortages {
                since: None,
                over: vec![(at(5), at(9))],
            }
            .check(&events, &mut report);
            report.violation_count()
        };
        assert_eq!(
            (
                found(7, 8),
                found(6, 7),
                found(4, 6),
                found(7, 10),
                found(1, 2)
            ),
            (1, 0, 0, 0, 0)
        );
    }
}
