//! Checks invariants that span shards:
//!
//! - a partition accepts each message relayed to it once and unchanged;
//! - the source partition keeps the message until the target has accepted it;
//! - all partitions of a queue have the same definition.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::command::{Cargo, Definition};
use quorate_model::naive::Naive;
use quorate_model::namespaces::{parts, stored};
use quorate_model::partitions::{Movement, Parcel, partition, plain};

use super::report::Report;

const ONCE: &str = "relayed-once";
const DEFINITIONS: &str = "same-definition";

/// Identifies a log entry by shard and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) shard: u32,
    pub(super) index: u64,
}

/// Identifies a message that is being relayed to another partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Trip {
    namespace: String,
    source: u32,
    number: u64,
    target: u32,
}

/// The log entries that sent, received and deleted a relayed message.
#[derive(Debug)]
struct Stops {
    message: Bytes,
    sent: Place,
    taken: Option<Place>,
    is_stored: bool,
    trimmed: Option<Place>,
}

/// All messages that were sent to another partition.
#[derive(Default)]
pub(super) struct Relays {
    trips: BTreeMap<Trip, Stops>,
    /// The partitions that have lost data, as `namespace@partition`. Their relays are no longer
    /// checked.
    lost: Vec<String>,
    /// How many messages their target partitions have received.
    pub(super) taken: u64,
}

fn relayed_messages(number: u64, parcel: &Parcel) -> impl Iterator<Item = (Trip, &Bytes)> {
    let way = &parcel.way;
    let trip = |number, target| Trip {
        namespace: way.namespace.clone(),
        source: way.source,
        number,
        target,
    };
    let each = move |target| {
        (number..)
            .zip(&parcel.messages)
            .map(move |(number, it)| (trip(number, target), it))
    };
    parcel.targets.clone().flat_map(each)
}

impl Relays {
    pub(super) fn record_data_loss(&mut self, namespace: &str) {
        self.lost
            .push(format!("{}@{}", plain(namespace), partition(namespace)));
    }

    fn is_lost(&self, namespace: &str, partition: u32) -> bool {
        !self.lost.is_empty() && self.lost.contains(&format!("{namespace}@{partition}"))
    }

    /// Records the relay activity of all shards in one tick.
    pub(super) fn add(
        &mut self,
        mut movements: Vec<(Place, Movement)>,
        at: Duration,
        report: &mut Report,
    ) {
        // Shards are replayed one after another, so a message's arrival may be listed before its
        // send. Restore the real order: sent, received, deleted at the source.
        movements.sort_by_key(|(_, movement)| match movement {
            Movement::Sent { .. } => 0,
            Movement::Taken { .. } => 1,
            Movement::Trimmed { .. } => 2,
        });
        for (place, movement) in movements {
            if let Err(what) = self.record_movement(place, movement) {
                report.safety("P1", ONCE, at, what);
            }
        }
    }

