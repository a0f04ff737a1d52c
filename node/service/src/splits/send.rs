//! Runs a split on the source shard's leader: copies the namespaces to the new shard, then releases
//! them to it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{EndSplit, Import, Op, Split, SplitOutcome, SplitState};
use quorate_machine::limits::REASON_BYTES_MAX;
use quorate_machine::read;
use quorate_machine::split::{self, Copier};
use quorate_raft::directory::ImportResponse;
use quorate_simpoint::buggify;
use quorate_storage::state::Changes;
use tokio::time::{Instant, sleep, timeout};

use crate::Service;
use crate::served::Served;
use crate::shards::{Shard, Throttled};

pub(super) const LEADER_CHANGED: &str = "the source's leader has changed";
const TOO_BUSY: &str = "the namespaces change faster than they can be copied";

/// The memory limit for tracking the keys of rows that change during the copy.
const CHANGED_BYTES_MAX: usize = 64 << 20;
/// How long the source shard may pause its proposals for a split's final handover. The limit
/// doubles after each attempt that times out, because a slow link may need longer.
const HOLD_FIRST: Duration = Duration::from_millis(500);
const HOLD_LAST: Duration = Duration::from_secs(2);
/// How long a split tries to shrink its backlog of changed rows, as a multiple of the handover's
/// pause limit. After that long without progress, it attempts the final handover anyway. This is
/// also the minimum time between attempts that time out.
const HOLDS_PER_ROUND: u32 = 4;
/// The minimum write allowance, in bytes, that a split grants to throttled writers for each copied
/// batch. Above this minimum, a batch grants half its size.
const ALLOWANCE_MIN: usize = 64 << 10;
/// The split fails if the target stores nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Service {
    /// Carries out the splits of a shard whenever this node leads it.
    pub(crate) async fn keep_splitting(self, served: Arc<Served>) {
        let shard = &served.shard;
        let mut catalogue = self.0.directory.subscribe();
        let mut leadership = shard.leadership.clone();
        loop {
            let is_source = |split: &Split| split.source == shard.id();
            let wanted = catalogue.wait_for(|it| it.layout.open_split().is_some_and(is_source));
            if wanted.await.is_err() || leadership.wait_for(|now| now.mine).await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                _ = shard.lost_leadership() => {}
                ended = self.run_split(shard) => if ended.is_some() {
                    self.0.directory.report_split();
                },
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Completes or aborts the split that this shard's copy of the catalogue describes. Does
    /// nothing unless this shard is the split's source, and has not ended the split yet.
    async fn run_split(&self, shard: &Shard) -> Option<()> {
        let find = |state: &quorate_storage::state::StateReader<'_>| {
            let split = read::layout(state).ok()?.split?;
            let is_due = matches!(split.state(), SplitState::Copying | SplitState::Cancelling);
            let has_ended = split::outcome(state).ok()?.target == split.target;
            (is_due && !has_ended && split.source == shard.id()).then_some(split)
        };
        find(&shard.state().read())?;
        let split = shard.read(find).await.ok()?.0?;
        if self.0.directory.is_fenced(shard) {
            return None;
        }
        let released = async { Transfer::begin(self, shard, &split)?.run().await };
        let Err(mut reason) = Box::pin(released).await else {
            tracing::info!(
                shard = shard.id(),
                "released namespaces to shard {}",
                split.target
            );
            return Some(());
        };
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let outcome = SplitOutcome {
            target: split.target,
            imports: 0,
            reason,
        };
        let abort = EndSplit {
            outcome,
            digest: Bytes::new(),
        };
        // The abort may be refused. That happens if an earlier handover with an unknown outcome was
        // applied after all.
        shard
            .proposer
            .propose(Op::EndSplit(abort))
            .await
            .ok()?
            .ok()?;
        Some(())
    }
}

/// One leader's attempt to copy the moving rows to the new shard. Its errors say why the split has
/// to be aborted.
struct Transfer<'a> {
    service: &'a Service,
    shard: &'a Shard,
    target: u32,
    changes: Changes,
    throttled: Throttled<'a>,
    copier: Copier,
    /// The batch of rows that the new shard has not confirmed yet.
    unconfirmed: Option<Import>,
    /// The digest of the state from which the last batch of rows was built.
    digest: [u8; 16],
    confirmed_at: Instant,
}

impl<'a> Transfer<'a> {
    fn begin(service: &'a Service, shard: &'a Shard, split: &Split) -> Result<Self, String> {
        let changes = shard.state().collect_changes(CHANGED_BYTES_MAX);
        let sender = u128::from_le_bytes(service.random_id()) as u64;
        let copier = Copier::new(&shard.state().read(), split, sender);
        Ok(Self {
            service,
            shard,
            target: split.target,
            changes,
            throttled: shard
                .throttle
                .begin(split.names().map(String::from).collect()),
            copier: copier.map_err(|e| e.to_string())?,
            unconfirmed: None,
            digest: [0; 16],
            confirmed_at: Instant::now(),
        })
    }

