//! Validates the bodies of one request.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::command::PREFIX_RULE;
use quorate_machine::read::QueueRule;
use quorate_machine::reply::Refusal;
use quorate_schema::{Prefixed, Violation};
use quorate_terms::partitions::split;

use super::load::subject_of;
use super::registry::await_turn;
use crate::error::CommandError;
use crate::{Context, Service};

/// A request's bodies are validated inline, instead of on a thread, up to this count and
/// `INLINE_BYTES_MAX` in total. The validator's work limits keep inline validation to a few
/// milliseconds.
const INLINE_BODIES_MAX: usize = 4;
const INLINE_BYTES_MAX: usize = 4096;

/// A body, with its message's index in the request.
pub(super) type Body = (u32, Bytes);

/// Which violations a validation returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Report {
    First,
    All,
}

pub(super) struct Validation<'a> {
    service: &'a Service,
    context: &'a Context,
    /// The number of the request's messages.
    count: usize,
    /// The number and total size of the bodies validated so far.
    bodies: usize,
    bytes: usize,
}

impl<'a> Validation<'a> {
    pub(super) fn new(service: &'a Service, context: &'a Context, count: usize) -> Self {
        Self {
            service,
            context,
            count,
            bodies: 0,
            bytes: 0,
        }
    }

    /// Refuses the request if a body violates the queue's schema.
    pub(super) async fn require_valid(
        &mut self,
        rule: &QueueRule,
        bodies: Vec<Body>,
    ) -> Result<(), CommandError> {
        let Some((index, violation)) = self
            .find_violations(rule, bodies, Report::First)
            .await?
            .pop()
        else {
            return Ok(());
        };
        Err(Refusal::SchemaViolation {
            queue: rule.queue.clone(),
            // Omit the index if the request has only one message. A producer resends a refused
            // batch one message at a time, so the index would always be 0 and mislead the
            // application.
            index: (self.count > 1).then_some(index),
            pointer: violation.field.into(),
            problem: violation.problem.into(),
        }
        .into())
    }

    /// Returns the indexes of the bodies that violate the queue's schema, each with its cause.
    pub(super) async fn find_violations(
        &mut self,
        rule: &QueueRule,
        bodies: Vec<Body>,
        report: Report,
    ) -> Result<Vec<(u32, Violation)>, CommandError> {
        let served = self.context.served()?;
        let namespace = split(self.context.namespace()).0;
        let is_prefixed = rule.rule == PREFIX_RULE;
        let mut schemas = BTreeMap::new();
        let mut work = Vec::with_capacity(bodies.len());
        for (index, body) in bodies {
            let id = match is_prefixed {
                true => Prefixed::of(&body).map(|it| it.id),
                false => Ok(rule.rule),
            };
            if let Ok(id) = id
                && !schemas.contains_key(&id)
            {
                let schema = self.service.validator(served, namespace, rule, id);
                schemas.insert(id, schema.await?);
            }
            let schema =
                id.and_then(|id| schemas[&id].clone().ok_or_else(|| unknown_schema(rule, id)));
            let is_last = schema.is_err() && report == Report::First;
            self.bodies += 1;
            self.bytes += body.len();
            work.push((index, schema, body));
            if is_last {
                break;
            }
        }
        let is_small = self.bodies <= INLINE_BODIES_MAX && self.bytes <= INLINE_BYTES_MAX;
        let is_inline = is_small || work.is_empty();
        let validate = move || {
            let invalid = work.into_iter().filter_map(|(index, schema, body)| {
                let checked = schema.and_then(|schema| match is_prefixed {
                    true => schema.validate_prefixed(Prefixed::of(&body)?),
                    false => schema.validate(&body),
                });
                checked.err().map(|violation| (index, violation))
            });
            match report {
                Report::First => invalid.take(1).collect(),
                Report::All => invalid.collect(),
            }
        };
        if is_inline {
            return Ok(validate());
        }
        // The thread holds the namespace's lock until it finishes, even if the caller is cancelled.
        let turn = await_turn(&served.validators.turns, namespace).await?;
        let done = self
            .service
            .run_blocking(move || (validate(), turn).0)
            .await;
        done.ok_or_else(|| CommandError::Internal("failed to validate a body".into()))
    }
}

fn unknown_schema(rule: &QueueRule, id: u32) -> Violation {
    let problem = match rule.rule {
        PREFIX_RULE => format!(
            "no version of {:?} has the id {id}",
            subject_of(&rule.queue)
        ),
        _ => format!("the queue's schema, with the id {id}, is not registered"),
    };
    Violation {
        field: String::new(),
        problem,
    }
}
