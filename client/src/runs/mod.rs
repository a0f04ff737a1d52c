//! Finds and reads the runs of workflows, in all partitions.

mod types;

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_proto::v1;
use quorate_terms::partitions::of_message;
use quorate_terms::workflows::{Cursor, PAGE_MAX, Page, likely_partition};
use tokio::time::Instant;

use crate::calls::Caller;
use crate::core::Core;
use crate::error::{Error, Reason};
use crate::kv::WAIT_MAX;
use crate::partitioned::{partition_callers, retry_until_defined};
pub use quorate_terms::workflows::RunState;
pub use types::{EntryKind, RunDetails, RunInfo, RunPage, TimelineEntry};

/// How long to wait for the partition that the run's id maps to, before also asking the others.
const HEAD_START: Duration = Duration::from_millis(200);

/// Names a run. A string converts to it.
///
/// A run's key determines its partition. If it has no key, its id does. Without the key, a call may
/// have to search the partitions.
///
/// ```
/// let run = quorate_client::RunId::from("o-7").key("anna");
/// assert_eq!(run.id, "o-7");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunId {
    /// The id with which it was started.
    pub id: String,
    /// The key with which it was started; empty if that is unknown or there was none.
    pub key: Bytes,
    /// The run's partition, if a search has found it.
    pub(crate) partition: Option<u32>,
}

impl RunId {
    /// Adds the run's key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = key.into();
        self
    }

    /// The only partition that can have the run, if that is known.
    pub(crate) fn known_partition(&self, partitions: u32) -> Option<u32> {
        match partitions {
            0 => Some(0),
            _ if self.key.is_empty() => None,
            _ => of_message(&self.key, "", partitions),
        }
    }
}

impl From<String> for RunId {
    fn from(id: String) -> Self {
        Self {
            id,
            key: Bytes::new(),
            partition: None,
        }
    }
}

impl From<&str> for RunId {
    fn from(id: &str) -> Self {
        id.to_owned().into()
    }
}

impl From<&String> for RunId {
    fn from(id: &String) -> Self {
        id.clone().into()
    }
}

pub(crate) fn unsupported_error() -> Error {
    Error::Protocol("this server has no workflows; upgrade it".into())
}

/// Asks one partition to locate the workflow run `id`. Fails if the run is not there or the request
/// fails. With `unfinished`, it also fails if the run has ended. An empty `id` checks only that the
/// workflow exists.
pub(crate) async fn check_run_exists(
    calls: Caller,
    workflow: &str,
    id: &str,
    unfinished: bool,
) -> Result<(), Error> {
    let request = v1::LocateRunRequest {
        namespace: calls.namespace(),
        workflow: workflow.into(),
        id: id.into(),
        unfinished,
    };
    match calls.read(request).await {
        Err(Error::Protocol(problem)) => Err(Error::Protocol(format!(
            "the server may be too old for workflows: {problem}"
        ))),
        found => found.map(drop),
    }
}

/// Fails if the server does not support workflows. Call it before creating a workflow, because an
/// older server would create a plain queue instead.
pub(crate) async fn check_support(calls: &Caller, workflow: &str) -> Result<(), Error> {
    match check_run_exists(calls.unbound(), workflow, "", false).await {
        Err(error) if matches!(error, Error::Protocol(_)) || error.is_no_leader() => Err(error),
        _ => Ok(()),
    }
}

/// Finds the partition that has a run; `None` if the workflow has no partitions.
pub(crate) async fn locate(
    core: &Core,
    workflow: &str,
    run: &RunId,
    unfinished: bool,
) -> Result<Option<u32>, Error> {
    if run.id.is_empty() {
        return Err(Error::Config("a run's id must not be empty".into()));
    }
    let calls = core.calls.unbound();
    let check_run = |calls| check_run_exists(calls, workflow, &run.id, unfinished);
    let partitions = match core.counts().get(&calls, workflow).await? {
        0 => match check_run(calls.clone()).await {
            Ok(()) => return Ok(None),
            Err(error) => error.partitions().ok_or(error)?,
        },
        known => known,
    };
    let certain = run.known_partition(partitions);
    let likely = certain.unwrap_or_else(|| likely_partition(&run.id, partitions));
    let ask = |partition: u32| {
        let calls = calls.partition(partition);
        async move {
            retry_until_defined(calls, check_run)
                .await
                .map(|()| Some(partition))
        }
    };
    let mut asked = FuturesUnordered::from_iter([ask(likely)]);
    let mut others = (0..partitions).filter(|it| certain.is_none() && *it != likely);
    let mut failure = None;
    loop {
        // Give the most likely partition a head start, then ask the others too. A partition that is
        // down then cannot hide a run stored elsewhere.
        let answer = tokio::time::timeout(HEAD_START, asked.next()).await;
        asked.extend(others.by_ref().map(ask));
        let error = match answer {
            Ok(Some(Err(error))) if error.reason() != Some(&Reason::RunFinished) => error,
            Ok(Some(found)) => return found,
            Ok(None) if asked.is_empty() => break,
            Ok(None) | Err(_) => continue,
        };
        if failure.is_none() || error.reason() != Some(&Reason::UnknownRun) {
            failure = Some(error);
        }
    }
    core.counts().forget(workflow); // the workflow may have been created anew
    Err(failure.unwrap_or_else(|| Error::Protocol("the workflow has no partitions".into())))
}

