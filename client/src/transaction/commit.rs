//! Sends a transaction, and converts its response.

use quorate_proto::v1;
use quorate_proto::v1::RunAddressKind as Kind;
use quorate_proto::v1::require::Condition;
use quorate_terms::joins::STEP_FIELD;
use quorate_terms::mqtt::SESSION_PREFIX;
use tracing::Instrument as _;

use crate::consumer::PendingAck;
use crate::error::{Error, Reason, Unmet};
use crate::producer::Receipt;
use crate::runs::unsupported_error;
use crate::transaction::{Committed, Placed, Skipped, Transaction};

/// The error detail that marks an unmet [`Transaction::require_length_below`].
pub(crate) const LENGTH_BELOW: (&str, &str) = ("condition", "length_below");
/// The error detail for a transaction that is too large for a queue's limit even when the queue is
/// empty.
pub(crate) const NEVER_FITS: (&str, &str) = ("fits", "never");

impl Transaction {
    /// Commits the transaction. It can be committed again after a rejection.
    pub(crate) async fn try_commit(&mut self) -> Result<v1::TransactResponse, Error> {
        self.forgotten = None;
        if let Some(error) = &self.build_error {
            return Err(error.clone());
        }
        self.bind_to_leases()?;
        if !self.unlocated.is_empty() {
            Box::pin(self.locate_runs()).await?;
        }
        let done = loop {
            let result = match self.needs_version_7() {
                false => self.send(&self.parts).await,
                true => Box::pin(self.send_with_version_check()).await,
            };
            match result {
                Err(error) if self.rebind_after_repartition(&error) => {}
                result => break result?,
            }
        };
        self.acks.iter().for_each(PendingAck::mark_committed);
        Ok(done)
    }

    /// Whether the transaction has parts that an older server would silently ignore. A transaction
    /// with a workflow journal record needs no check: it comes from a run, and an older server has
    /// no runs.
    fn needs_version_7(&self) -> bool {
        let parts = &self.parts;
        !parts.joins.is_empty() || self.concerns_runs() && parts.record.is_none()
    }

    fn concerns_runs(&self) -> bool {
        !self.parts.addresses.is_empty() || !self.parts.failures.is_empty()
    }

    async fn send_with_version_check(&mut self) -> Result<v1::TransactResponse, Error> {
        let mut parts = self.parts.clone();
        // Add a requirement that an older server rejects, so that it cannot silently ignore the
        // newer parts.
        parts.require.push(v1::Require {
            condition: Some(Condition::Joins(true)),
        });
        match self.send(&parts).await {
            Err(Error::Refused(refusal)) if refusal.reason == Reason::Invalid => {
                match refusal.details.get("field") {
                    Some("require") if self.concerns_runs() => Err(unsupported_error()),
                    Some("version") if self.concerns_runs() => Err(Error::Refused(refusal)),
                    Some("require" | "version") => self.commit_legacy_joins().await,
                    Some(STEP_FIELD) => Err(Error::Config(refusal.message)),
                    _ => Err(Error::Refused(refusal)),
                }
            }
            done => done,
        }
    }

    pub(crate) async fn send(
        &self,
        parts: &v1::TransactRequest,
    ) -> Result<v1::TransactResponse, Error> {
        let v1::TransactRequest {
            settle,
            cancel,
            take_parked,
            publish,
            put,
            joins,
            ..
        } = parts;
        let is_command = |address: &v1::RunAddress| {
            matches!(
                address.kind(),
                Kind::Cancel | Kind::ForceCancel | Kind::Resume
            )
        };
        let commands = parts.addresses.iter().filter(|it| is_command(it)).count();
        let only_removes = publish.len() == commands && put.is_empty() && joins.is_empty();
        let only_settles = only_removes && cancel.is_empty() && take_parked.is_empty();
        // Opening the producer session that deduplicates transactions needs the `publish`
        // permission. Some transactions are safe without that session. Settles, cancels, journal
        // records and removals of parked messages take effect only once anyway. Resuming a workflow
        // run twice is harmless.
        let without_session = || Box::pin(self.core.calls.write(parts.clone()));
        // The leader ends an MQTT session before it detects a duplicate, so a late attempt must
        // expire instead.
        let ends_mqtt_session = |put: &v1::Put| put.delete && put.key.starts_with(SESSION_PREFIX);
        let transacting = async {
            if put.iter().any(ends_mqtt_session) {
                return Box::pin(self.core.calls.remove_with_long_timeout(parts.clone())).await;
            }
            if only_settles && settle.iter().any(|lease| lease.report.is_some()) {
                return without_session().await;
            }
            match self
                .core
                .transact(parts, self.arrival_cutoff.as_ref())
                .await
            {
                Err(error) if only_removes && error.reason() == Some(&Reason::PermissionDenied) => {
                    without_session().await
                }
                done => done,
            }
        };
        let done = transacting
            .instrument(tracing::debug_span!("transact"))
            .await;
        done.map_err(|error| add_error_details(error, &parts.require))
    }
}

pub(crate) fn results_from_wire(done: v1::TransactResponse) -> (Committed, Skipped) {
    let published = done.published.into_iter().map(|placed| {
        let receipts = placed.positions.iter().flat_map(receipts).collect();
        Placed {
            queue: placed.queue,
            receipts,
        }
    });
    let skipped = Skipped {
        unroutable: done.unroutable,
        rejected: done.rejected,
    };
    (
        Committed {
            published: published.collect(),
            versions: done.versions,
        },
        skipped,
    )
}

/// Adds the key of a failed requirement to the error message, because the server reports only the
/// requirement's index. Also adds the details that classify backpressure.
fn add_error_details(error: Error, require: &[v1::Require]) -> Error {
    let Error::Refused(mut refusal) = error else {
        return error;
    };
    let number = |name| refusal.details.get(name)?.parse::<u64>().ok();
    if number("more")
        .zip(number("limit"))
        .is_some_and(|(more, limit)| more > limit)
    {
        refusal.details = refusal.details.iter().chain([NEVER_FITS]).collect();
    }
    let Some(Unmet::Require { nth, found }) = refusal.unmet else {
        return Error::Refused(refusal);
    };
    match require.get(nth).and_then(|one| one.condition.as_ref()) {
        Some(Condition::Version(v1::RequireVersion { key, version })) => {
            let is = |version| {
                if version == 0 {
                    "is absent".into()
                } else {
                    format!("has version {version}")
                }
            };
            refusal.message = format!(
                "the key {key:?} {}; the transaction requires that it {}",
                is(found),
                is(*version)
            );
        }
        Some(Condition::LengthBelow(_)) => {
            refusal.details = refusal.details.iter().chain([LENGTH_BELOW]).collect()
        }
        _ => {}
    }
    Error::Refused(refusal)
}

fn receipts(run: &v1::PositionRun) -> impl Iterator<Item = Receipt> + use<> {
    let duplicate = run.duplicate;
    (run.first_position..)
        .take(run.count as usize)
        .map(move |position| Receipt {
            position,
            duplicate,
        })
}
