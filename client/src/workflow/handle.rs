//! Creates a workflow, and starts, signals, reads and cancels its runs.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1::{self, RunAddressKind};
use quorate_terms::workflows::VALUE_BYTES_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::engine::uuid;
use super::error::RunError;
use super::executor::{Code, erase_types};
use super::run::Run;
use crate::answers::CreatedQueue;
use crate::codec::Json;
use crate::core::Core;
use crate::error::{Error, Reason};
use crate::json;
use crate::message::Message;
use crate::partitioned::destination;
use crate::queue::Queue;
use crate::queues::Queues;
use crate::runs::{self, RunDetails, RunId, RunPage, RunState};
use crate::settings::QueueSpec;
use crate::transaction::{Transaction, locate_receiver};

/// Maximum number of workflows whose existence a client caches.
const KNOWN_MAX: usize = 1024;

/// A handle to a workflow with the input `I` and the result `O`, both in JSON. Cheap to clone.
///
/// A workflow is a queue whose messages are runs. Runs with the same key execute one at a time, in
/// the order in which they were started. [`Run`] shows its code.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Message};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let checkout = client.workflow_ref::<Vec<String>, bool>("checkout");
/// checkout.start(Message::new(vec!["tea".into()]).id("o-7").key("anna")).await?;
/// checkout.signal("o-7", "shipped", &true).await?;
/// assert!(checkout.result("o-7").await?);
/// # Ok(())
/// # }
/// ```
pub struct Workflow<I, O> {
    pub(super) core: Core,
    name: String,
    code: Option<Code>,
    types: PhantomData<fn(I) -> O>,
}

/// The answer to [`Workflow::start`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Started {
    /// The run.
    pub run: RunId,
    /// Whether the workflow already had a run with this id, so that nothing was started.
    pub duplicate: bool,
}

/// Names the event of a signal. A string converts to it.
///
/// ```
/// let once = quorate_client::Signal::from("payment").id("webhook-4711");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signal {
    pub(crate) event: String,
    pub(crate) id: String,
}

impl Signal {
    /// Adds an id. A run ignores any further signal with the same id.
    #[must_use]
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = id.into();
        self
    }
}

impl From<&str> for Signal {
    fn from(event: &str) -> Self {
        Self {
            event: event.into(),
            id: String::new(),
        }
    }
}

impl<I, O> Clone for Workflow<I, O> {
    fn clone(&self) -> Self {
        self.untyped()
    }
}

/// Encodes a value as JSON, and fails if it is too large for a workflow. `what` names the value in
/// the error.
pub(crate) fn encode(what: &str, value: &impl Serialize) -> Result<Bytes, Error> {
    let json = json::encode(value).map_err(Error::Encode)?;
    match json.len() {
        ..=VALUE_BYTES_MAX => Ok(json),
        bytes => Err(Error::Encode(format!(
            "{what} has {bytes} bytes, but a workflow's values are limited to {VALUE_BYTES_MAX}"
        ))),
    }
}

impl<I, O> Workflow<I, O> {
    pub(crate) fn new(core: Core, name: String) -> Self {
        Self {
            core,
            name,
            code: None,
            types: PhantomData,
        }
    }