    async fn run(mut self) -> Result<(), String> {
        let mut hold = HOLD_FIRST;
        let mut earliest = Instant::now();
        loop {
            self.catch_up(earliest, HOLDS_PER_ROUND * hold).await?;
            match self.try_release(hold).await? {
                Some(true) => return Ok(()),
                Some(false) => sleep(RETRY_PAUSE).await,
                None => {
                    earliest = Instant::now() + HOLDS_PER_ROUND * hold;
                    hold = HOLD_LAST.min(2 * hold);
                }
            }
        }
    }

    /// Copies rows to the new shard at least until `earliest`. After that, returns once no rows are
    /// left, or the backlog has not shrunk for the duration `round`.
    async fn catch_up(&mut self, earliest: Instant, round: Duration) -> Result<(), String> {
        let mut fewest = usize::MAX;
        let mut progressed_at = Instant::now();
        loop {
            self.send_next().await?;
            let Some(left) = self.copier.rows_left() else {
                continue;
            };
            let now = Instant::now();
            if left < fewest {
                fewest = left;
                progressed_at = now;
            }
            if now >= earliest && (left == 0 || now >= progressed_at + round) {
                return Ok(());
            }
            if left == 0 {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Pauses the shard's proposals, sends the remaining rows, and proposes releasing the
    /// namespaces to the new shard. Returns whether that was applied, or `None` if sending takes
    /// longer than `limit`.
    async fn try_release(&mut self, limit: Duration) -> Result<Option<bool>, String> {
        let proposer = &self.shard.proposer;
        let caught_up = async {
            let mut hold = Some(proposer.hold().await);
            while self.unconfirmed.is_some() {
                self.send_next().await?;
            }
            self.send_next().await?;
            while self.copier.rows_left() != Some(0) {
                self.send_next().await?;
            }
            // Simulate a write that is applied just before the namespaces are released. In
            // production, a former leader's entry can do that.
            if buggify("node/send/end_hold_early") {
                hold.take();
                sleep(RETRY_PAUSE).await;
            }
            Ok::<_, String>(hold)
        };
        let Some(_hold) = timeout(limit, caught_up).await.ok().transpose()? else {
            return Ok(None);
        };
        let outcome = SplitOutcome {
            target: self.target,
            imports: self.copier.imports(),
            reason: String::new(),
        };
        let digest = Bytes::copy_from_slice(&self.digest);
        let release = Op::EndSplit(EndSplit { outcome, digest });
        match timeout(HOLD_LAST, self.shard.propose_alone(release)).await {
            Ok(Ok(applied)) => Ok(Some(applied.is_ok())),
            _ => Err("the release was not confirmed in time".into()),
        }
    }

    /// Sends the next batch of rows, retrying until the new shard confirms it. Cancel-safe.
    async fn send_next(&mut self) -> Result<(), String> {
        let import = match self.unconfirmed.clone() {
            Some(import) => import,
            None => self.build_import()?,
        };
        self.unconfirmed = Some(import.clone());
        loop {
            self.check_still_copying()?;
            match self.deliver(import.clone()).await {
                Ok(answer) if answer.refusal.is_empty() => break,
                Ok(answer) => return Err(answer.refusal),
                Err(why) if self.confirmed_at.elapsed() > STALL_TIMEOUT => {
                    return Err(format!("shard {} stores nothing: {why}", self.target));
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        let allowance = ALLOWANCE_MIN.max(import.encoded_len() / 2);
        self.throttled.allow(allowance as u64);
        self.unconfirmed = None;
        self.confirmed_at = Instant::now();
        Ok(())
    }

    fn build_import(&mut self) -> Result<Import, String> {
        let state = self.shard.state().read();
        let changed = self.changes.take().ok_or(TOO_BUSY)?;
        self.copier.note_changes(changed);
        if self.copier.changed_bytes() > CHANGED_BYTES_MAX {
            return Err(TOO_BUSY.into());
        }
        self.digest = read::digest(&state).map_err(|e| e.to_string())?;
        self.copier.next_import(&state).map_err(|e| e.to_string())
    }

    fn check_still_copying(&self) -> Result<(), String> {
        let catalogue = self.service.0.directory.catalogue();
        match catalogue.layout.split.as_ref() {
            Some(it) if it.target == self.target && it.state() == SplitState::Copying => Ok(()),
            other => Err(other.map(|it| it.reason.clone()).unwrap_or_default()),
        }
    }

    async fn deliver(&self, import: Import) -> Result<ImportResponse, String> {
        let service = self.service;
        if service
            .served(self.target)
            .is_some_and(|it| it.shard.leads())
        {
            return service.answer_import(self.target, import).await;
        }
        let command = import.encode_to_vec().into();
        service.0.directory.import(self.target, command).await
    }
}
