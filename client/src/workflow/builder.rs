//! The options of steps.

use std::fmt::Display;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::engine::{Call, StepSpec};
use super::error::RunError;
use super::run::Run;
use super::step::{Body, make_step_body};
use crate::codec::Codec;
use crate::message::Message;
use crate::queue::Queue;

/// A step with the argument `A` and the result `O`. It begins when it is awaited.
#[must_use = "a step does nothing until it is awaited"]
pub struct StepBuilder<K, A, O> {
    run: Run,
    step: Result<Prepared, RunError>,
    undo: Option<Result<Prepared, RunError>>,
    argument: A,
    types: PhantomData<fn(K) -> O>,
}

/// Marks a [`LocalStep`].
pub enum Local {}
/// Marks a [`QueueStep`].
pub enum Queued {}

/// A step that this worker executes; see [`Run::step`].
pub type LocalStep<A, O> = StepBuilder<Local, A, O>;
/// A step that a queue's consumer or a child workflow executes; see [`Run::call`].
pub type QueueStep<A, O> = StepBuilder<Queued, A, O>;

/// A workflow step with all its options, ready to be passed to the replay engine.
pub(super) struct Prepared {
    pub(super) name: String,
    pub(super) spec: StepSpec,
    pub(super) body: Option<(Body, Option<Duration>)>,
}

impl Prepared {
    pub(super) fn local(name: &str, body: Body, argument: Option<Bytes>) -> Self {
        Self {
            name: name.into(),
            spec: StepSpec {
                argument,
                ..StepSpec::default()
            },
            body: Some((body, None)),
        }
    }

    pub(super) fn call<T>(queue: &str, codec: &impl Codec<T>, value: &T) -> Result<Self, RunError> {
        let unstorable = |problem| {
            RunError::Bug(format!(
                "the argument for {queue} cannot be encoded: {problem}"
            ))
        };
        let body = codec.encode(value).map_err(unstorable)?;
        let call = Call {
            queue: queue.into(),
            subscription: String::new(),
            content_type: codec.content_type().into(),
            message: Message::new(body.clone()),
            is_child: false,
        };
        let argument = Some(body);
        Ok(Self {
            name: queue.into(),
            spec: StepSpec {
                argument,
                call: Some(call),
                ..StepSpec::default()
            },
            body: None,
        })
    }
}

impl<K, A, O> StepBuilder<K, A, O> {
    pub(super) fn new(run: &Run, step: Result<Prepared, RunError>, argument: A) -> Self {
        Self {
            run: run.clone(),
            step,
            undo: None,
            argument,
            types: PhantomData,
        }
    }

    fn with_step(mut self, change: impl FnOnce(&mut Prepared)) -> Self {
        if let Ok(step) = &mut self.step {
            change(step);
        }
        self
    }

    /// Registers `function` as the step's undo. If the step succeeds and the run later fails or is
    /// cancelled, `function` is called with the step's argument.
    pub fn undo<U, E, F>(mut self, function: impl Fn(A) -> F + Send + Sync + 'static) -> Self
    where
        A: Clone + Send + Sync + 'static,
        U: Serialize,
        E: Display + 'static,
        F: Future<Output = Result<U, E>> + Send + 'static,
    {
        self.undo = Some(Ok(Prepared::local(
            "undo",
            make_step_body(function, self.argument.clone()),
            None,
        )));
        self
    }

    /// Like [`Self::undo`], but the undo is a message published to this queue. It gets the key and
    /// headers of the step's message, if the step has one.
    pub fn undo_on<C: Codec<A>>(mut self, queue: &Queue<A, C>) -> Self {
        self.undo = Some(Prepared::call(queue.name(), &queue.codec, &self.argument));
        self
    }
}

impl<A, O> StepBuilder<Local, A, O> {
    /// Fails the step after this many attempts. By default, the run is parked at the workflow's
    /// attempt limit instead.
    pub fn attempts(self, attempts: u32) -> Self {
        self.with_step(|step| step.spec.attempts = Some(attempts))
    }

    /// Sets the first and the longest delay between attempts. Default: the workflow's.
    pub fn backoff(self, first: Duration, longest: Duration) -> Self {
        self.with_step(|step| step.spec.backoff = Some((first, longest)))
    }

    /// Cancels an attempt that takes longer, and counts it as failed.
    pub fn timeout(self, timeout: Duration) -> Self {
        self.with_step(|step| {
            step.body
                .iter_mut()
                .for_each(|(_, limit)| *limit = Some(timeout))
        })
    }
}

impl<A, O> StepBuilder<Queued, A, O> {
    pub(super) fn with_call(self, change: impl FnOnce(&mut Call)) -> Self {
        self.with_step(|step| step.spec.call.iter_mut().next().map_or((), change))
    }

    /// Sets the type of the result. A message that is acknowledged without one returns `null`.
    pub fn returns<R>(self) -> QueueStep<A, R> {
        StepBuilder {
            run: self.run,
            step: self.step,
            undo: self.undo,
            argument: self.argument,
            types: PhantomData,
        }
    }

    /// Sets the step's name. Default: that of its queue or workflow.
    pub fn name(self, name: &str) -> Self {
        self.with_step(|step| step.name = name.into())
    }

    /// Sets the id of the step's message or child run. Default: the step's id.
    pub fn id(self, id: impl Into<String>) -> Self {
        self.with_call(|call| call.message.meta.id = id.into())
    }

    /// Sets the key of the step's message or child run.
    pub fn key(self, key: impl Into<Bytes>) -> Self {
        self.with_call(|call| call.message.meta.key = key.into())
    }

    /// Adds a header to the message.
    pub fn header(self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.with_call(|call| call.message.meta.headers.push((name.into(), value.into())))
    }

    /// Sets the message's priority.
    pub fn priority(self, priority: u8) -> Self {
        self.with_call(|call| call.message.meta.priority = priority)
    }

    /// Sets the subscription whose handling of the message decides the step's result. Default
    /// `default`.
    pub fn subscription(self, name: impl Into<String>) -> Self {
        self.with_call(|call| call.subscription = name.into())
    }

    /// Sets the message's time to live. The step fails if the message expires.
    pub fn timeout(self, timeout: Duration) -> Self {
        self.with_call(|call| call.message.meta.ttl = Some(timeout))
    }
}

impl<K, A, O: DeserializeOwned + 'static> IntoFuture for StepBuilder<K, A, O> {
    type Output = Result<O, RunError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        if let (Ok(step), Some(Ok(undo))) = (&self.step, &mut self.undo)
            && let (Some(call), Some(undo)) = (&step.spec.call, &mut undo.spec.call)
        {
            let meta = &call.message.meta;
            undo.message.meta.key = meta.key.clone();
            undo.message.meta.headers = meta.headers.clone();
        }
        self.run.run_step(self.step, self.undo)
    }
}
