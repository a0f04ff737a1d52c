//! Cluster administration: membership, status, recovery, backups and upgrades.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;

use crate::answers::{
    Act, ClusterLoad, Diagnosis, Layout, Member, Members, ReplicaStatus, Survivor, Versions,
};
use crate::backup::Backup;
use crate::calls::Caller;
use crate::connect::{Address, MESSAGE_BYTES_MAX};
use crate::error::Error;

/// How long to wait for a replica to list the members that survived a loss of quorum. The replica
/// itself waits one second for unresponsive members.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);

/// Inspects and manages cluster members. Any node serves status requests; the leader handles
/// membership changes.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for replica in client.cluster().status().await? {
///     println!("{} has applied {}", replica.name, replica.applied);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Cluster {
    calls: Caller,
}

impl Cluster {
    pub(crate) fn new(calls: Caller) -> Self {
        Self {
            calls: calls.at_shard(0),
        }
    }

    /// Returns a handle whose [`members`](Self::members),
    /// [`transfer_leader`](Self::transfer_leader), [`survivors`](Self::survivors),
    /// [`recover`](Self::recover), [`compact`](Self::compact), [`scrub`](Self::scrub) and
    /// [`audit`](Self::audit) concern this shard instead of shard 0.
    #[must_use]
    pub fn shard(&self, id: u32) -> Self {
        Self {
            calls: self.calls.at_shard(id),
        }
    }

    /// Returns the nodes and shards, and the replica moves that are running or planned.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint responds within the client's timeout; [`Error::Protocol`]
    /// from a server without shards.
    pub async fn layout(&self) -> Result<Layout, Error> {
        Ok(Layout::from_wire(
            self.calls.read_anywhere(v1::ShardsRequest {}).await?,
        ))
    }

