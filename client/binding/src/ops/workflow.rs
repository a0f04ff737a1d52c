//! Starts, signals, reads and cancels workflow runs.

use std::sync::Arc;

use bytes::Bytes;
use quorate_client::{Error, Message, RunDetails, RunId, RunInfo, RunState, TimelineEntry};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::transaction::raw_json;
use super::{Answer, State};
use crate::settings::ms;
use crate::wire::{Blob, Millis, Outgoing, Reply};

/// A run's id and, if known, its key.
#[derive(Deserialize)]
pub(super) struct Named(String, Option<Blob>);

impl Named {
    fn into_run_id(self, data: &Bytes) -> Result<RunId, Error> {
        let key = self.1.map(|key| key.bytes(data)).transpose()?;
        Ok(RunId::from(self.0).key(key.unwrap_or_default()))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Signal {
    run: Named,
    event: String,
    id: Option<String>,
    json: String,
}

impl Signal {
    pub(super) fn into_parts(
        self,
        data: &Bytes,
    ) -> Result<(RunId, quorate_client::Signal, Box<RawValue>), Error> {
        let event = quorate_client::Signal::from(&*self.event).id(self.id.unwrap_or_default());
        Ok((self.run.into_run_id(data)?, event, raw_json(self.json)?))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    /// Fails if the server has no workflows.
    CheckSupport,
    Start(Outgoing),
    Signal(Signal),
    Cancel {
        run: Named,
        force: bool,
    },
    Resume {
        run: Named,
        ignore_arguments: bool,
    },
    Show(Named),
    /// The reply's buffer holds the result.
    Result {
        run: Named,
        timeout_ms: Millis,
    },
    List {
        state: Option<String>,
        after: String,
        limit: u32,
    },
    /// Lists a page of the unfinished runs, after this cursor.
    Unfinished(String),
    /// Opens a run for a replay check, with `check` as its handle. Replies whether an execution was
    /// opened.
    OpenCheck {
        check: u64,
        id: String,
        partition: Option<u32>,
    },
}

pub(super) async fn run(
    state: Arc<State>,
    (name, action): (String, Action),
    data: Bytes,
) -> Answer {
    let workflow = state.client.workflow_ref::<Box<RawValue>, ()>(name);
    let mut out = Vec::new();
    let value: Value = match action {
        Action::CheckSupport => workflow.check_support().await?.into(),
        Action::Start(message) => {
            let Message { value, meta } = message.message(&data)?;
            let value = serde_json::from_slice::<Box<RawValue>>(&value)
                .map_err(|error| Error::Encode(error.to_string()))?;
            let started = workflow.start(Message { value, meta }).await?;
            json!({ "id": started.run.id, "duplicate": started.duplicate })
        }
        Action::Signal(signal) => {
            let (run, event, value) = signal.into_parts(&data)?;
            workflow.signal(run, event, &value).await?.into()
        }
        Action::Cancel { run, force: false } => {
            workflow.cancel(run.into_run_id(&data)?).await?.into()
        }
        Action::Cancel { run, .. } => workflow.force_cancel(run.into_run_id(&data)?).await?.into(),
        Action::Resume {
            run,
            ignore_arguments: false,
        } => workflow.resume(run.into_run_id(&data)?).await?.into(),
        Action::Resume { run, .. } => workflow
            .resume_ignoring_arguments(run.into_run_id(&data)?)
            .await?
            .into(),
        Action::Show(run) => {
            run_details_json(&workflow.show(run.into_run_id(&data)?).await?, &mut out)
        }
        Action::Result { run, timeout_ms } => {
            out = workflow
                .wait(run.into_run_id(&data)?, timeout_ms.0)
                .await?
                .into_result()?
                .into();
            Value::Null
        }
        Action::List {
            state,
            after,
            limit,
        } => {
            let state = state
                .map(|name| name.parse::<RunState>().map_err(Error::Config))
                .transpose()?;
            let page = workflow.list(state, &after, limit).await?;
            let runs: Value = page
                .runs
                .iter()
                .map(|run| run_info_json(run, &mut out))
                .collect();
            let counts = page
                .counts
                .iter()
                .map(|(state, count)| (state.as_str(), *count));
            json!({ "runs": runs, "next": page.next, "counts": Value::from_iter(counts) })
        }
        Action::Unfinished(after) => {
            let (runs, next) = workflow.unfinished(&after).await?;
            let runs: Value = runs
                .iter()
                .map(|run| json!([run.id, run.partition]))
                .collect();
            json!({ "runs": runs, "next": next })
        }
        Action::OpenCheck {
            check,
            id,
            partition,
        } => {
            let execution = workflow.open_for_check(&id, partition).await?;
            execution
                .map(|execution| state.checks.insert(check, execution))
                .is_some()
                .into()
        }
    };
    Ok(Reply::with(&value, out))
}

fn run_info_json(run: &RunInfo, data: &mut Vec<u8>) -> Value {
    json!({
        "id": run.id,
        "key": Blob::span(&run.key, data),
        "partition": run.partition,
        "state": run.state.as_str(),
        "started_at_ms": run.started_at_ms,
        "ended_at_ms": run.ended_at_ms,
        "waiting_for": run.waiting_for,
        "wakes_at_ms": run.wakes_at_ms,
        "error": run.error,
        "worker": run.worker,
        "unread": run.unread,
        "cancel_requested": run.cancel_requested,
    })
}

fn run_details_json(found: &RunDetails, data: &mut Vec<u8>) -> Value {
    let mut all = run_info_json(&found.run, data);
    all["result"] = json!(found.result.as_ref().map(|json| Blob::span(json, data)));
    all["stack"] = json!(found.stack);
    all["behind"] = json!(found.behind);
    all["timeline"] = found
        .timeline
        .iter()
        .map(|one| timeline_entry_json(one, data))
        .collect();
    all
}

fn timeline_entry_json(entry: &TimelineEntry, data: &mut Vec<u8>) -> Value {
    json!({
        "number": entry.number,
        "at_ms": entry.at_ms,
        "kind": entry.kind.as_str(),
        "name": entry.name,
        "value": entry.value.as_ref().map(|json| Blob::span(json, data)),
        "argument": entry.argument,
        "error": entry.error,
        "stack": entry.stack,
        "attempt": entry.attempt,
        "duration_ms": entry.duration.map(ms),
        "queue": entry.queue,
        "id": entry.id,
        "unread": entry.is_unread,
    })
}
