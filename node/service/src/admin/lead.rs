//! Manual leadership transfer and node draining, for example before maintenance.

use std::time::Duration;

use quorate_raft::{HAND_OVER_TIMEOUT, LAG_ENTRIES_MAX, Member, Membership, Replica, ask_to_drain};
use tokio::time::{Instant, sleep};

use crate::access::Need;
use crate::error::{LeadError, Unfit};
use crate::{Context, Service};

/// How long to wait for a draining member to respond. The member responds once another node leads,
/// or once its leadership transfer times out.
const DRAIN_TIMEOUT: Duration = HAND_OVER_TIMEOUT.saturating_add(Duration::from_secs(1));
/// How long to wait for a follower that responds later than the majority.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
const REPORT_POLL: Duration = Duration::from_millis(20);

impl Service {
    /// The error for a name that is not a member of the context's shard.
    pub(crate) fn not_a_member_error(&self, context: &Context, name: &str) -> LeadError {
        match self.0.directory.catalogue().layout.node(name) {
            Some(_) => Unfit::new(
                name,
                &format!("has no replica of shard {}", context.shard()),
            )
            .into(),
            None => LeadError::UnknownMember(name.to_owned()),
        }
    }

    /// Transfers leadership to the member `to`, and returns the leader's name. If `to` is empty,
    /// chooses the member with the longest log among those with healthy disks.
    ///
    /// `instead_of` makes a call with an empty `to` safe to retry. It is the name of the leader
    /// that the caller wants to replace, or empty. If another node leads by now, nothing happens.
    ///
    /// # Errors
    /// See [`LeadError`]. Only the leader can do this.
    pub async fn transfer_leader(
        &self,
        context: &Context,
        to: &str,
        instead_of: &str,
    ) -> Result<String, LeadError> {
        context.permit(Need::Admin)?;
        let shard = self.shard(context)?;
        let me = shard.replica.me();
        shard.check_leader()?;
        if to.is_empty() && !instead_of.is_empty() && instead_of != me.name {
            return Ok(me.name.clone());
        }
        // A new leader may not have heard from its followers yet.
        if to.is_empty() && shard.replica.successor().is_none() {
            let _ = shard.replica.read_barrier(HAND_OVER_TIMEOUT).await;
            shard.check_leader()?;
        }
        let membership = shard.replica.membership();
        let successor = match to {
            "" => shard
                .replica
                .successor()
                .and_then(|id| membership.members.iter().find(|m| m.id == id)),
            name => Some(
                find_member(&membership, name)
                    .map_err(|_| self.not_a_member_error(context, name))?,
            ),
        };
        let Some(Member { id, peer }) = successor else {
            return Err(
                Unfit::new(&me.name, "remains the leader: no other voter is available").into(),
            );
        };
        if *id == me.node_id {
            return Ok(me.name.clone());
        }
        if !membership.is_voter(*id) {
            return Err(
                Unfit::new(&peer.name, "is not a voter yet: it is still catching up").into(),
            );
        }
        if transfer_obstacle(&shard.replica, *id).is_some() {
            let _ = shard.replica.read_barrier(HAND_OVER_TIMEOUT).await;
        }
        let deadline = Instant::now() + REPORT_TIMEOUT;
        while let Some(why) = transfer_obstacle(&shard.replica, *id) {
            shard.check_leader()?;
            if Instant::now() >= deadline {
                return Err(Unfit::new(&peer.name, why).into());
            }
            sleep(REPORT_POLL).await;
        }
        tracing::info!(to = peer.name, "transferring leadership on request");
        shard.replica.hand_over_to(*id, HAND_OVER_TIMEOUT).await;
        let leader = shard.leadership.borrow().leader;
        match leader {
            Some(leader) if leader == *id => Ok(peer.name.clone()),
            _ => Err(Unfit::new(
                &peer.name,
                "did not become leader in time: it is unreachable or lagging",
            )
            .into()),
        }
    }

    /// Drains a member so that it gives up leadership, or lets it lead again. The setting lasts
    /// until that node restarts. Returns once the member no longer leads, or after
    /// [`HAND_OVER_TIMEOUT`] if no other node took over.
    ///
    /// # Errors
    /// See [`LeadError`]. Any member can forward the request.
    pub async fn drain(
        &self,
        context: &Context,
        name: &str,
        drained: bool,
    ) -> Result<(), LeadError> {
        context.permit(Need::Admin)?;
        let me = self.me()?;
        let membership = self.nodes();
        let Member { id, peer } = find_member(&membership, name)?;
        if *id == me.node_id {
            self.0.directory.peer_api().drain_all(drained).await;
            return Ok(());
        }
        let to = (*id, peer.peer_addr.as_str());
        let result = ask_to_drain(&self.0.transport, me, to, drained, DRAIN_TIMEOUT).await;
        result
            .map_err(|why| Unfit::new(name, &format!("did not confirm the request: {why}")).into())
    }
}

/// Why a voter cannot take over from this leader now.
fn transfer_obstacle(leader: &Replica, id: u64) -> Option<&'static str> {
    let follower = leader
        .followers()
        .into_iter()
        .find(|follower| follower.id == id);
    match follower.map(|follower| (follower.report, follower.lag_entries)) {
        Some((None, _)) | None => Some("is unreachable"),
        Some((Some(report), _)) if report.drained => {
            Some("is drained and would give up leadership immediately")
        }
        Some((_, lag_entries)) if lag_entries > LAG_ENTRIES_MAX => Some("has not caught up"),
        Some(_) => None,
    }
}

/// Finds a member by name. If a replacement shares its name with a lost member, returns the newer
/// one.
pub(crate) fn find_member<'a>(
    membership: &'a Membership,
    name: &'a str,
) -> Result<&'a Member, LeadError> {
    let found = membership.named(name).max_by_key(|member| member.id);
    found.ok_or_else(|| LeadError::UnknownMember(name.to_owned()))
}
