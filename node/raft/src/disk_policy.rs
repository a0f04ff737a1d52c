//! Decides from the voters' disk reports whether to accept new data and which node should lead.
//! Pure functions: nothing here reads a clock or a disk.
//!
//! Each node has a reserve of disk space for operations that free space: settles, purges and
//! deletes. A commit needs a majority with free space, so the leader accepts new data only while a
//! majority of the voters is known to have more free space than their reserves. A full voter is
//! treated like one that is down, so a full minority blocks nothing.
//!
//! If the quorum does not need a nearly full follower, the leader pauses replication to it. The
//! follower thus keeps enough space to catch up from a snapshot once the state has shrunk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_simpoint::{Bug, planted};

/// How many entries the next leader may lag behind this one. More would delay the handover.
pub const LAG_ENTRIES_MAX: u64 = 256;

/// A node's report on its disk and its fitness to lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Bytes that can still be stored.
    pub free_bytes: u64,
    /// The part of `free_bytes` that is reserved for operations that free space.
    pub reserve_bytes: u64,
    /// A write is waiting for disk space.
    pub waiting: bool,
    /// How long pending log writes have made no progress.
    pub stalled: Duration,
    /// The node was asked to give up leadership.
    pub drained: bool,
    /// How far the node's wall clock is ahead of the leader's, in milliseconds. Network delay
    /// lowers this value.
    pub ahead_ms: i64,
    /// The node's last log index. A new leader sends no entries to a follower that is paused for
    /// lack of space, so this is its only way to learn where that follower's log ends.
    pub last_index: u64,
}

/// Free disk space relative to the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Free space is below the reserve.
    Short,
    /// Free space is just above the reserve, so a leader tries to hand over its leadership.
    Low,
    /// Enough space to keep leading, but not to take over from a `Low` leader. That leader's own
    /// free space may rise to this level a moment later, so a handover would gain nothing.
    Fair,
    /// Enough space to lead, and to take over from a leader that is low on space.
    Roomy,
}

impl Report {
    /// Classifies the free space.
    pub fn level(&self) -> Level {
        let above = |more: u64| self.free_bytes >= self.reserve_bytes.saturating_add(more);
        match () {
            () if self.waiting || !above(0) => Level::Short,
            () if !above(self.reserve_bytes / 4) => Level::Low,
            () if !above(self.reserve_bytes / 2) => Level::Fair,
            () => Level::Roomy,
        }
    }

    /// Whether free space is below three quarters of the reserve, or below the whole reserve if
    /// replication to the node is already paused (`is_spared`).
    pub fn is_nearly_full(&self, is_spared: bool) -> bool {
        self.free_bytes
            < if is_spared {
                self.reserve_bytes
            } else {
                self.reserve_bytes / 4 * 3
            }
    }

    /// Whether log writes have been stalled for at least `after`.
    pub fn is_stalled(&self, after: Duration) -> bool {
        self.stalled >= after
    }

    /// Whether the disk is low on space or stalled, and needs an operator's attention.
    pub fn is_unwell(&self, stall_after: Duration) -> bool {
        self.level() <= Level::Low || self.is_stalled(stall_after)
    }

    /// Whether this node is unfit to lead, so that another should take over.
    pub fn is_in_need(&self, stall_after: Duration) -> bool {
        self.drained || self.is_unwell(stall_after)
    }
}

/// The voters, as the leader sees them.
#[derive(Debug)]
pub struct Voters<'a> {
    /// One set of voter ids, or two during a membership change. Each set needs its own majority.
    pub sets: &'a [BTreeSet<u64>],
    /// The leader's id.
    pub leader: u64,
    /// Recent disk reports, including the leader's own.
    pub reports: &'a BTreeMap<u64, Report>,
    /// The leader was elected so recently that some voters may not have reported yet.
    pub is_new: bool,
    /// A log counts as stalled after this long without progress.
    pub stall_after: Duration,
    /// Set while the leader's disk has stalled and its write buffer is full, which blocks all
    /// writes. The value is the threshold that the stall has reached.
    pub blocked: Option<Duration>,
}

