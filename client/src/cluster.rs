//! The cluster as its nodes see it.

use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;

use crate::answers::{Act, Diagnosis, Member, Members, ReplicaStatus, Survivor, Versions};
use crate::backup::Backup;
use crate::calls::Caller;
use crate::connect::{Address, MESSAGE_BYTES_MAX};
use crate::error::Error;

/// The cluster and its members. Any node answers questions; the leader changes members.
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
        Self { calls }
    }

    /// Who the members are and who leads, as one node knows it.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint answers within the client's timeout.
    pub async fn members(&self) -> Result<Members, Error> {
        let seen = self.calls.read_anywhere(v1::MembersRequest {}).await?;
        Ok(Members::from_wire(seen))
    }

    /// Every replica's own account; one that did not answer is listed as unreachable.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint answers within the client's timeout.
    pub async fn status(&self) -> Result<Vec<ReplicaStatus>, Error> {
        let seen = self.calls.read_anywhere(v1::StatusRequest {}).await?;
        Ok(seen.replicas.into_iter().map(ReplicaStatus::from_wire).collect())
    }

    /// Lets another member lead: the one of this name, or of those whose disks are well the one whose log is
    /// longest. Returns its name when it leads.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_MEMBER`, `MEMBER_UNFIT` if it has no vote or does not take over in time;
    /// [`Error::NoLeader`]; [`Error::Unknown`] if nobody was known to lead: look who does before asking
    /// again.
    pub async fn transfer_leader(&self, to: Option<&str>) -> Result<String, Error> {
        let seen = self.members().await?;
        let leader = seen.members.into_iter().find(|member| Some(member.id) == seen.leader_id);
        let request = v1::TransferLeaderRequest {
            name: to.unwrap_or_default().to_owned(),
            instead_of: leader.map(|leader| leader.name).unwrap_or_default(),
        };
        // If it names who is to go, it does nothing more when it is asked again.
        let done = match request.instead_of.is_empty() {
            true => self.calls.change(request).await?,
            false => self.calls.read(request).await?,
        };
        Ok(done.name)
    }

    /// Before a member is taken down: it lets others lead, and its health over HTTP says that it is not
    /// ready. Returns when it does not lead any more, or when nobody has taken over in 3 s. Ends with
    /// [`undrain`](Self::undrain) or with the process of the member.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_MEMBER`, `MEMBER_UNFIT` if it does not answer; [`Error::NoLeader`] if no endpoint
    /// answers within the client's timeout.
    pub async fn drain(&self, name: &str) -> Result<(), Error> {
        self.set_drained(name, true).await
    }

    /// The member may lead again.
    ///
    /// # Errors
    /// As [`drain`](Self::drain).
    pub async fn undrain(&self, name: &str) -> Result<(), Error> {
        self.set_drained(name, false).await
    }

    async fn set_drained(&self, name: &str, drained: bool) -> Result<(), Error> {
        let request = v1::DrainRequest { name: name.to_owned(), drained };
        self.calls.read_anywhere(request).await.map(drop)
    }

    /// Removes the member of this name for good: its data is of no use any more, and its id never used again.
    /// A node of the same name with an empty data directory may join later.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_MEMBER`, `QUORUM_AT_RISK` if too few of the others answer to go on without it;
    /// [`Error::NoLeader`]; [`Error::Unknown`], with the reason `UNKNOWN_MEMBER` if it is gone and an attempt
    /// of this call may have removed it.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let request = v1::RemoveMemberRequest { name: name.to_owned() };
        self.calls.change(request).await.map(drop)
    }

    /// Who of the members answers, and how long the log of each is: for [`recover`](Self::recover).
    ///
    /// # Errors
    /// Reason `PERMISSION_DENIED`; [`Error::NoLeader`] if no endpoint answers within the client's timeout.
    pub async fn survivors(&self) -> Result<Vec<Survivor>, Error> {
        let seen = self.calls.read_anywhere(v1::RecoverRequest::default()).await?;
        Ok(seen.members.into_iter().map(Survivor::from_wire).collect())
    }

    /// Has the member of this name go on alone when most of the voters are lost for good. What only they had
    /// is lost, though it may have been acknowledged, and their data must not be started again: they come
    /// back as new members, with empty directories. Returns before the member goes on, which takes some
    /// seconds.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_MEMBER`; `MEMBER_UNFIT` if a majority of the voters answers, the member does not, or
    /// another one has a longer log; [`Error::NoLeader`] if no endpoint answers within the client's timeout.
    pub async fn recover(&self, name: &str) -> Result<(), Error> {
        let request = v1::RecoverRequest { name: name.to_owned() };
        self.calls.read_anywhere(request).await.map(drop)
    }

    /// Begins a backup of everything that was acknowledged before the call. It is sent no faster than
    /// `bytes_per_second`, which is 65,536 at least.
    ///
    /// # Errors
    /// Reason `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::OutOfTime`] while two others are under way.
    pub async fn backup(&self, bytes_per_second: Option<u64>) -> Result<Backup, Error> {
        let request = v1::BackupRequest { bytes_per_second: bytes_per_second.unwrap_or(0) };
        let begin = |channel| async move {
            ClusterClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).backup(request).await
        };
        let led = Box::pin(self.calls.router.call(self.calls.deadline(), begin)).await;
        Ok(Backup::new(led.map_err(|failed| failed.error)?.value.into_inner(), self.calls.timeout))
    }

    /// Has a member give the free pages of its state back to the file system. It lets others lead meanwhile.
    /// Returns how many bytes they were, however long it takes. Dropping the future does not stop it.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_MEMBER`; `MEMBER_UNFIT` if it does not answer, has no room for a copy of its state,
    /// or is busy with other such work; [`Error::NoLeader`] if no endpoint answers.
    pub async fn compact(&self, name: &str) -> Result<u64, Error> {
        let request = v1::CompactRequest { name: name.to_owned(), id: self.calls.router.random().next_u64() };
        loop {
            let answer = self.calls.read_anywhere(request.clone()).await?;
            if answer.done {
                return Ok(answer.freed_bytes);
            }
        }
    }

    /// Has a member read and check its log and its state, no faster than `bytes_per_second`, which is 65,536
    /// at least. Returns how many bytes they were, however long it takes. A member that finds damage ends.
    ///
    /// # Errors
    /// As [`compact`](Self::compact).
    pub async fn scrub(&self, name: &str, bytes_per_second: Option<u64>) -> Result<u64, Error> {
        let (id, bytes_per_second) = (self.calls.router.random().next_u64(), bytes_per_second.unwrap_or(0));
        let request = v1::ScrubRequest { name: name.to_owned(), id, bytes_per_second };
        loop {
            let answer = self.calls.read_anywhere(request.clone()).await?;
            if answer.done {
                return Ok(answer.checked_bytes);
            }
        }
    }

    /// Asks a member itself, at its client address, for its settings, its log and its metrics.
    ///
    /// # Errors
    /// Reason `PERMISSION_DENIED`; [`Error::NoLeader`] if it does not answer within the client's timeout;
    /// [`Error::Protocol`] if another node answers there.
    pub async fn diagnose(&self, member: &Member) -> Result<Diagnosis, Error> {
        let elsewhere = || Error::Protocol(format!("{} is not at {:?}", member.name, member.client_addr));
        let only = Address::parse(&member.client_addr).map_err(|_| elsewhere())?;
        let answer = self.calls.read_at(only, v1::DiagnoseRequest {}).await?;
        let v1::DiagnoseResponse { name, program, settings, log, metrics } = answer;
        if name == member.name { Ok(Diagnosis { program, settings, log, metrics }) } else { Err(elsewhere()) }
    }

    /// The administrative acts since a time, in milliseconds since 1970, in their order: the last 100,000 are
    /// remembered. With a name: those of that user.
    ///
    /// # Errors
    /// Reason `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn audit(&self, since_ms: u64, user: Option<&str>) -> Result<Vec<Act>, Error> {
        let (mut found, mut from) = (Vec::new(), 0);
        loop {
            let user = user.unwrap_or_default().to_owned();
            let request = v1::AuditRequest { since_ms, user, from, limit: 0 };
            let page = self.calls.read(request).await?;
            found.extend(page.acts.into_iter().map(Act::from_wire));
            from = page.next;
            if from == 0 {
                return Ok(found);
            }
        }
    }

    /// Which versions of the replicated data the members' programs read and write, and which one is active,
    /// as one node knows it.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no endpoint answers within the client's timeout.
    pub async fn version(&self) -> Result<Versions, Error> {
        let seen = self.calls.read_anywhere(v1::VersionRequest {}).await?;
        Ok(Versions::from_wire(seen))
    }

    /// Raises the active version to `to`, or to the highest that every member reads and writes. Returns the
    /// one that is active then. It is never lowered, and a program that does not read it can take part no
    /// more.
    ///
    /// # Errors
    /// Reason `VERSION_NOT_READ` if a member does not read it or does not answer; [`Error::NoLeader`];
    /// [`Error::Unknown`]: it is harmless to ask again.
    pub async fn raise_version(&self, to: Option<u32>) -> Result<u32, Error> {
        let request = v1::RaiseVersionRequest { to: to.unwrap_or(0) };
        Ok(self.calls.change(request).await?.active)
    }
}
