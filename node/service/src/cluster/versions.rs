//! Raises the cluster's active format version once every member supports the new one.
//!
//! The membership records the versions that each member can read (`describe`). The leader asks
//! every member to confirm, then proposes the upgrade as a log command in the same term, so the
//! membership cannot change in between.

use std::time::Duration;

use quorate_machine::Versions;
use quorate_machine::command::{Batch, Measured, Op, RaiseVersion};
use quorate_machine::reply::Reply;
use quorate_raft::{Member, Membership, NotChanged, peers};
use quorate_simpoint::{Bug, planted};

use super::members::RaiseError;
use super::parts::{Parts, to_membership_error};

/// The timeout for a proposed version raise. After a timeout, the caller must check the active
/// version to learn the outcome.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

impl Parts {
    pub(super) async fn raise_active_version(&self, to: u32) -> Result<u32, RaiseError> {
        let leadership = self.replica.leadership().borrow().clone();
        if !leadership.mine {
            return Err(NotChanged::NotLeader {
                leader: leadership.leader,
            }
            .into());
        }
        let membership = self.stable_membership().await?;
        let skips_check = planted(Bug::RaisedTooEarly) || planted(Bug::UnreadableSkipped);
        let to = match skips_check {
            true => to.max(self.me.versions.highest()),
            false => self.agree_on_version(to, &membership).await?,
        };
        let active = self.replica.active_version();
        if to <= active {
            return Ok(active);
        }
        let op = Op::RaiseVersion(RaiseVersion { to, voters: 0 });
        let version = self.replica.written_version();
        let command = [Measured::of(op).map_err(|refusal| NotChanged::Busy(refusal.to_string()))?];
        let entry = Batch::pack(version, self.time.now_ms(), command.into());
        let proposed = self.replica.propose_in(leadership.term, entry);
        let outcome = tokio::time::timeout(RAISE_TIMEOUT, proposed).await;
        match outcome
            .map_err(|_| NotChanged::Unknown)?
            .map_err(to_membership_error)?
        {
            Ok(Reply::VersionActive(active)) => {
                tracing::info!("cluster version {active} is now active");
                Ok(active)
            }
            Ok(_) => {
                Err(NotChanged::Busy("unexpected reply type from the state machine".into()).into())
            }
            Err(refusal) => Err(NotChanged::Busy(refusal.to_string()).into()),
        }
    }

    /// Asks every member and data node which versions it reads. Returns the version to raise to.
    async fn agree_on_version(&self, to: u32, membership: &Membership) -> Result<u32, RaiseError> {
        let mut nodes = membership.members.clone();
        if !planted(Bug::FinalizeSkipsDataNode) {
            nodes.extend(super::join::data_nodes_of(&self.current_layout().await?));
        }
        let asked = nodes.iter().map(|member| self.ask_versions(member));
        let answers = futures::future::join_all(asked)
            .await
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?;
        let to = match to {
            0 => answers.iter().map(Versions::highest).min().unwrap_or(0),
            to => to,
        };
        let unfit = nodes
            .iter()
            .zip(&answers)
            .find(|(_, versions)| !versions.read(to));
        match unfit {
            Some((Member { id, peer }, versions)) => Err(RaiseError::NotRead {
                name: peer.name.clone(),
                id: *id,
                versions: *versions,
                to,
            }),
            None => Ok(to),
        }
    }

    async fn ask_versions(&self, member: &Member) -> Result<Versions, RaiseError> {
        if member.id == self.me.node_id {
            return Ok(self.me.versions);
        }
        let Member { id, peer } = member;
        let silent = |problem| RaiseError::Silent {
            name: peer.name.clone(),
            id: *id,
            problem,
        };
        let answer = peers::ask(&self.transport, &self.me, &peer.peer_addr).await;
        let status = answer.map_err(silent)?;
        match status.incarnation == peer.incarnation[..] {
            true => Ok(status.versions),
            false => Err(silent(format!(
                "the node at {} is {}, without this member's data",
                peer.peer_addr, status.name
            ))),
        }
    }
}