/// Returns a client bound to the partition that stores a workflow run. Searches the partitions only
/// if the run's id and key do not determine it.
pub(crate) async fn bind_to_run_partition(
    core: &Core,
    workflow: &str,
    run: &RunId,
) -> Result<Core, Error> {
    let partitions = core.counts().get(&core.calls, workflow).await?;
    let partition = match run.known_partition(partitions) {
        Some(_) if partitions == 0 && !run.id.is_empty() => None,
        Some(partition) if !run.id.is_empty() => Some(partition),
        _ => locate(core, workflow, run, false).await?,
    };
    Ok(partition.map_or_else(|| core.unbound(), |partition| core.partition(partition)))
}

/// Waits up to `at_most` for a workflow run to end or be parked, then returns its details.
pub(crate) async fn show(
    calls: &Caller,
    workflow: &str,
    id: &str,
    at_most: Duration,
    with_timeline: bool,
) -> Result<RunDetails, Error> {
    let begun = Instant::now();
    let read = |from, limit, wait: Duration| {
        let request = v1::ShowRunRequest {
            namespace: calls.namespace(),
            workflow: workflow.into(),
            id: id.into(),
            from,
            limit,
            wait_ms: wait.as_millis() as u64,
            until_entry: false,
            position: 0,
        };
        calls.read_with_deadline(calls.deadline() + wait, request)
    };
    let limit = if with_timeline { PAGE_MAX } else { 0 };
    let mut page = loop {
        let page = read(
            0,
            limit,
            at_most.saturating_sub(begun.elapsed()).min(WAIT_MAX),
        )
        .await?;
        let has_stopped = |run: &v1::Run| run.ended_ms != 0 || run.state() == v1::RunState::Parked;
        if page.run.as_ref().is_none_or(has_stopped) || begun.elapsed() >= at_most {
            break page;
        }
    };
    // Stop at the journal's end as of the first page, because an active run's journal may grow
    // faster than it is read.
    while with_timeline && page.next < page.end {
        let mut more = read(page.next, limit, Duration::ZERO).await?;
        more.entries.retain(|entry| entry.number < page.end);
        page.entries.append(&mut more.entries);
        page.next = if more.next > page.next {
            more.next
        } else {
            page.end
        };
    }
    RunDetails::from_wire(page, calls.bound_partition())
}

/// Lists a page of runs from all partitions, or from the one that the client is bound to. Also
/// returns the errors of the partitions that are unavailable.
pub(crate) async fn list(
    calls: &Caller,
    workflow: &str,
    state: Option<RunState>,
    after: &str,
    limit: u32,
) -> Result<(RunPage, Vec<(u32, Error)>), Error> {
    let read = |calls: Caller| async move {
        let request = v1::ListRunsRequest {
            namespace: calls.namespace(),
            workflow: workflow.into(),
            state: state.map_or(0, RunState::number),
            after: after.into(),
            limit,
        };
        Ok::<_, Error>((calls.bound_partition(), calls.read(request).await?))
    };
    let mut unavailable = Vec::new();
    let answers = match read(calls.clone()).await {
        Ok(answer) => vec![answer],
        Err(error) => {
            let all = partition_callers(calls, error.partitions().ok_or(error)?);
            let mut answers = Vec::new();
            for (partition, answer) in
                (0..).zip(join_all(all.map(|calls| retry_until_defined(calls, read))).await)
            {
                match answer {
                    Err(error) if error.is_no_leader() => unavailable.push((partition, error)),
                    answer => answers.push(answer?),
                }
            }
            answers
        }
    };
    let cursor = |text: &str| text.parse::<Cursor>().map_err(Error::Protocol);
    let mut counts = RunState::ALL.map(|state| (state, 0));
    let mut pages = Vec::new();
    for (partition, answer) in answers {
        for ((_, sum), count) in counts.iter_mut().zip(answer.counts) {
            *sum += count;
        }
        let run = |run: v1::Run| Ok((cursor(&run.cursor)?, RunInfo::from_wire(run, partition)?));
        pages.push(Page {
            runs: answer
                .runs
                .into_iter()
                .map(run)
                .collect::<Result<_, Error>>()?,
            next: Some(&*answer.next)
                .filter(|next| !next.is_empty())
                .map(cursor)
                .transpose()?,
        });
    }
    let Page { runs, next } = Page::merge(pages, limit.max(1) as usize);
    let page = RunPage {
        runs: runs.into_iter().map(|(_, run)| run).collect(),
        next: next.map(|next| next.to_string()),
        counts: counts.into(),
    };
    Ok((page, unavailable))
}
