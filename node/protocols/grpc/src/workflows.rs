//! gRPC handlers for the `Workflows` service, and conversions of the workflow parts of
//! transactions.

use quorate_machine::command::{Address, Entry, Forward, Record};
use quorate_machine::read::{RunDetails, RunInfo};
use quorate_proto::v1;
use quorate_proto::v1::workflows_server::Workflows;
use quorate_service::messages::workflows::RunQuery;
use quorate_terms::workflows::RunState;
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::{connection, credentials};
use super::settings::settings_out;
use super::status::Failure;

#[tonic::async_trait]
impl Workflows for Api {
    async fn show(
        &self,
        request: Request<v1::ShowRunRequest>,
    ) -> Result<Response<v1::ShowRunResponse>, Status> {
        let caller = credentials(&request);
        let connection = connection(&request);
        let v1::ShowRunRequest {
            namespace,
            workflow,
            id,
            from,
            limit,
            wait_ms,
            until_entry,
            position,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let _share = self.count_connection(&context, connection.filter(|_| wait_ms > 0))?;
        let query = RunQuery {
            workflow,
            id,
            from,
            limit,
            wait_ms,
            until_entry,
            position,
        };
        let found = self.0.show_run(&context, &query).await;
        self.budgeted_response(&context, details_out(found.map_err(Failure::from)?))
    }

    async fn list(
        &self,
        request: Request<v1::ListRunsRequest>,
    ) -> Result<Response<v1::ListRunsResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListRunsRequest {
            namespace,
            workflow,
            state,
            after,
            limit,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let state = match state {
            0 => None,
            number => Some(
                RunState::from_number(number)
                    .ok_or_else(|| Failure::invalid("state: is unknown"))?,
            ),
        };
        let found = self
            .0
            .list_runs(&context, &workflow, state, &after, limit)
            .await;
        let (page, counts) = found.map_err(Failure::from)?;
        let runs = page.runs.into_iter().map(|(cursor, run)| v1::Run {
            cursor: cursor.to_string(),
            ..run_out(run)
        });
        let response = v1::ListRunsResponse {
            runs: runs.collect(),
            next: page.next.map(|next| next.to_string()).unwrap_or_default(),
            counts: counts.by_state.into(),
        };
        self.budgeted_response(&context, response)
    }

    async fn locate(
        &self,
        request: Request<v1::LocateRunRequest>,
    ) -> Result<Response<v1::LocateRunResponse>, Status> {
        let caller = credentials(&request);
        let v1::LocateRunRequest {
            namespace,
            workflow,
            id,
            unfinished,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = self
            .0
            .locate_run(&context, &workflow, &id, unfinished)
            .await;
        found.map_err(Failure::from)?;
        Ok(Response::new(v1::LocateRunResponse {}))
    }
}

fn details_out(found: RunDetails) -> v1::ShowRunResponse {
    v1::ShowRunResponse {
        run: Some(run_out(found.run)),
        result: found.result,
        stack: found.stack,
        behind: found.behind,
        entries: found
            .entries
            .into_iter()
            .map(|(number, entry)| entry_out(number, entry))
            .collect(),
        next: found.next,
        end: found.end,
        records: found.records,
        now_ms: found.now_ms,
        journal_entries: found.limits.entries,
        journal_bytes: found.limits.bytes,
        settings: Some(settings_out(&found.settings, None, Forward::default())),
        workers: found.workers,
        earlier_patches: found.earlier_patches,
    }
}

fn run_out(run: RunInfo) -> v1::Run {
    v1::Run {
        id: run.id,
        key: run.key,
        position: run.position,
        state: run.state.number(),
        started_ms: run.started_ms,
        ended_ms: run.ended_ms,
        waiting_for: run.waiting_for,
        wakes_ms: run.wakes_ms,
        error: run.error,
        worker: run.worker,
        unread: run.unread,
        cancel_requested: run.is_cancelled,
        cursor: String::new(),
    }
}

fn entry_out(number: u64, entry: Entry) -> v1::JournalEntry {
    v1::JournalEntry {
        number,
        time_ms: entry.time_ms,
        kind: entry.kind,
        name: entry.name,
        value: entry.value,
        error: entry.error,
        id: entry.id,
        queue: entry.queue,
        argument: entry.argument,
        fingerprint: entry.fingerprint,
        attempt: entry.attempt,
        duration_ms: entry.duration_ms,
        link: entry.link,
        ignores_arguments: entry.ignores_arguments,
        republishes: entry.republishes,
        is_of_run: entry.is_of_run,
        has_returned: entry.has_returned,
        may_have_returned: entry.may_have_returned,
    }
}

fn entry_in(entry: v1::JournalEntry) -> Entry {
    Entry {
        kind: entry.kind,
        name: entry.name,
        value: entry.value,
        error: entry.error,
        id: entry.id,
        queue: entry.queue,
        argument: entry.argument,
        fingerprint: entry.fingerprint,
        attempt: entry.attempt,
        duration_ms: entry.duration_ms,
        link: entry.link,
        has_returned: entry.has_returned,
        may_have_returned: entry.may_have_returned,
        ..Entry::default()
    }
}

pub(super) fn record_in(record: v1::RunRecord) -> Record {
    Record {
        workflow: record.workflow,
        position: record.position,
        token: record.token,
        sequence: record.sequence,
        entries: record.entries.into_iter().map(entry_in).collect(),
        then: record.then,
        until_ms: record.until_ms,
        seen: record.seen,
        text: record.text,
        value: record.value,
    }
}

pub(super) fn address_in(address: v1::RunAddress) -> Address {
    Address {
        nth: address.nth,
        kind: address.kind,
        run: address.run,
        name: address.name,
        id: address.id,
        subscription: address.subscription,
        ignores_arguments: address.ignores_arguments,
        republishes: address.republishes,
        caller: None,
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use quorate_machine::command::{AddressKind, EntryKind, Then};

    use super::*;

    /// The names of an enum's variants, from number 1 on. Variant 0 has a different name in
    /// protobuf.
    fn names<E: TryFrom<i32> + Debug>() -> Vec<Option<String>> {
        let name = |number| E::try_from(number).ok().map(|it| format!("{it:?}"));
        (1..64).map(name).collect()
    }

    #[test]
    fn enums_that_pass_unconverted_have_the_same_numbers() {
        assert_eq!(names::<EntryKind>(), names::<v1::JournalKind>());
        assert_eq!(names::<Then>(), names::<v1::AfterRecord>());
        assert_eq!(names::<AddressKind>(), names::<v1::RunAddressKind>());
        for (number, name) in (1..).zip(names::<EntryKind>()) {
            let shown = quorate_terms::workflows::EntryKind::from_number(number);
            assert_eq!(format!("{shown:?}"), name.unwrap_or_else(|| "Other".into()));
        }
        for state in RunState::ALL {
            let wire = v1::RunState::try_from(state.number()).unwrap();
            assert_eq!(format!("{wire:?}"), format!("{state:?}"));
        }
    }
}
