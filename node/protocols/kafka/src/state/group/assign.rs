//! Computes server-side partition assignments, and moves members towards their target assignments.

use std::collections::{BTreeMap, BTreeSet};

use super::{Group, Kind, LiveGroup, Member, Partition, millis};
use crate::state::topics::Topic;

pub(crate) const ASSIGNORS: [&str; 2] = ["uniform", "range"];

fn partitions(topic: &Topic) -> impl Iterator<Item = Partition> {
    let id = topic.id();
    (0..topic.partitions as i32).map(move |index| Partition::new(id, index))
}

impl LiveGroup {
    /// Starts a new group epoch, and computes new target assignments.
    pub(crate) fn reassign(&mut self) {
        let group = &mut self.group;
        let wanted = BTreeSet::from_iter(group.members.values().flat_map(|it| it.matched.clone()));
        group.topics.retain(|topic| wanted.contains(&topic.name));
        let votes = |name: &&&str| {
            group
                .members
                .values()
                .filter(|it| it.assignor == **name)
                .count()
        };
        group.protocol = ASSIGNORS
            .iter()
            .rev()
            .max_by_key(votes)
            .map(|it| (*it).to_owned())
            .unwrap_or_default();
        let targets = compute_targets(group);
        for (member, mut target) in group.members.values_mut().zip(targets) {
            target.sort_unstable();
            member.target = target;
        }
        group.generation += 1;
        self.mark_dirty();
    }

    /// Moves a member one step towards its target assignment. The member gets a partition only
    /// after the previous owner has reported releasing that partition.
    pub(crate) fn reconcile(&mut self, id: &str, owned: Option<&BTreeSet<Partition>>) {
        let Some(before) = self.group.members.get(id) else {
            return;
        };
        let is_settled = before.epoch == self.group.generation && before.assigned == before.target;
        let has_given_up =
            owned.is_some_and(|owned| !before.revoking.iter().any(|it| owned.contains(it)));
        if if before.revoking.is_empty() {
            is_settled
        } else {
            !has_given_up
        } {
            return;
        }
        let mut member = before.clone();
        let is_shared = self.group.kind() == Kind::Share;
        let is_kept = |it: &Partition| is_shared || before.target.binary_search(it).is_ok();
        (member.assigned, member.revoking) = before.assigned.iter().copied().partition(is_kept);
        self.revocations.remove(id);
        if member.revoking.is_empty() {
            let others = self
                .group
                .members
                .iter()
                .filter(|(other, _)| *other != id && !is_shared);
            let taken = BTreeSet::from_iter(
                others.flat_map(|(_, it)| it.assigned.iter().chain(&it.revoking)),
            );
            member.assigned = member
                .target
                .iter()
                .filter(|it| !taken.contains(it))
                .copied()
                .collect();
            if member.epoch != self.group.generation {
                member.previous_epoch = member.epoch;
                member.epoch = self.group.generation;
            }
        } else {
            self.revocations
                .insert(id.into(), self.now + millis(member.rebalance_ms));
        }
        if member != *before {
            self.group.members.insert(id.into(), member);
            self.mark_dirty();
        }
    }
}

/// Computes each member's target partitions, in member id order.
fn compute_targets(group: &Group) -> Vec<Vec<Partition>> {
    let members = Vec::from_iter(&group.members);
    let mut all = vec![Vec::new(); group.members.len()];
    let subscribers = |topic: &Topic| {
        Vec::from_iter(
            (0..members.len())
                .filter(|at| members[*at].1.matched.binary_search(&topic.name).is_ok()),
        )
    };
    let topics = Vec::from_iter(group.topics.iter().map(|topic| (topic, subscribers(topic))));
    if group.kind() == Kind::Consumer && group.protocol == "uniform" {
        return assign_uniformly(&Vec::from_iter(group.members.values()), &topics);
    }
    for (topic, mut subscribers) in topics {
        // A static member keeps its place in the order when it restarts.
        subscribers.sort_by_key(|at| members[*at].1.instance.as_ref().unwrap_or(members[*at].0));
        for (nth, partition) in partitions(topic).enumerate() {
            let owner = nth * subscribers.len() / topic.partitions as usize;
            let owners = if group.kind() == Kind::Share {
                &subscribers[..]
            } else {
                &subscribers[owner..=owner]
            };
            owners.iter().for_each(|at| all[*at].push(partition));
        }
    }
    all
}