    /// Starts moving a replica of a data shard to another node. [`layout`](Self::layout) shows the
    /// progress. This pins the shard: balancing does not move its replicas until
    /// [`pin_shard`](Self::pin_shard) unpins it.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_SHARD`, `UNKNOWN_MEMBER`, `MEMBER_UNFIT` or
    /// `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn move_shard(&self, shard: u32, from: &str, to: &str) -> Result<(), Error> {
        let request = v1::MoveShardRequest {
            shard,
            from: from.to_owned(),
            to: to.to_owned(),
        };
        self.calls.at_shard(0).write(request).await.map(drop)
    }

    /// Starts moving namespaces, or partitions such as `shop@3`, from their shard to a new one, and
    /// returns the new shard's id. The namespaces stay available meanwhile. If a namespace has
    /// partitions, its plain name selects only partition 0. The cluster chooses the nodes if
    /// `nodes` is empty. [`layout`](Self::layout) shows the progress. A completed split cannot be
    /// undone.
    ///
    /// After the split, clients without shard support cannot use these namespaces. If such a client
    /// has used one of the namespaces within the last day, the split needs `force`.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID`, `UNKNOWN_NAMESPACE`, `UNKNOWN_MEMBER`,
    /// `MEMBER_UNFIT` or `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn split_shard(
        &self,
        namespaces: &[String],
        nodes: &[String],
        force: bool,
    ) -> Result<u32, Error> {
        let request = v1::SplitShardRequest {
            namespaces: namespaces.to_vec(),
            nodes: nodes.to_vec(),
            force,
        };
        Ok(self
            .calls
            .at_shard(0)
            .write_with_long_timeout(request)
            .await?
            .shard)
    }

    /// Aborts the split under way, unless its namespaces have already moved.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn cancel_split(&self) -> Result<(), Error> {
        let request = v1::CancelSplitRequest {};
        self.calls.at_shard(0).read(request).await.map(drop)
    }

    /// Returns the load of nodes, shards and namespaces, with the moves and splits that would even
    /// it out.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn load(&self) -> Result<ClusterLoad, Error> {
        let load = self.calls.at_shard(0).read(v1::LoadRequest {}).await?;
        Ok(ClusterLoad::from_wire(load))
    }

    /// Pins the leadership of a data shard to the node `leader`, so that balancing keeps it there.
    /// `None` unpins the leadership, and also the replicas that [`move_shard`](Self::move_shard)
    /// pinned.
    ///
    /// # Errors
    /// Same as [`move_shard`](Self::move_shard).
    pub async fn pin_shard(&self, shard: u32, leader: Option<&str>) -> Result<(), Error> {
        let leader = leader.unwrap_or_default().to_owned();
        let request = v1::PinShardRequest { shard, leader };
        self.calls.at_shard(0).read(request).await.map(drop)
    }

    /// Pauses or resumes balancing of replicas and leaders. Replicas on lost or leaving nodes are
    /// replaced even during a pause.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn set_balancing_paused(&self, paused: bool) -> Result<(), Error> {
        self.calls
            .at_shard(0)
            .read(v1::SetBalancingRequest { paused })
            .await
            .map(drop)
    }

    /// Sets the number of voters in shard 0, 3 or 5. Data nodes and members then change their roles
    /// to reach that number, and a data node replaces a member that is lost.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID`, `MEMBER_UNFIT` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`].
    pub async fn set_voters(&self, count: u32) -> Result<(), Error> {
        let request = v1::SetVotersRequest { count };
        self.calls.at_shard(0).read(request).await.map(drop)
    }

    /// Starts or stops moving all data shard replicas off a node. [`remove`](Self::remove) also
    /// starts moving them.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_MEMBER`, `MEMBER_UNFIT` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`].
    pub async fn set_leaving(&self, name: &str, leaving: bool) -> Result<(), Error> {
        self.calls
            .at_shard(0)
            .read(v1::SetLeavingRequest {
                name: name.to_owned(),
                leaving,
            })
            .await
            .map(drop)
    }

    /// Recreates a data shard on the named node after the permanent loss of all its replicas. The
    /// shard starts from a backup that was restored on that node, or else empty.
    ///
    /// # Errors
    /// Same as [`move_shard`](Self::move_shard); `MEMBER_UNFIT` also while a replica is reachable.
    pub async fn refound_shard(&self, shard: u32, name: &str) -> Result<(), Error> {
        self.calls
            .at_shard(0)
            .write_with_long_timeout(v1::RefoundShardRequest {
                shard,
                name: name.to_owned(),
            })
            .await
            .map(drop)
    }

    /// Returns the members and the leader, as seen by one node.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint responds within the client's timeout.
    pub async fn members(&self) -> Result<Members, Error> {
        let seen = self.calls.read_anywhere(v1::MembersRequest {}).await?;
        Ok(Members::from_wire(seen))
    }

    /// Returns the status of every replica. Those that do not respond are listed as unreachable.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint responds within the client's timeout.
    pub async fn status(&self) -> Result<Vec<ReplicaStatus>, Error> {
        let seen = self.calls.read_anywhere(v1::StatusRequest {}).await?;
        Ok(seen
            .replicas
            .into_iter()
            .map(ReplicaStatus::from_wire)
            .collect())
    }

    /// Transfers leadership to the named member or, with `None`, to the member with the longest log
    /// among those with healthy disks. Returns the new leader's name once it has taken over.
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `UNKNOWN_MEMBER`, or `MEMBER_UNFIT` if the member is not a
    ///   voter or does not take over in time.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`] if no leader was known: check the current leader before retrying.
    pub async fn transfer_leader(&self, to: Option<&str>) -> Result<String, Error> {
        let seen = self.members().await?;
        let leader = seen
            .members
            .into_iter()
            .find(|member| Some(member.id) == seen.leader_id);
        let request = v1::TransferLeaderRequest {
            name: to.unwrap_or_default().to_owned(),
            instead_of: leader.map(|leader| leader.name).unwrap_or_default(),
        };
        // A request that names the outgoing leader is idempotent, so it is safe to retry.
        let done = match request.instead_of.is_empty() {
            true => self.calls.write(request).await?,
            false => self.calls.read(request).await?,
        };
        Ok(done.name)
    }

    /// Drains a member before shutdown: it avoids leadership, and its HTTP health check reports not
    /// ready. Returns when it is no longer the leader, or after 3 s if no other member took over.
    /// The drain lasts until [`undrain`](Self::undrain) or until the member's process exits.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_MEMBER`, or `MEMBER_UNFIT` if the member is
    /// unreachable; [`Error::NoLeader`] if no endpoint responds within the client's timeout.
    pub async fn drain(&self, name: &str) -> Result<(), Error> {
        self.set_drained(name, true).await
    }

    /// Ends a drain, so that the member can become leader again.
    ///
    /// # Errors
    /// Same as [`drain`](Self::drain).
    pub async fn undrain(&self, name: &str) -> Result<(), Error> {
        self.set_drained(name, false).await
    }

    async fn set_drained(&self, name: &str, drained: bool) -> Result<(), Error> {
        let request = v1::DrainRequest {
            name: name.to_owned(),
            drained,
        };
        self.calls.read_anywhere(request).await.map(drop)
    }

    /// Permanently removes a member. Its data becomes unusable and its id is never reused. A node
    /// with the same name and an empty data directory may join later. A node with replicas of data
    /// shards is removed only after those replicas have moved, so repeat the call after
    /// [`Error::OutOfTime`].
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `UNKNOWN_MEMBER`, or `QUORUM_AT_RISK` if too few other
    ///   members are reachable to form a quorum.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`], with reason `UNKNOWN_MEMBER` if an earlier attempt of this call may
    ///   have removed the member.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let request = v1::RemoveMemberRequest {
            name: name.to_owned(),
        };
        self.calls.at_shard(0).write(request).await.map(drop)
    }

    /// Lists each member's reachability and log position, to choose one for
    /// [`recover`](Self::recover).
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`] if no endpoint
    /// responds within the client's timeout.
    pub async fn survivors(&self) -> Result<Vec<Survivor>, Error> {
        let (_, seen) = self.survey_survivors().await?;
        Ok(seen.members.into_iter().map(Survivor::from_wire).collect())
    }

    /// Asks every replica which members survived. Returns the address and the answer of the replica
    /// with the longest log, because a lagging replica may not know the members that have the
    /// newest data.
    async fn survey_survivors(&self) -> Result<(Option<Address>, v1::RecoverResponse), Error> {
        // Ask any one node first: unlike `read_everywhere`, this call retries and reports errors.
        let any = self
            .calls
            .read_anywhere(v1::RecoverRequest::default())
            .await?;
        let each = self
            .calls
            .read_everywhere(SURVEY_TIMEOUT, v1::RecoverRequest::default())
            .await;
        let newest = each.into_iter().max_by_key(|(_, view)| {
            let own = view
                .members
                .iter()
                .find(|member| member.id == view.member_id);
            own.map(|member| (member.last_term, member.last_index))
        });
        Ok(newest.map_or((None, any), |(node, view)| (Some(node), view)))
    }

    /// Forces the named member to continue alone after the permanent loss of a majority of voters.
    /// Data held only by the lost members is lost, even if it was acknowledged. The other survivors
    /// rejoin by themselves, and keep their data shards. Returns before recovery completes, which
    /// takes a few seconds. Repeating the call has no effect while the member is still the only
    /// voter.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_MEMBER`, or `MEMBER_UNFIT` if a majority of voters
    /// is reachable, the member is unreachable, or another member has a longer log;
    /// [`Error::NoLeader`] if no endpoint responds within the client's timeout.
    pub async fn recover(&self, name: &str) -> Result<(), Error> {
        let request = v1::RecoverRequest {
            name: name.to_owned(),
        };
        match self.survey_survivors().await? {
            (Some(node), _) => self.calls.read_at(node, request).await.map(drop),
            (None, _) => self.calls.read_anywhere(request).await.map(drop),
        }
    }

    /// Starts a backup of everything acknowledged before the call. `bytes_per_second` limits the
    /// transfer rate; the minimum is 65,536.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`];
    /// [`Error::OutOfTime`] while two other backups are running.
    pub async fn backup(&self, bytes_per_second: Option<u64>) -> Result<Backup, Error> {
        let request = v1::BackupRequest {
            bytes_per_second: bytes_per_second.unwrap_or(0),
        };
        let begin = |channel| async move {
            ClusterClient::new(channel)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .backup(request)
                .await
        };
        let led = Box::pin(
            self.calls
                .at_shard(0)
                .router
                .call(self.calls.deadline(), begin),
        )
        .await;
        Ok(Backup::new(
            led.map_err(|failed| *failed.error)?.value.into_inner(),
            self.calls.timeout,
        ))
    }

    /// Compacts a member's state file, returning free pages to the file system. The member avoids
    /// leadership meanwhile. Waits for completion without a timeout and returns the bytes freed.
    /// Dropping the future does not stop the compaction.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_MEMBER`, or `MEMBER_UNFIT` if the member is
    /// unreachable, lacks disk space for a copy of its state, or is running other maintenance;
    /// [`Error::NoLeader`] if no endpoint responds.
    pub async fn compact(&self, name: &str) -> Result<u64, Error> {
        let request = v1::CompactRequest {
            name: name.to_owned(),
            id: self.calls.router.random().next_u64(),
        };
        loop {
            let answer = self.calls.read_anywhere(request.clone()).await?;
            if answer.done {
                return Ok(answer.freed_bytes);
            }
        }
    }

    /// Checks a member's log and state for corruption; the member exits if it finds any.
    /// `bytes_per_second` limits the read rate; the minimum is 65,536. Waits for completion without
    /// a timeout and returns the bytes checked.
    ///
    /// # Errors
    /// Same as [`compact`](Self::compact).
    pub async fn scrub(&self, name: &str, bytes_per_second: Option<u64>) -> Result<u64, Error> {
        let id = self.calls.router.random().next_u64();
        let bytes_per_second = bytes_per_second.unwrap_or(0);
        let request = v1::ScrubRequest {
            name: name.to_owned(),
            id,
            bytes_per_second,
        };
        loop {
            let answer = self.calls.read_anywhere(request.clone()).await?;
            if answer.done {
                return Ok(answer.checked_bytes);
            }
        }
    }

    /// Fetches a member's settings, recent log output and metrics directly from its client address.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`] if the member does
    /// not respond within the client's timeout; [`Error::Protocol`] if a different node responds at
    /// that address.
    pub async fn diagnose(&self, member: &Member) -> Result<Diagnosis, Error> {
        let elsewhere = || {
            Error::Protocol(format!(
                "{} not found at {:?}",
                member.name, member.client_addr
            ))
        };
        let only = Address::parse(&member.client_addr).map_err(|_| elsewhere())?;
        let answer = self.calls.read_at(only, v1::DiagnoseRequest {}).await?;
        let v1::DiagnoseResponse {
            name,
            program,
            settings,
            log,
            metrics,
        } = answer;
        if name == member.name {
            Ok(Diagnosis {
                program,
                settings,
                log,
                metrics,
            })
        } else {
            Err(elsewhere())
        }
    }

    /// Returns audit events since a time in Unix milliseconds, oldest first, optionally for one
    /// user only. The cluster keeps the last 100,000 events.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn audit(&self, since_ms: u64, user: Option<&str>) -> Result<Vec<Act>, Error> {
        let mut found = Vec::new();
        let mut from = 0;
        loop {
            let user = user.unwrap_or_default().to_owned();
            let request = v1::AuditRequest {
                since_ms,
                user,
                from,
                limit: 0,
            };
            let page = self.calls.read(request).await?;
            found.extend(page.acts.into_iter().map(Act::from_wire));
            from = page.next;
            if from == 0 {
                return Ok(found);
            }
        }
    }

    /// Returns the active data format version and the versions that each member can read and write,
    /// as seen by one node.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint responds within the client's timeout.
    pub async fn version(&self) -> Result<Versions, Error> {
        let seen = self.calls.read_anywhere(v1::VersionRequest {}).await?;
        Ok(Versions::from_wire(seen))
    }

    /// Raises the active data format version to `to` or, with `None`, to the highest that every
    /// member can read and write. Returns the resulting version. This is irreversible: binaries
    /// that cannot read the version can no longer participate.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `VERSION_NOT_READ` if a member does not support the version
    /// or is unreachable; [`Error::NoLeader`]; [`Error::Unknown`], which is safe to retry.
    pub async fn raise_version(&self, to: Option<u32>) -> Result<u32, Error> {
        let request = v1::RaiseVersionRequest {
            to: to.unwrap_or(0),
        };
        Ok(self
            .calls
            .at_shard(0)
            .write_with_long_timeout(request)
            .await?
            .active)
    }
}