    pub(crate) fn with_code<F>(
        mut self,
        function: impl FnOnce(Run, I) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        I: DeserializeOwned,
        O: Serialize,
        F: Future<Output = Result<O, RunError>> + Send + 'static,
    {
        self.code = Some(erase_types(function));
        self
    }

    /// Clones the handle, with any input and result types.
    pub(super) fn untyped<J, P>(&self) -> Workflow<J, P> {
        Workflow {
            code: self.code.clone(),
            ..Workflow::new(self.core.clone(), self.name.clone())
        }
    }

    pub(super) fn code(&self) -> Result<Code, Error> {
        let missing = || {
            Error::Config(format!(
                "this handle of {:?} has no code; create it with Client::workflow",
                self.name
            ))
        };
        self.code.clone().ok_or_else(missing)
    }

    /// The workflow's name, which is that of its queue.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The workflow's queue. Any message published to it starts a run, including from a transaction
    /// or a schedule.
    pub fn queue(&self) -> Queue<I, Json> {
        Queue::new(self.core.clone(), self.name.clone(), Json)
    }

    /// Creates the workflow with these settings. Idempotent. If it does not exist, starting a
    /// worker or a run creates it with the defaults.
    ///
    /// # Errors
    /// Same as [`Queues::create_from`].
    pub async fn create(&self, spec: &QueueSpec) -> Result<CreatedQueue, Error> {
        self.core.counts().forget(&self.name);
        let queues = Queues::new(self.core.calls.unbound());
        queues
            .create_from(&self.name, &spec.clone().workflow(true))
            .await
    }

    /// Fails if the server does not support workflows. Call it before creating one, because an
    /// older server would create a plain queue instead.
    #[doc(hidden)]
    pub async fn check_support(&self) -> Result<(), Error> {
        self.core.counts().forget(&self.name);
        runs::check_support(&self.core.calls, &self.name).await
    }

    /// Fails unless the workflow exists.
    async fn check_exists(&self) -> Result<(), Error> {
        runs::check_run_exists(self.core.calls.unbound(), &self.name, "", false).await
    }

    /// Creates the workflow if it is missing, and refuses a queue that is not one.
    #[doc(hidden)]
    pub async fn ensure(&self) -> Result<(), Error> {
        if self.core.known_workflows().lock().contains(&self.name) {
            return Ok(());
        }
        match self.check_exists().await {
            Err(error) if error.reason() == Some(&Reason::UnknownQueue) => {
                match self.create(&QueueSpec::new()).await {
                    Err(refusal) if refusal.reason() == Some(&Reason::PermissionDenied) => {
                        return Err(error);
                    }
                    // Another client may have just created the workflow with other settings.
                    Err(refusal) => self.check_exists().await.map_err(|_| refusal)?,
                    Ok(_) => {}
                }
            }
            found => found?,
        }
        let mut known = self.core.known_workflows().lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(self.name.clone());
        Ok(())
    }

    /// Starts a run. The run's id is the message's id, or a random one if the message has none.
    /// While the workflow keeps a run with this id and key, the call starts nothing.
    ///
    /// # Errors
    /// [`Error::Encode`] if the input exceeds 1 MiB; otherwise as for [`Transaction::commit`].
    pub async fn start(&self, input: impl Into<Message<I>>) -> Result<Started, Error>
    where
        I: Serialize,
    {
        let message = self.encode_start(input.into())?;
        let duplicate = match self.publish_start(&message).await {
            Err(error) if error.reason() == Some(&Reason::UnknownQueue) => {
                self.core.known_workflows().lock().remove(&self.name);
                self.core.counts().forget(&self.name);
                self.publish_start(&message).await
            }
            published => published,
        }?;
        let run = RunId::from(message.meta.id).key(message.meta.key);
        Ok(Started { run, duplicate })
    }

    /// Encodes the input, and gives the run an id if it has none.
    pub(crate) fn encode_start(&self, input: Message<I>) -> Result<Message<Bytes>, Error>
    where
        I: Serialize,
    {
        let Message { value, mut meta } = input;
        let value = encode("the input", &value)?;
        if meta.id.is_empty() {
            let mut bits = [0; 16];
            self.core.calls.router.random().fill(&mut bits);
            meta.id = uuid(bits);
        }
        Ok(Message { value, meta })
    }

    /// Publishes the message that starts a run, and returns whether it was a duplicate. It goes
    /// directly to the run's partition, because no other partition can detect a duplicate.
    async fn publish_start(&self, message: &Message<Bytes>) -> Result<bool, Error> {
        self.ensure().await?;
        let core = match self.core.counts().get(&self.core.calls, &self.name).await? {
            0 => self.core.unbound(),
            partitions => self
                .core
                .partition(destination(&message.meta, partitions).unwrap_or(0)),
        };
        let Message { value, meta } = message.clone();
        let committed = Transaction::new(core)
            .push(&self.name, Ok(value), "application/json", meta)
            .commit()
            .await?;
        Ok(committed.receipts().any(|receipt| receipt.duplicate))
    }

    /// Sends a signal to a run. The signal is buffered until the run waits for its event. Returns
    /// false if the run already has a signal with the same id.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_RUN`, `RUN_FINISHED`, `JOURNAL_FULL` or
    /// `QUOTA_REACHED`; otherwise as for [`Transaction::commit`].
    pub async fn signal(
        &self,
        run: impl Into<RunId>,
        event: impl Into<Signal>,
        value: &impl Serialize,
    ) -> Result<bool, Error> {
        let Signal { event, id } = event.into();
        let address = v1::RunAddress {
            name: event,
            id,
            ..v1::RunAddress::default()
        };
        self.send_to_run(
            run.into(),
            RunAddressKind::Signal,
            address,
            encode("the signal", value)?,
        )
        .await
    }

    /// Asks a run to cancel. Its waits end, its running steps finish, and its successful steps are
    /// undone. Returns false if it was cancelled before.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_RUN` or `RUN_FINISHED`; otherwise as for
    /// [`Transaction::commit`].
    pub async fn cancel(&self, run: impl Into<RunId>) -> Result<bool, Error> {
        self.send_to_run(
            run.into(),
            RunAddressKind::Cancel,
            v1::RunAddress::default(),
            Bytes::new(),
        )
        .await
    }

    /// Ends a run at once, and frees its key. Nothing is undone, and its children go on.
    ///
    /// # Errors
    /// Same as [`Workflow::cancel`].
    pub async fn force_cancel(&self, run: impl Into<RunId>) -> Result<bool, Error> {
        self.send_to_run(
            run.into(),
            RunAddressKind::ForceCancel,
            v1::RunAddress::default(),
            Bytes::new(),
        )
        .await
    }

    /// Continues a parked run, with new attempts for its steps. A waiting run retries its steps at
    /// once.
    ///
    /// # Errors
    /// Same as [`Workflow::cancel`].
    pub async fn resume(&self, run: impl Into<RunId>) -> Result<(), Error> {
        self.send_to_run(
            run.into(),
            RunAddressKind::Resume,
            v1::RunAddress::default(),
            Bytes::new(),
        )
        .await
        .map(drop)
    }

    /// Like [`Workflow::resume`], but the replay also accepts steps whose arguments differ from the
    /// recorded ones.
    ///
    /// # Errors
    /// Same as [`Workflow::cancel`].
    pub async fn resume_ignoring_arguments(&self, run: impl Into<RunId>) -> Result<(), Error> {
        let address = v1::RunAddress {
            ignores_arguments: true,
            ..v1::RunAddress::default()
        };
        self.send_to_run(run.into(), RunAddressKind::Resume, address, Bytes::new())
            .await
            .map(drop)
    }

    /// Like [`Workflow::resume`], and publishes the messages of its open steps again. Use it only
    /// after a restore has lost those messages. If they still exist, a step may be processed twice.
    ///
    /// # Errors
    /// Same as [`Workflow::cancel`].
    pub async fn resume_republishing(&self, run: impl Into<RunId>) -> Result<(), Error> {
        let address = v1::RunAddress {
            republishes: true,
            ..v1::RunAddress::default()
        };
        self.send_to_run(run.into(), RunAddressKind::Resume, address, Bytes::new())
            .await
            .map(drop)
    }

    /// Sends a control message, such as a cancel or resume, to a run. Returns whether it changed
    /// anything.
    async fn send_to_run(
        &self,
        run: RunId,
        kind: RunAddressKind,
        address: v1::RunAddress,
        value: Bytes,
    ) -> Result<bool, Error> {
        let core = runs::bind_to_run_partition(&self.core, &self.name, &run).await?;
        let message = Message::new(value).partition(core.calls.bound_partition().unwrap_or(0));
        let address = v1::RunAddress {
            kind: kind.into(),
            run: run.id,
            ..address
        };
        let transaction =
            Transaction::new(core).push_addressed(&self.name, message, "application/json", address);
        let committed = transaction
            .commit()
            .await
            .inspect_err(|_| self.core.counts().forget(&self.name))?;
        Ok(!committed.receipts().any(|receipt| receipt.duplicate))
    }

    /// Finds the partition of a run in advance. A transaction that signals the run then need not
    /// search for it.
    #[doc(hidden)]
    pub async fn locate(&self, mut run: RunId, signal_id: &str) -> Result<RunId, Error> {
        if self.core.counts().get(&self.core.calls, &self.name).await? > 0 {
            run.partition = locate_receiver(&self.core, &self.name, &run, signal_id).await?;
        }
        Ok(run)
    }

    /// Reads a run with its timeline.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_RUN`; [`Error::NoLeader`].
    pub async fn show(&self, run: impl Into<RunId>) -> Result<RunDetails, Error> {
        self.read_run(run.into(), Duration::ZERO, true).await
    }

    /// Waits up to `at_most` until a run has ended or is parked, and reads it without its timeline.
    ///
    /// # Errors
    /// Same as [`Workflow::show`].
    pub async fn wait(
        &self,
        run: impl Into<RunId>,
        at_most: Duration,
    ) -> Result<RunDetails, Error> {
        self.read_run(run.into(), at_most, false).await
    }

    async fn read_run(
        &self,
        run: RunId,
        at_most: Duration,
        with_timeline: bool,
    ) -> Result<RunDetails, Error> {
        let core = runs::bind_to_run_partition(&self.core, &self.name, &run).await?;
        let found = runs::show(&core.calls, &self.name, &run.id, at_most, with_timeline).await;
        found.inspect_err(|_| self.core.counts().forget(&self.name))
    }

    /// Waits for a run's result, without a time limit.
    ///
    /// # Errors
    /// [`Error::Run`] if the run fails, is cancelled or parks; [`Error::WrongType`]; otherwise as
    /// for [`Workflow::show`].
    pub async fn result(&self, run: impl Into<RunId>) -> Result<O, Error>
    where
        O: DeserializeOwned,
    {
        let json = self.wait(run, Duration::MAX).await?.into_result()?;
        serde_json::from_slice(&json).map_err(|error| Error::WrongType {
            what: "the run's result".into(),
            problem: error.to_string(),
        })
    }

    /// Lists at most `limit` runs, 1 to 1,000, in one state or in all. `after` is the `next` of the
    /// previous page, or empty.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `INVALID`; [`Error::NoLeader`].
    pub async fn list(
        &self,
        state: Option<RunState>,
        after: &str,
        limit: u32,
    ) -> Result<RunPage, Error> {
        let (page, unavailable) = self.list_available(state, after, limit).await?;
        unavailable
            .into_iter()
            .next()
            .map_or(Ok(page), |(_, error)| Err(error))
    }

    /// Like [`Workflow::list`], but leaves out the partitions that do not answer, and returns their
    /// errors.
    ///
    /// # Errors
    /// Same as [`Workflow::list`].
    pub async fn list_available(
        &self,
        state: Option<RunState>,
        after: &str,
        limit: u32,
    ) -> Result<(RunPage, Vec<(u32, Error)>), Error> {
        runs::list(&self.core.calls, &self.name, state, after, limit).await
    }
}

impl RunDetails {
    /// The JSON of the run's result.
    ///
    /// # Errors
    /// [`Error::Run`] unless it has completed.
    pub fn into_result(self) -> Result<Bytes, Error> {
        match self.run.state {
            RunState::Completed => Ok(self.result.unwrap_or_else(|| "null".into())),
            state => Err(Error::Run {
                id: self.run.id,
                state,
                error: self.run.error.unwrap_or_default(),
            }),
        }
    }
}

impl Transaction {
    /// Signals an event to a workflow's run; see [`Workflow::signal`]. The transaction fails if the
    /// run is unknown or has ended. If the run is in another partition and ends before the signal
    /// reaches it, the signal is reported as unread.
    pub fn signal_run<I, O>(
        mut self,
        workflow: &Workflow<I, O>,
        run: impl Into<RunId>,
        event: impl Into<Signal>,
        value: &impl Serialize,
    ) -> Self {
        let Signal { event, id } = event.into();
        let value = self
            .ok_or_defer_error(encode("the signal", value))
            .unwrap_or_default();
        self.push_signal(&workflow.name, run.into(), &event, value, &id)
    }
}
