//! Checks the client history at the end of a run. Each namespace and partition has its own
//! positions and lives in one shard's log, so each is checked separately.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_model::naive::At;
use quorate_model::namespaces::{parts, stored};

use super::history_index::HistoryIndex;
use super::shard::GroupLog;
use super::{Checker, backups, blackbox, coverage, lease_expiry, linearizability};
use crate::history::Event;

impl Checker {
    pub(super) fn check_history(&mut self) {
        let history = Rc::clone(&self.history);
        let mut sites = history.by_site();
        // If an operator has accepted a data loss, check only the events before the loss. Writes
        // that were confirmed before the loss may be missing after it.
        for (site, events) in &mut sites {
            let lost_at = self
                .groups
                .values()
                .filter(|group| group.has_stored_site(site))
                .find_map(|group| group.lost_at);
            events.retain(|event| lost_at.is_none_or(|lost_at| event.at < lost_at));
        }
        // The linearizability check orders operations by one shard's log. It therefore covers a
        // namespace only until a split first moves the namespace to another shard. The other checks
        // also cover the time after the move.
        let mut unmoved = sites.clone();
        for (site, events) in &mut unmoved {
            if let Some((_, left_at)) = self.moved.get(&**site) {
                events.retain(|event| event.at <= *left_at);
            }
        }
        let [mut pasts, unmoved] = [&sites, &unmoved].map(|sites| {
            let indexes = sites
                .iter()
                .map(|(site, events)| (&**site, HistoryIndex::of(events)));
            BTreeMap::from_iter(indexes)
        });
        for group in self.groups.values().filter(|group| group.lost_at.is_some()) {
            pasts
                .iter_mut()
                .for_each(|(site, past)| past.parked_at_end.extend(group.parked_positions(site)));
        }
        self.check_responses_against_log(&unmoved);
        for past in pasts.values() {
            blackbox::check(past, &mut self.report);
            coverage::counts_by_check(past)
                .into_iter()
                .for_each(|(check, count)| self.count(&check, count));
        }
        history.look(|events| self.check_across_shards(events));
    }

    /// Checks every response against its shard's log.
    fn check_responses_against_log(&mut self, pasts: &BTreeMap<&str, HistoryIndex<'_>>) {
        let mut handed = 0;
        for group in self
            .groups
            .values()
            .filter(|group| group.replay.is_complete(&group.log))
        {
            let GroupLog { log, replay, .. } = group;
            let mut reads = Vec::new();
            for (site, past) in pasts.iter().filter(|(site, _)| group.has_stored_site(site)) {
                let first_shard = self.moved.get(*site).map(|(shard, _)| *shard);
                if first_shard.is_some_and(|shard| shard != replay.shard) {
                    continue;
                }
                let facts = &replay.facts[*site];
                let (asked, checked) = linearizability::check(past, log, facts, &mut self.report);
                reads.extend(asked);
                self.witnessed.add(checked);
                handed += lease_expiry::check(past, log, facts, &mut self.report);
            }
            linearizability::compare_reads(log, replay, reads, &mut self.report);
        }
        self.count("handed-over", handed);
    }

    fn check_across_shards(&mut self, events: &[Event]) {
        self.shortages.check(events, &mut self.report);
        backups::check_readable(events, &mut self.report);
        // If a shard has had several Raft groups, only the most recent one has served clients.
        let mut groups = Vec::from_iter(&self.groups);
        groups.sort_by_key(|(_, group)| group.log.get(group.log.first()).map(|entry| entry.at));
        let logs = groups
            .iter()
            .map(|(id, group)| (id.shard, &group.log))
            .collect();
        let lost_at = self
            .groups
            .values()
            .filter_map(|group| group.lost_at)
            .min()
            .unwrap_or(Duration::MAX);
        let mut taken = self.history.backups();
        taken.retain(|backup| backup.ended < lost_at);
        taken
            .iter()
            .for_each(|backup| backups::check(backup, &logs, &self.relays, &mut self.report));
        self.count("backup", taken.len() as u64);
    }
}

impl GroupLog {
    /// The queue and position of each parked message in the default subscriptions of a namespace or
    /// partition, according to the reference model.
    fn parked_positions(&self, site: &str) -> Vec<(String, u64)> {
        let mut found = Vec::new();
        for (path, queue) in &self.replay.naive.queues {
            let (namespace, name) = parts(path);
            let Some(sub) = queue
                .subs
                .get("default")
                .filter(|_| namespace == stored(site))
            else {
                continue;
            };
            let parked = sub
                .open()
                .filter(|row| row.at == At::Parked { blocks: false });
            found.extend(parked.map(|row| (name.to_owned(), row.position)));
        }
        found
    }

    /// Whether this group has stored the namespace or partition.
    fn has_stored_site(&self, site: &str) -> bool {
        self.replay.facts.contains_key(site)
    }
}
