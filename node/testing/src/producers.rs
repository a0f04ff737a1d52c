//! Keeps anonymous producer sessions alive while the clock advances, as their clients would in real
//! time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::{Op, OpenProducer};
use quorate_machine::effect::Effect;
use quorate_machine::limits::PRODUCER_TTL_MS_DEFAULT;
use quorate_machine::reply::Reply;
use quorate_node::shards::intercept::{Intercepted, Interceptor};
use quorate_storage::state::State;

/// Producer sessions by namespace and name. Each has the command that resumes the session, and the
/// time that the clock has skipped since the session was last renewed.
type Sessions = BTreeMap<(String, String), (OpenProducer, Duration)>;

#[derive(Clone, Default)]
pub(crate) struct Producers(Arc<Mutex<Sessions>>);

impl Producers {
    /// The producer sessions that could expire before their clients renew them, if the clock
    /// advances by `by`.
    pub(crate) fn at_risk_of_expiry(&self, by: Duration) -> Vec<OpenProducer> {
        let mut found = Vec::new();
        for (resume, skipped) in self.0.lock().values_mut() {
            *skipped += by;
            let ttl_ms = if resume.ttl_ms == 0 {
                PRODUCER_TTL_MS_DEFAULT
            } else {
                resume.ttl_ms
            };
            if *skipped > Duration::from_millis(ttl_ms / 4) {
                *skipped = Duration::ZERO;
                found.push(resume.clone());
            }
        }
        found
    }
}

impl Interceptor for Producers {
    fn command(&self, _: &State, op: &Op) -> Intercepted {
        // Clients name anonymous sessions with 32 hex digits. Leave named sessions alone, because a
        // test may rely on their expiry.
        let is_anonymous =
            |name: &str| name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let (open, sessions) = match op {
            Op::OpenProducer(open) if is_anonymous(&open.session) => {
                (open.clone(), Arc::clone(&self.0))
            }
            _ => return Intercepted::Pass,
        };
        Intercepted::Watch(Box::new(move |answer| {
            if let Ok(Ok(Reply::ProducerOpened(opened))) = &answer {
                let name = (open.namespace.clone(), open.session.clone());
                sessions.lock().insert(
                    name,
                    (
                        OpenProducer {
                            resume: opened.producer,
                            ..open
                        },
                        Duration::ZERO,
                    ),
                );
            }
            answer
        }))
    }

    fn effects(&self, _: &State, _: &[Effect]) {}
}
