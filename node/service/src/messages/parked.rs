//! Counts, groups, redrives and discards parked messages by criteria that need a scan.

use std::collections::BTreeMap;

use quorate_machine::command::{Action, Permission, Selector, Unpark};
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::read::{Peeked, State};
use quorate_terms::failure::kind_of;

use super::search::{Search, last_reason};
use crate::access::{Need, Subject};
use crate::error::{CommandError, QueryError};
use crate::{Context, Service, extract_reply};

/// The maximum number of groups that one call returns, and the maximum number of commands that one
/// call proposes.
const GROUPS_MAX: usize = 256;

/// Parked messages with the same last failure reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// The number of messages in the group.
    pub messages: u64,
    /// The position of the group's first message.
    pub first_position: u64,
    /// The time of the group's most recent failure; 0 if none is recorded.
    pub last_failed_ms: u64,
}

/// The parked messages of one scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Groups {
    /// The groups, keyed by their messages' last failure reason.
    pub by_reason: BTreeMap<String, Group>,
    /// The number of messages that are parked only because another message with their key is
    /// parked.
    pub with_key: u64,
    /// The position to continue from; 0 at the end.
    pub next: u64,
}

fn only_parked(search: Search) -> Search {
    Search {
        states: vec![State::Parked],
        ..search
    }
}

impl Service {
    /// Groups parked messages by reason, or by the [kind](kind_of) of their reason.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn parked_groups(
        &self,
        context: &Context,
        search: Search,
        by_kind: bool,
    ) -> Result<Groups, QueryError> {
        let mut found = Groups::default();
        let count = |peeked: Peeked, _| {
            if peeked.with_key {
                found.with_key += 1;
                return true;
            }
            let first = Group {
                first_position: peeked.position,
                ..Group::default()
            };
            let reason = last_reason(&peeked);
            let group = found
                .by_reason
                .entry(if by_kind {
                    kind_of(reason)
                } else {
                    reason.into()
                })
                .or_insert(first);
            group.messages += 1;
            group.last_failed_ms = group
                .last_failed_ms
                .max(peeked.failures.last().map_or(0, |it| it.time_ms));
            found.by_reason.len() < GROUPS_MAX
        };
        let next = self
            .scan(context, &only_parked(search), PAGE_MAX, count)
            .await?;
        Ok(Groups { next, ..found })
    }

    /// Counts the parked messages that a search selects. Also returns where to continue.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn count_parked(
        &self,
        context: &Context,
        search: Search,
    ) -> Result<(u64, u64), QueryError> {
        // Some messages are parked only because another message with their key is parked. Do not
        // count them if the search has a position range or a filter. The state machine selects
        // parked messages by the same rule.
        let Selector {
            from_position,
            to_position,
            filter,
            ..
        } = &search.selector;
        let takes_keys = *from_position == 0 && *to_position == 0 && filter.is_none();
        let mut found = 0;
        let count = |peeked: Peeked, _| {
            found += u64::from(takes_keys || !peeked.with_key);
            true
        };
        let next = self
            .scan(context, &only_parked(search), PAGE_MAX, count)
            .await?;
        Ok((found, next))
    }

    /// Redrives or discards the parked messages that a search finds. Returns how many it found, and
    /// where to continue.
    ///
    /// # Errors
    /// See [`CommandError`]. Some of the messages may have been affected.
    pub async fn unpark_found(
        &self,
        context: &Context,
        search: Search,
        action: Action,
    ) -> Result<(u64, u64), CommandError> {
        let search = only_parked(search);
        context.permit(Need::To(Permission::Redrive, Subject::Queue(&search.queue)))?;
        // Merge only adjacent positions into a range. A range with a gap could include a message
        // that is parked after this scan.
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        let collect = |Peeked { position, .. }, _| {
            match ranges.last_mut() {
                Some((_, last)) if *last + 1 == position => *last = position,
                _ => ranges.push((position, position)),
            }
            ranges.len() < GROUPS_MAX
        };
        let next = self.scan(context, &search, PAGE_MAX, collect).await?;
        let mut pending = Vec::new();
        for &(from_position, to_position) in &ranges {
            let command = Unpark {
                namespace: context.namespace().into(),
                queue: search.queue.clone(),
                subscription: search.subscription.clone(),
                action: action.into(),
                selector: Selector {
                    from_position,
                    to_position,
                    ..Selector::default()
                },
                per_second: 0,
            };
            pending.push(self.submit(context, command).await?);
        }
        for one in pending {
            extract_reply::<Unpark>(self.shard(context)?, one.answer().await)?;
        }
        Ok((
            ranges.iter().map(|(first, last)| last - first + 1).sum(),
            next,
        ))
    }
}