/// The `uniform` assignor: balances the counts, and otherwise leaves each partition with its owner.
fn assign_uniformly(members: &[&Member], topics: &[(&Topic, Vec<usize>)]) -> Vec<Vec<Partition>> {
    let mut owners = BTreeMap::from_iter(
        members
            .iter()
            .enumerate()
            .flat_map(|(at, it)| it.target.iter().map(move |one| (*one, at))),
    );
    let each = || {
        topics
            .iter()
            .flat_map(|(topic, subscribers)| partitions(topic).map(move |one| (one, subscribers)))
    };
    owners = each()
        .filter_map(|(one, subscribers)| {
            Some((
                one,
                *owners.get(&one).filter(|at| subscribers.contains(at))?,
            ))
        })
        .collect();
    let mut loads = vec![0; members.len()];
    owners.values().for_each(|at| loads[*at] += 1);
    // Assign the partitions without an owner first. That alone may balance the group, so that no
    // owned partition has to move.
    let mut may_move = false;
    let mut has_moved = true;
    while has_moved {
        has_moved = !may_move;
        for (one, subscribers) in each() {
            let (owner, Some(idlest)) = (
                owners.get(&one).copied(),
                subscribers.iter().copied().min_by_key(|at| loads[*at]),
            ) else {
                continue;
            };
            if owner.is_none_or(|owner| may_move && loads[owner] > loads[idlest] + 1) {
                owner.inspect(|owner| loads[*owner] -= 1);
                loads[idlest] += 1;
                has_moved = true;
                owners.insert(one, idlest);
            }
        }
        may_move = true;
    }
    let mut all = vec![Vec::new(); members.len()];
    owners.into_iter().for_each(|(one, at)| all[at].push(one));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join(live: &mut LiveGroup, id: &str) {
        let matched = vec!["a".to_owned(), "b".to_owned()];
        live.group.topics = matched
            .iter()
            .map(|name| Topic {
                name: name.clone(),
                origin: 1,
                partitions: 3,
            })
            .collect();
        live.group.members.insert(
            id.into(),
            Member {
                matched,
                ..Member::default()
            },
        );
        live.reassign();
        live.reconcile(id, None);
    }

    #[tokio::test]
    async fn new_group_member_gets_partitions_only_after_the_previous_owner_releases_them() {
        let live = &mut LiveGroup::new(
            "g",
            Group {
                kind: Kind::Consumer.into(),
                ..Group::default()
            },
            true,
            quorate_budget::Budget::new(1 << 20).share(""),
        );
        let assigned = |live: &LiveGroup, id: &str| {
            BTreeSet::from_iter(live.group.members[id].assigned.clone())
        };
        join(live, "first");
        let all = assigned(live, "first");
        join(live, "second");
        for _ in 0..2 {
            live.reconcile("first", Some(&all));
            live.reconcile("second", None);
            assert_eq!(
                (
                    all.len(),
                    assigned(live, "first").len(),
                    assigned(live, "second").len()
                ),
                (6, 3, 0)
            );
        }
        let kept = assigned(live, "first");
        live.reconcile("first", Some(&kept));
        live.reconcile("second", None);
        assert_eq!(
            (assigned(live, "second"), live.state_name()),
            (&all - &kept, "Stable")
        );
        join(live, "third");
        assert!(live.group.members.values().all(|it| it.target.len() == 2));
        assert!(
            live.group.members["first"]
                .target
                .iter()
                .all(|it| kept.contains(it))
        );
    }
}