    fn record_movement(&mut self, place: Place, movement: Movement) -> Result<(), String> {
        match movement {
            Movement::Sent { number, parcel } => {
                for (trip, message) in relayed_messages(number, &parcel) {
                    let message = message.clone();
                    self.trips.insert(
                        trip,
                        Stops {
                            message,
                            sent: place,
                            taken: None,
                            is_stored: false,
                            trimmed: None,
                        },
                    );
                }
            }
            Movement::Taken { target, source, .. } if self.is_lost(plain(&target), source) => {}
            Movement::Taken {
                target,
                source,
                number,
                message,
                is_discarded,
            } => {
                let trip = Trip {
                    namespace: plain(&target).into(),
                    source,
                    number,
                    target: partition(&target),
                };
                let stops = self
                    .trips
                    .get_mut(&trip)
                    .filter(|stops| stops.message == message);
                let stops = stops
                    .ok_or_else(|| format!("{place:?} received {trip:?}, which was never sent"))?;
                if stops.is_stored && !is_discarded {
                    return Err(format!(
                        "{trip:?} was received at {:?}, and again at {place:?}",
                        stops.taken
                    ));
                }
                stops.taken.get_or_insert(place);
                stops.is_stored |= !is_discarded;
                self.taken += 1;
            }
            Movement::Trimmed { number, parcel } => {
                for (trip, _) in relayed_messages(number, &parcel) {
                    let is_lost = self.is_lost(&trip.namespace, trip.target);
                    let Some(stops) = self.trips.get_mut(&trip).filter(|_| !is_lost) else {
                        continue;
                    };
                    stops.trimmed = Some(place);
                    if stops.taken.is_none() {
                        return Err(format!(
                            "{place:?} deleted {trip:?} before its target received it"
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Describes a relayed message that restoring a backup would lose or repeat, if there is one.
    /// `cut` gives the last log index that the backup includes for each shard.
    pub(super) fn find_inconsistency_at(&self, cut: &BTreeMap<u32, u64>) -> Option<String> {
        let is_in = |place: &Place| {
            cut.get(&place.shard)
                .is_some_and(|last| place.index <= *last)
        };
        self.trips.iter().find_map(|(trip, stops)| {
            let is_taken = stops.taken.as_ref().is_some_and(is_in);
            match stops.trimmed.as_ref().is_some_and(is_in) {
                true if !is_taken => Some(format!("{trip:?} is in neither partition")),
                _ if is_taken && !is_in(&stops.sent) => {
                    Some(format!("{trip:?} is received but not yet sent"))
                }
                _ => None,
            }
        })
    }
}

/// Checks that every partition has the same queue definitions as partition 0. Skips a namespace
/// while one of its definitions is being relayed. Returns how many definitions were compared.
pub(super) fn check_definitions_match(models: &[&Naive], at: Duration, report: &mut Report) -> u64 {
    let model_of = |namespace: &str| {
        let holds = |model: &&&Naive| match stored(namespace) {
            "default" => model.progress.shard == 0,
            name => model.spaces.contains_key(name),
        };
        models.iter().find(holds).copied()
    };
    let mut compared = 0;
    for (path, queue) in models.iter().flat_map(|model| &model.queues) {
        let (namespace, name) = parts(path);
        let Some((row, first)) = queue.partitioning.zip(model_of(plain(namespace))) else {
            continue;
        };
        let is_defining = |it: &Parcel| {
            it.way.cargo == Cargo::Definitions && it.way.namespace == plain(namespace)
        };
        if first.transit.parcels.values().any(is_defining) {
            continue;
        }
        let wanted = Definition {
            key_partitions: 0,
            ..first.definition(plain(namespace), name)
        };
        for partition in if row.own == 0 {
            1..row.count
        } else {
            row.own..row.own + 1
        } {
            let namespace = format!("{}@{partition}", plain(namespace));
            let Some(model) = model_of(&namespace) else {
                continue;
            };
            let found = Definition {
                key_partitions: 0,
                ..model.definition(&namespace, name)
            };
            compared += 1;
            if found != wanted {
                report.safety(
                    "P10",
                    DEFINITIONS,
                    at,
                    format!("{namespace} has {found:?}, not {wanted:?}"),
                );
            }
        }
    }
    compared
}

#[cfg(test)]
mod tests {
    use quorate_model::partitions::Way;

    use super::*;

    fn parcel() -> Parcel {
        let namespace = "shop".into();
        let way = Way {
            namespace,
            source: 2,
            target: 1,
            cargo: Cargo::Placed,
            queue: "q".into(),
            queue_id: 1,
        };
        Parcel {
            address: None,
            way,
            messages: vec!["a".into()],
            is_forwarded: false,
            routed_to: None,
            targets: 1..2,
        }
    }

    fn sent_movement() -> (Place, Movement) {
        (
            Place {
                shard: 2,
                index: 10,
            },
            Movement::Sent {
                number: 7,
                parcel: parcel(),
            },
        )
    }

    fn taken_movement(message: &'static str) -> (Place, Movement) {
        let target = "shop@1".into();
        let movement = Movement::Taken {
            target,
            source: 2,
            number: 7,
            message: message.into(),
            is_discarded: false,
        };
        (
            Place {
                shard: 1,
                index: 20,
            },
            movement,
        )
    }

    fn trimmed_movement() -> (Place, Movement) {
        (
            Place {
                shard: 2,
                index: 11,
            },
            Movement::Trimmed {
                number: 7,
                parcel: parcel(),
            },
        )
    }

    fn check_movements(movements: Vec<(Place, Movement)>) -> (Relays, u64) {
        let mut relays = Relays::default();
        let mut report = Report::default();
        relays.add(movements, Duration::ZERO, &mut report);
        (relays, report.violation_count())
    }

    #[test]
    fn detects_a_relayed_message_that_is_lost_repeated_or_changed() {
        assert_eq!(
            check_movements(vec![
                trimmed_movement(),
                taken_movement("a"),
                sent_movement()
            ])
            .1,
            0
        );
        assert_eq!(
            check_movements(vec![sent_movement(), trimmed_movement()]).1,
            1
        );
        assert_eq!(
            check_movements(vec![
                sent_movement(),
                taken_movement("a"),
                taken_movement("a")
            ])
            .1,
            1
        );
        assert_eq!(
            check_movements(vec![sent_movement(), taken_movement("b")]).1,
            1
        );
    }

    #[test]
    fn detects_a_backup_that_cuts_through_a_relay() {
        let (relays, _) = check_movements(vec![
            sent_movement(),
            taken_movement("a"),
            trimmed_movement(),
        ]);
        let is_torn = |source, target| {
            relays
                .find_inconsistency_at(&[(2, source), (1, target)].into())
                .is_some()
        };
        assert_eq!(
            [
                is_torn(9, 19),
                is_torn(10, 19),
                is_torn(10, 20),
                is_torn(11, 20)
            ],
            [false; 4]
        );
        assert_eq!([is_torn(9, 20), is_torn(11, 19)], [true; 2]);
    }
}