impl Voters<'_> {
    /// Checks whether new data may be accepted. A voter without a report may be down, so it does
    /// not count towards the majority, but it is not listed as short of space either.
    ///
    /// # Errors
    /// The voters that are short of disk space.
    pub fn admit(&self) -> Result<(), BTreeSet<u64>> {
        if planted(Bug::ReserveIgnored) {
            return Ok(());
        }
        let has_room = |id: &u64| match self.reports.get(id) {
            Some(_) if planted(Bug::RoomOfFollowersIgnored) && *id != self.leader => true,
            Some(report) => report.level() > Level::Short && !report.is_stalled(self.stall_after),
            None => self.is_new,
        };
        let is_short = |id: &&u64| {
            self.reports
                .get(id)
                .is_some_and(|r| r.level() == Level::Short)
        };
        for set in self.sets {
            let short: BTreeSet<u64> = set.iter().filter(is_short).copied().collect();
            let majority = set.len() / 2 + 1;
            if set.iter().filter(|id| has_room(id)).count() < majority && !short.is_empty() {
                return Err(short);
            }
        }
        Ok(())
    }

    /// Chooses the nearly full followers to which replication is paused. `fits` returns whether a
    /// follower has space for all its missing entries. Enough voters for a majority must stay
    /// unpaused, so followers are chosen in this order:
    /// 1. followers whose missing entries would not fit anyway;
    /// 2. followers that are `already` paused;
    /// 3. followers with the least free space.
    pub fn followers_to_pause(
        &self,
        already: &BTreeSet<u64>,
        fits: impl Fn(&Report) -> bool,
    ) -> BTreeSet<u64> {
        let is_able = |id: &u64| {
            self.reports
                .get(id)
                .is_some_and(|report| !report.waiting && !report.is_stalled(self.stall_after))
        };
        let followers = self.reports.iter().filter(|(id, _)| **id != self.leader);
        let nearly_full =
            followers.filter(|(id, report)| report.is_nearly_full(already.contains(id)));
        let rank = |(id, report): (&u64, &Report)| {
            (fits(report), !already.contains(id), report.free_bytes, *id)
        };
        let mut nearly_full: Vec<(bool, bool, u64, u64)> = nearly_full.map(rank).collect();
        nearly_full.sort_unstable();
        let mut spared = BTreeSet::new();
        for (.., id) in nearly_full {
            spared.insert(id);
            let is_enough = |set: &BTreeSet<u64>| {
                set.iter()
                    .filter(|id| is_able(id) && !spared.contains(id))
                    .count()
                    > set.len() / 2
            };
            if !self.sets.iter().all(is_enough) {
                spared.remove(&id);
            }
        }
        spared
    }

    /// The voter to hand leadership to, if this leader is unfit and another voter is healthier. To
    /// prevent flapping, the successor must be two [`Level`]s of free space above the leader,
    /// unless the leader is stalled or drained. `matched` returns a voter's match index, and `last`
    /// is the leader's last index.
    pub fn successor(&self, matched: impl Fn(u64) -> Option<u64>, last: u64) -> Option<u64> {
        let own = self.reports.get(&self.leader)?;
        let stands_still = own.is_stalled(self.stall_after) || self.blocked.is_some();
        if !stands_still && !own.is_in_need(self.stall_after) {
            return None;
        }
        // A leader that is stalled or below its disk reserve may hand over even to a drained node.
        let is_last_choice = stands_still || own.level() == Level::Short;
        let is_better = |other: &Report| match stands_still || own.drained {
            _ if other.drained && (own.drained || !is_last_choice) => false,
            true => other.level() > Level::Short,
            false => other.level() as u8 >= own.level() as u8 + 2,
        };
        // Skip voters whose disks have stalled as long as this leader's. As the leader, such a
        // voter would block writes too.
        let too_long = self
            .blocked
            .map_or(self.stall_after, |after| after.min(self.stall_after));
        let able = self
            .sets
            .last()?
            .iter()
            .filter(|id| **id != self.leader)
            .filter_map(|id| {
                let report = self.reports.get(id)?;
                let fit = !report.is_stalled(too_long) && is_better(report);
                let matched = matched(*id).filter(|matched| matched + LAG_ENTRIES_MAX >= last)?;
                fit.then_some((
                    !report.drained,
                    report.level(),
                    matched,
                    std::cmp::Reverse(*id),
                ))
            });
        able.max().map(|(.., std::cmp::Reverse(id))| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALL: Duration = Duration::from_secs(5);
    const RESERVE: u64 = 100;
    /// The free space of a follower whose missing entries do not fit.
    const TOO_LITTLE: u64 = 33;

    fn report_with_free(free_bytes: u64) -> Report {
        Report {
            free_bytes,
            reserve_bytes: RESERVE,
            ..Report::default()
        }
    }

    fn stalled_report(free_bytes: u64) -> Report {
        Report {
            stalled: STALL,
            ..report_with_free(free_bytes)
        }
    }

    /// Runs the admission check for voters 1, 2, … with these reports. Node 1 leads.
    fn check_admission(reports: &[Option<Report>], is_new: bool) -> Result<(), Vec<u64>> {
        let all = (1..).zip(reports);
        let set: BTreeSet<u64> = all.clone().map(|(id, _)| id).collect();
        let reports: BTreeMap<u64, Report> = all
            .filter_map(|(id, report)| Some((id, (*report)?)))
            .collect();
        let voters = Voters {
            sets: &[set],
            leader: 1,
            reports: &reports,
            is_new,
            stall_after: STALL,
            blocked: None,
        };
        voters.admit().map_err(|short| short.into_iter().collect())
    }

    #[test]
    fn free_space_level_depends_on_the_ratio_of_free_to_reserved_bytes() {
        let levels =
            [0, 99, 100, 124, 125, 149, 150, 9000].map(|free| report_with_free(free).level());
        use Level::{Fair, Low, Roomy, Short};
        assert_eq!(levels, [Short, Short, Low, Low, Fair, Fair, Roomy, Roomy]);
        assert_eq!(
            Report {
                waiting: true,
                ..report_with_free(9000)
            }
            .level(),
            Short
        );
        assert_eq!(
            Report {
                reserve_bytes: 0,
                ..report_with_free(0)
            }
            .level(),
            Roomy,
            "without a reserve there is no line"
        );
    }

    #[test]
    fn accepting_new_data_requires_free_disk_space_on_a_majority_of_voters() {
        let room = Some(report_with_free(500));
        let short = Some(report_with_free(99));
        assert_eq!(check_admission(&[room, room, room], false), Ok(()));
        assert_eq!(
            check_admission(&[room, room, short], false),
            Ok(()),
            "a minority that is full stops nobody"
        );
        assert_eq!(
            check_admission(&[room, short, short], false),
            Err(vec![2, 3])
        );
        assert_eq!(
            check_admission(&[short, room, room], false),
            Ok(()),
            "the leader is one of them"
        );
        assert_eq!(check_admission(&[short], false), Err(vec![1]));
        assert_eq!(
            check_admission(&[room, short], false),
            Err(vec![2]),
            "of two, both are the majority"
        );
        assert_eq!(
            check_admission(&[room, room, room, short, short], false),
            Ok(())
        );
        assert_eq!(
            check_admission(&[room, room, short, short, short], false),
            Err(vec![3, 4, 5])
        );
    }

    #[test]
    fn voter_without_a_disk_report_counts_as_neither_full_nor_having_space() {
        let room = Some(report_with_free(500));
        let short = Some(report_with_free(99));
        assert_eq!(
            check_admission(&[room, short, None], false),
            Err(vec![2]),
            "the full one is the other half"
        );
        assert_eq!(
            check_admission(&[room, None, None], false),
            Ok(()),
            "a quorum is missing, not room"
        );
        assert_eq!(
            check_admission(&[room, short, None], true),
            Ok(()),
            "a new leader gives them time to report"
        );
        assert_eq!(
            check_admission(&[room, short, short], true),
            Err(vec![2, 3])
        );
    }

    #[test]
    fn stalled_voter_counts_as_unavailable_but_is_not_reported_as_full() {
        let room = Some(report_with_free(500));
        let short = Some(report_with_free(99));
        let hung = Some(stalled_report(500));
        assert_eq!(check_admission(&[room, hung, room], false), Ok(()));
        assert_eq!(check_admission(&[room, hung, short], false), Err(vec![3]));
        assert_eq!(check_admission(&[room, hung, hung], false), Ok(()));
    }

    #[test]
    fn joint_consensus_requires_free_space_in_both_majorities() {
        let reports: BTreeMap<u64, Report> = [
            (1, report_with_free(500)),
            (2, report_with_free(500)),
            (3, report_with_free(9)),
            (4, report_with_free(9)),
            (5, report_with_free(9)),
        ]
        .into();
        let admit = |sets: &[BTreeSet<u64>]| {
            let voters = Voters {
                sets,
                leader: 1,
                reports: &reports,
                is_new: false,
                stall_after: STALL,
                blocked: None,
            };
            voters.admit()
        };
        assert_eq!(admit(&[[1, 2, 3].into()]), Ok(()));
        assert_eq!(
            admit(&[[1, 2, 3].into(), [1, 4, 5].into()]),
            Err([4, 5].into())
        );
    }

    const NOBODY: [u64; 0] = [];

    fn paused(reports: &[Option<Report>], already: &[u64]) -> Vec<u64> {
        let all = (1..).zip(reports);
        let set: BTreeSet<u64> = all.clone().map(|(id, _)| id).collect();
        let reports: BTreeMap<u64, Report> = all
            .filter_map(|(id, report)| Some((id, (*report)?)))
            .collect();
        let voters = Voters {
            sets: &[set],
            leader: 1,
            reports: &reports,
            is_new: false,
            stall_after: STALL,
            blocked: None,
        };
        voters
            .followers_to_pause(&already.iter().copied().collect(), |report| {
                report.free_bytes != TOO_LITTLE
            })
            .into_iter()
            .collect()
    }

    #[test]
    fn replication_pauses_for_a_nearly_full_follower_not_needed_for_quorum() {
        let room = Some(report_with_free(500));
        let more = Some(report_with_free(75));
        let less = Some(report_with_free(74));
        assert_eq!(paused(&[room, room, more], &[]), NOBODY);
        assert_eq!(paused(&[room, room, less], &[]), [3]);
        assert_eq!(
            paused(&[room, room, Some(report_with_free(99))], &[3]),
            [3],
            "not before it has clearly more"
        );
        assert_eq!(
            paused(&[room, room, Some(report_with_free(100))], &[3]),
            NOBODY
        );
        assert_eq!(
            paused(&[less, room, room], &[]),
            NOBODY,
            "whoever leads has what it takes already"
        );
        assert_eq!(paused(&[room, less], &[]), NOBODY, "both of two are needed");
    }

    #[test]
    fn replication_continues_to_nearly_full_followers_needed_for_quorum() {
        let room = Some(report_with_free(500));
        let less = Some(report_with_free(49));
        let hung = Some(stalled_report(500));
        assert_eq!(
            paused(
                &[room, Some(report_with_free(20)), Some(report_with_free(10))],
                &[]
            ),
            [3],
            "the fullest"
        );
        assert_eq!(
            paused(
                &[room, Some(report_with_free(20)), Some(report_with_free(10))],
                &[2]
            ),
            [2],
            "who is spared already"
        );
        assert_eq!(
            paused(
                &[
                    room,
                    Some(report_with_free(20)),
                    Some(report_with_free(TOO_LITTLE))
                ],
                &[2]
            ),
            [3],
            "who cannot catch up"
        );
        assert_eq!(paused(&[less, less, less, less, less], &[5]), [2, 5]);
        assert_eq!(
            paused(&[room, hung, less], &[]),
            NOBODY,
            "instead of one that hangs"
        );
        assert_eq!(paused(&[room, None, less], &[3]), NOBODY, "or says nothing");
        let waits = Report {
            waiting: true,
            ..report_with_free(0)
        };
        assert_eq!(
            paused(&[room, Some(waits), less], &[]),
            [2],
            "who waits for room helps no majority"
        );
    }

    #[test]
    fn replication_to_a_nearly_full_learner_can_always_pause() {
        let reports = [
            (1, report_with_free(500)),
            (2, report_with_free(500)),
            (3, report_with_free(9)),
            (4, report_with_free(9)),
        ]
        .into();
        let sets = [[1, 2, 3].into()];
        let voters = Voters {
            sets: &sets,
            leader: 1,
            reports: &reports,
            is_new: false,
            stall_after: STALL,
            blocked: None,
        };
        assert_eq!(
            voters.followers_to_pause(&BTreeSet::new(), |_| true),
            [3, 4].into()
        );
    }

    fn successor(reports: &[Report], matched: &[u64]) -> Option<u64> {
        let set: BTreeSet<u64> = (1..=reports.len() as u64).collect();
        let reports: BTreeMap<u64, Report> = (1..).zip(reports.iter().copied()).collect();
        let voters = Voters {
            sets: &[set],
            leader: 1,
            reports: &reports,
            is_new: false,
            stall_after: STALL,
            blocked: None,
        };
        voters.successor(|id| matched.get(id as usize - 1).copied(), 1000)
    }

    #[test]
    fn leadership_moves_to_a_node_with_a_clearly_healthier_disk() {
        let up = [1000, 1000, 1000];
        assert_eq!(
            successor(
                &[
                    report_with_free(500),
                    report_with_free(900),
                    report_with_free(900)
                ],
                &up
            ),
            None,
            "nobody is in need"
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(110),
                    report_with_free(500),
                    report_with_free(500)
                ],
                &up
            ),
            Some(2)
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(110),
                    report_with_free(140),
                    report_with_free(500)
                ],
                &up
            ),
            Some(3)
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(110),
                    report_with_free(140),
                    report_with_free(110)
                ],
                &up
            ),
            None,
            "not better by two levels"
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(9),
                    report_with_free(140),
                    report_with_free(9)
                ],
                &up
            ),
            Some(2)
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(9),
                    report_with_free(9),
                    report_with_free(9)
                ],
                &up
            ),
            None,
            "all are full: nobody hands over"
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(110),
                    report_with_free(500),
                    report_with_free(500)
                ],
                &[1000, 700, 999]
            ),
            Some(3),
            "2 lags"
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(110),
                    report_with_free(500),
                    report_with_free(500)
                ],
                &[1000, 1, 1]
            ),
            None
        );
    }

    #[test]
    fn stalled_leader_picks_a_successor_that_is_not_stalled() {
        let up = [1000, 1000, 1000];
        assert_eq!(
            successor(
                &[
                    stalled_report(500),
                    report_with_free(500),
                    report_with_free(500)
                ],
                &up
            ),
            Some(2)
        );
        assert_eq!(
            successor(
                &[
                    stalled_report(500),
                    stalled_report(500),
                    report_with_free(110)
                ],
                &up
            ),
            Some(3)
        );
        assert_eq!(
            successor(
                &[
                    stalled_report(500),
                    stalled_report(500),
                    report_with_free(9)
                ],
                &up
            ),
            None
        );
        assert_eq!(
            successor(
                &[
                    stalled_report(500),
                    stalled_report(500),
                    stalled_report(500)
                ],
                &up
            ),
            None
        );
        assert_eq!(
            successor(
                &[
                    report_with_free(9),
                    stalled_report(500),
                    report_with_free(9)
                ],
                &up
            ),
            None
        );
    }

    #[test]
    fn leader_blocked_on_its_disk_picks_a_successor_whose_disk_keeps_up() {
        let soon = STALL / 10;
        let waits = |stalled| Report {
            stalled,
            ..report_with_free(500)
        };
        let successor = |blocked, others: [Report; 2]| {
            let reports = [(1, waits(soon)), (2, others[0]), (3, others[1])].into();
            let sets = [[1, 2, 3].into()];
            let leader = 1;
            let stall_after = STALL;
            let voters = Voters {
                sets: &sets,
                leader,
                reports: &reports,
                is_new: false,
                stall_after,
                blocked,
            };
            voters.successor(|_| Some(1000), 1000)
        };
        assert_eq!(
            successor(None, [report_with_free(500), report_with_free(500)]),
            None,
            "it has room for what waits"
        );
        assert_eq!(
            successor(Some(soon), [report_with_free(500), report_with_free(500)]),
            Some(2)
        );
        assert_eq!(
            successor(Some(soon), [waits(soon), waits(soon / 2)]),
            Some(3)
        );
        assert_eq!(
            successor(Some(soon), [waits(soon), waits(soon)]),
            None,
            "all disks are slow"
        );
        assert_eq!(
            successor(Some(soon), [report_with_free(9), report_with_free(9)]),
            None
        );
    }

    #[test]
    fn drained_leader_picks_an_undrained_successor() {
        let up = [1000, 1000, 1000];
        let drained = |free| Report {
            drained: true,
            ..report_with_free(free)
        };
        assert_eq!(
            successor(
                &[drained(500), report_with_free(110), report_with_free(500)],
                &up
            ),
            Some(3),
            "the best of the others"
        );
        assert_eq!(
            successor(&[drained(500), drained(500), report_with_free(110)], &up),
            Some(3)
        );
        assert_eq!(
            successor(&[drained(500), drained(500), report_with_free(9)], &up),
            None,
            "it would be full next"
        );
        assert_eq!(
            successor(&[drained(500), drained(500), drained(500)], &up),
            None,
            "somebody has to"
        );
        assert_eq!(
            successor(&[report_with_free(110), drained(500), drained(500)], &up),
            None
        );
        assert_eq!(
            successor(
                &[report_with_free(9), drained(500), report_with_free(9)],
                &up
            ),
            Some(2),
            "rather than nobody"
        );
        assert_eq!(
            successor(
                &[stalled_report(500), drained(500), report_with_free(110)],
                &up
            ),
            Some(3)
        );
    }

    /// With unchanged reports, a successor never hands leadership back.
    #[test]
    fn leadership_does_not_flap() {
        let drained = |report| Report {
            drained: true,
            ..report
        };
        let figures = [0, 99, 110, 130, 160]
            .map(report_with_free)
            .into_iter()
            .chain([0, 110, 500].map(stalled_report));
        let figures = figures.clone().chain(figures.map(drained));
        for one in figures.clone() {
            for other in figures.clone() {
                let there = successor(&[one, other], &[1000, 1000]).is_some();
                let back = successor(&[other, one], &[1000, 1000]).is_some();
                assert!(!(there && back), "{one:?} {other:?}");
            }
        }
    }
}
