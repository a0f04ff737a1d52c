//! Merges the results from a queue's partitions. The client and the server share these rules, so
//! that every interface gives the same result.

use crate::joins::EVENT_PREFIX;

/// What a partition's error means for the whole queue, from the least to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Failure {
    /// The partition does not have the queue yet, so it has no messages either.
    NoQueue,
    /// It has no message with the id.
    NoMessage,
    /// Its message with the id is already due.
    NotDelayed,
    /// It refused the request, or is unavailable. Nothing was changed.
    Other,
    /// It may or may not have made the change.
    Unknown,
}

/// An interface's error type.
pub trait PartitionError {
    /// What the error means.
    fn failure(&self) -> Failure;

    /// Rewords the error to say that the change was partly made. `applied` partitions have
    /// confirmed the change, and others may have made it.
    #[must_use]
    fn after_partial_change(self, applied: usize) -> Self;
}

/// Merges the results of a change that every partition must make, such as a purge.
///
/// # Errors
/// The first error.
pub fn changed_all<T, E: PartitionError>(results: Vec<Result<T, E>>) -> Result<Vec<T>, E> {
    let applied = results.iter().flatten().count();
    let mut errors = results.iter().filter_map(|result| result.as_ref().err());
    let is_partial = applied > 0 || errors.any(|error| error.failure() == Failure::Unknown);
    match results.into_iter().collect::<Result<_, E>>() {
        Err(error) if is_partial => Err(error.after_partial_change(applied)),
        all => all,
    }
}

/// Merges the results of changing a message by its id. The request goes to all partitions, and most
/// of them do not have the message.
///
/// # Errors
/// The most important error. It is returned if no partition made the change, or if a partition that
/// failed may also have a message with the id.
pub fn changed_any<E: PartitionError>(results: Vec<Result<(), E>>) -> Result<(), E> {
    let applied = results.iter().flatten().count();
    let errors = results.into_iter().filter_map(Result::err);
    match errors.rev().max_by_key(E::failure) {
        Some(error) if applied == 0 => Err(error),
        Some(error) if error.failure() >= Failure::Other => {
            Err(error.after_partial_change(applied))
        }
        _ => Ok(()),
    }
}

/// Picks the latest message with an id, and returns it with its partition. `found` must have the
/// answer of every partition, in order. A partition that is left out could hold a later message.
pub fn latest<T>(found: Vec<Option<T>>, published_at_ms: impl Fn(&T) -> u64) -> Option<(u32, T)> {
    (0..)
        .zip(found)
        .filter_map(|(partition, message)| Some((partition, message?)))
        .max_by_key(|(_, message)| published_at_ms(message))
}

/// Whether a search for this id must be repeated once if it finds nothing. A message that waits for
/// an event moves to its target partition when the event is signalled or times out. The first
/// search may miss the message during that move.
pub fn may_have_moved(id: &str) -> bool {
    id.starts_with(EVENT_PREFIX)
}

/// Merges two partitions' numbers of consumers. A consumer attaches to every partition, so a sum
/// would count it repeatedly.
pub fn consumers<T: Ord>(one: T, other: T) -> T {
    one.max(other)
}

#[cfg(test)]
mod tests {
    use super::Failure::{NoMessage, NoQueue, NotDelayed, Other, Unknown};
    use super::*;

    /// A failure, and after a partial change the number of partitions that confirmed it.
    type Error = (Failure, Option<usize>);

    impl PartitionError for Error {
        fn failure(&self) -> Failure {
            self.0
        }

        fn after_partial_change(self, applied: usize) -> Self {
            (self.0, Some(applied))
        }
    }

    fn failed(failure: Failure) -> Result<(), Error> {
        Err((failure, None))
    }

    #[test]
    fn change_of_all_partitions_is_a_plain_refusal_only_if_none_can_have_made_it() {
        for (results, expected) in [
            ([Ok(()), Ok(())], Ok(())),
            ([failed(Other), failed(Other)], failed(Other)),
            ([failed(Other), Ok(())], Err((Other, Some(1)))),
            ([failed(Other), failed(Unknown)], Err((Other, Some(0)))),
        ] {
            assert_eq!(changed_all(results.into()).map(drop), expected);
        }
    }

    #[test]
    fn change_by_id_ignores_only_partitions_that_cannot_have_the_message() {
        for ([one, other], expected) in [
            ([failed(NoMessage), Ok(())], Ok(())),
            ([failed(NoQueue), Ok(())], Ok(())),
            ([failed(NoQueue), failed(NoMessage)], failed(NoMessage)),
            ([failed(NoMessage), failed(NotDelayed)], failed(NotDelayed)),
            ([failed(NoMessage), failed(Other)], failed(Other)),
            ([failed(Other), failed(Unknown)], failed(Unknown)),
            ([failed(Other), Ok(())], Err((Other, Some(1)))),
        ] {
            assert_eq!(changed_any(vec![one, other]), expected);
            assert_eq!(changed_any(vec![other, one]), expected);
        }
    }

    #[test]
    fn latest_message_is_found_with_its_partition() {
        let found = vec![Some(5), None, Some(9), Some(7)];
        assert_eq!(latest(found, |time| *time), Some((2, 9)));
    }
}
