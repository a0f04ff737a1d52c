//! Disaster recovery after a majority of the members is permanently lost.

use std::time::Duration;

use futures::future::join_all;
use quorate_machine::read;
use quorate_raft::{Member, ask_to_recover, peers};

use crate::access::Need;
use crate::error::{LeadError, Unfit};
use crate::{Context, Service};

/// How long to wait for the member chosen for a recovery to respond.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// A member, as a candidate to recover from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    /// The member's id.
    pub id: u64,
    /// The member's name.
    pub name: String,
    /// `host:port` of its peer API.
    pub peer_addr: String,
    /// Whether the member is a voter.
    pub voter: bool,
    /// Term and index of the member's last log entry; `None` if the member does not answer.
    pub tail: Option<(u64, u64)>,
}

impl Service {
    /// Lists the members, with the last log entry of each that responds.
    ///
    /// # Errors
    /// See [`LeadError`]. Any member can serve the request.
    pub async fn survivors(&self, context: &Context) -> Result<Vec<Survivor>, LeadError> {
        context.permit(Need::Admin)?;
        let replica = &self.shard(context)?.replica;
        let me = replica.me();
        let membership = replica.membership();
        // Check whether this replica's Raft group missed the shard's last forced recovery. Such a
        // group may not serve, so even its majority must not prevent a new recovery.
        let directory = &self.0.directory;
        let is_superseded = directory.lacks_recovery(replica)
            && !directory
                .ask_hosts(me.shard)
                .await
                .is_some_and(|host| host.leads);
        let asked = membership.members.iter().map(async |Member { id, peer }| {
            let account = peers::ask(&self.0.transport, me, &peer.peer_addr)
                .await
                .ok();
            Survivor {
                id: *id,
                name: peer.name.clone(),
                peer_addr: peer.peer_addr.clone(),
                voter: membership.is_voter(*id) && !is_superseded,
                tail: account
                    .filter(|one| one.incarnation == peer.incarnation[..])
                    .map(|one| one.tail),
            }
        });
        Ok(join_all(asked).await)
    }

    /// This node's id in the context's shard.
    ///
    /// # Errors
    /// See [`LeadError`].
    pub fn replica_id(&self, context: &Context) -> Result<u64, LeadError> {
        Ok(self.shard(context)?.replica.me().node_id)
    }

    /// Makes the named member continue alone from its own log. Entries that only other members had
    /// are lost. Returns before the recovery completes.
    ///
    /// # Errors
    /// See [`LeadError`]: a majority is reachable, the named member is unreachable, or another
    /// member has a longer log. Any member can forward the request.
    pub async fn recover(&self, context: &Context, name: &str) -> Result<(), LeadError> {
        let survivors = self.survivors(context).await?;
        let chosen = survivors
            .iter()
            .filter(|one| one.name == name)
            .max_by_key(|one| one.id);
        let chosen = chosen.ok_or_else(|| self.not_a_member_error(context, name))?;
        // Succeed if the recovery is already done. The node restarts to recover, so the caller may
        // have missed the response and asked again.
        let is_only_voter = survivors
            .iter()
            .all(|one| one.voter == (one.id == chosen.id));
        let losses = read::data_loss_epoch(&self.shard(context)?.state().read());
        if is_only_voter && chosen.tail.is_some() && losses.is_ok_and(|count| count > 0) {
            return Ok(());
        }
        if let Some(why) = recovery_obstacle(chosen, &survivors) {
            return Err(Unfit::new(name, &why).into());
        }
        let me = self.shard(context)?.replica.me();
        if chosen.id == me.node_id {
            self.shard(context)?.replica.end_to_recover();
            return Ok(());
        }
        let to = (chosen.id, chosen.peer_addr.as_str());
        let result = ask_to_recover(&self.0.transport, me, to, ASK_TIMEOUT).await;
        result
            .map_err(|why| Unfit::new(name, &format!("did not confirm the request: {why}")).into())
    }
}

/// Why the cluster must not be recovered from this member.
fn recovery_obstacle(chosen: &Survivor, all: &[Survivor]) -> Option<String> {
    let voters = all.iter().filter(|one| one.voter);
    let count = voters.clone().count();
    let answering = voters.filter(|one| one.tail.is_some()).count();
    if answering > count / 2 {
        return Some(format!(
            "cannot be used for recovery: {answering} of {count} voters are reachable, which is a majority"
        ));
    }
    let Some(tail) = chosen.tail else {
        return Some("is unreachable".into());
    };
    let longer = all
        .iter()
        .filter(|one| one.tail > Some(tail))
        .max_by_key(|one| one.tail)?;
    Some(format!(
        "has a shorter log than {}; recover from that member instead",
        longer.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forced_recovery_requires_the_longest_log_and_a_lost_majority() {
        let problem = |tails: &[Option<(u64, u64)>], chosen: usize| {
            let all: Vec<Survivor> = (1..)
                .zip(tails)
                .map(|(id, tail)| Survivor {
                    id,
                    name: format!("n{id}"),
                    peer_addr: String::new(),
                    voter: true,
                    tail: *tail,
                })
                .collect();
            recovery_obstacle(&all[chosen], &all).unwrap_or_default()
        };
        assert_eq!(problem(&[Some((1, 9)), None, None], 0), "");
        assert_eq!(problem(&[Some((1, 9)), None, None], 1), "is unreachable");
        assert!(problem(&[Some((1, 9)), Some((1, 9)), None], 0).contains("2 of 3"));
        let two_of_five = [Some((1, 9)), Some((2, 3)), None, None, None];
        assert!(
            problem(&two_of_five, 0).contains("shorter log than n2"),
            "the term counts first"
        );
        assert_eq!(problem(&two_of_five, 1), "");
        assert_eq!(
            problem(&[None, Some((2, 3)), Some((2, 3)), None, None], 2),
            "",
            "either of two"
        );
    }
}
