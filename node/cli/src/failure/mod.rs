//! The error type of all commands: a message, a suggested action and an exit code.

pub(crate) mod advice;
pub(crate) mod differs;
pub(crate) mod habits;
pub(crate) mod outage;
pub(crate) mod suggest;
pub(crate) mod wait_notice;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::ExitCode;

use quorate_client::{Details, EndpointAnswer, Error, Reason};
use serde_json::{Value, json};

use super::output::{Format, json_line};
use crate::output::terminal::{is_stderr_coloured, masked};

/// A failed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// What happened and why.
    pub what: String,
    /// The suggested action; empty if there is none.
    pub action: String,
    /// The cluster's stable reason code, if it gave one.
    pub reason: Option<String>,
    /// The cluster's error details by name, if it gave any.
    pub details: Details,
    /// "Did you mean" suggestions for an unknown name.
    pub suggestions: Vec<String>,
    /// Whether the same command may succeed later without a change.
    pub retry: bool,
    /// Whether a request timed out although a node was reachable, which suggests that a shard is
    /// down.
    pub has_waited: bool,
    /// The exit code: 1 rejected or failed, 2 usage error, 3 timeout, 4 no leader or no connection.
    /// See [`crate`] for a node's additional codes.
    pub code: u8,
}

impl Failure {
    /// A rejection or general failure, with exit code 1.
    pub fn new(what: impl Into<String>, action: impl Into<String>) -> Self {
        let what = what.into();
        let action = action.into();
        let details = Details::default();
        Self {
            what,
            action,
            reason: None,
            details,
            suggestions: Vec::new(),
            retry: false,
            has_waited: false,
            code: 1,
        }
    }

    /// A usage error, with exit code 2.
    pub fn usage(what: impl Into<String>, action: impl Into<String>) -> Self {
        Self {
            code: 2,
            ..Self::new(what, action)
        }
    }

    /// A timeout, with exit code 3.
    pub fn timeout(what: impl Into<String>, action: impl Into<String>) -> Self {
        Self {
            code: 3,
            ..Self::new(what, action)
        }
    }

    /// Prefixes the message with `subject`.
    #[must_use]
    pub fn about(mut self, subject: &str) -> Self {
        self.what = format!("{subject}: {}", self.what);
        self
    }

    /// Adds a stable reason code and one detail.
    #[must_use]
    pub(super) fn with_reason(mut self, reason: &str, detail: &str, value: &str) -> Self {
        self.details = [(detail, value)].into_iter().collect();
        self.what = format!("{} ({reason})", self.what);
        self.reason = Some(reason.to_owned());
        self
    }

    /// Appends text to the message, before the trailing reason code.
    pub(super) fn append(&mut self, question: &str) {
        let reason = self
            .reason
            .as_ref()
            .map_or_else(String::new, |reason| format!(" ({reason})"));
        let message = self.what.strip_suffix(&reason).unwrap_or(&self.what);
        self.what = format!("{message}; {question}{reason}");
    }

    /// Whether the failure is transient: a lost leader, a timeout, or an error that the cluster
    /// marks as retryable.
    pub(super) fn is_transient(&self) -> bool {
        self.retry || matches!(self.code, 3 | 4)
    }

    /// Prints the failure to standard error, and returns its exit code.
    pub(super) fn report(&self, format: Format) -> ExitCode {
        // A failed write to standard error cannot be reported anywhere.
        let _ = std::io::stderr()
            .lock()
            .write_all(self.render(format).as_bytes());
        ExitCode::from(self.code)
    }

    /// Formats the failure for standard error.
    pub(super) fn render(&self, format: Format) -> String {
        match format {
            Format::Json => format!("{}\n", json_line(&self.to_json())),
            Format::Table => self.to_text(is_stderr_coloured()),
        }
    }

    /// Formats the message and, on a second line, any suggested action.
    pub(super) fn to_text(&self, coloured: bool) -> String {
        let (on, off) = if coloured {
            ("\x1b[1;31m", "\x1b[0m")
        } else {
            ("", "")
        };
        let first = format!("{on}error:{off} {}\n", masked(&self.what));
        match self.action.as_str() {
            "" => first,
            action => format!("{first}  what to do: {}\n", masked(action)),
        }
    }

    fn to_json(&self) -> Value {
        let mut object = json!({
            "error": self.what,
            "reason": self.reason,
            "action": self.action,
            "details": self.details.iter().collect::<BTreeMap<_, _>>(),
            "retry": self.retry,
            "exit": self.code,
        });
        if !self.suggestions.is_empty() {
            object["did_you_mean"] = self.suggestions.clone().into();
        }
        object
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::Config(_) => 2,
            error if error.is_no_leader() => 4,
            error if error.is_out_of_time() => 3,
            _ => 1,
        };
        let cause = match &error {
            Error::Unknown { cause } => cause,
            error => error,
        };
        let what = match (&error, cause) {
            (Error::Refused(refusal), _) => format!("{refusal} ({})", refusal.reason),
            // The request is committed, so do not report its outcome as unknown.
            (_, Error::Refused(refusal)) if refusal.reason == Reason::InTransit => {
                format!("{refusal} ({})", refusal.reason)
            }
            _ => error.to_string(),
        };
        let has_waited = match cause {
            Error::NoLeader { answers, .. } => answers.iter().any(is_from_node),
            cause => cause.is_out_of_time(),
        };
        Self {
            what,
            has_waited,
            action: suggested_action(&error),
            reason: error.reason().map(ToString::to_string),
            details: error.details().cloned().unwrap_or_default(),
            suggestions: Vec::new(),
            retry: error.retryable(),
            code,
        }
    }
}

/// Whether an endpoint's error text came from a node, and so shows that a cluster is running. Text
/// that names a data shard counts too, since only a node knows the shards.
fn is_from_node(EndpointAnswer { answer, .. }: &EndpointAnswer) -> bool {
    const SIGNS: [&str; 5] = [
        "has no quorum",
        "has no known leader",
        "is not the leader",
        "returned ",
        "(shard ",
    ];
    SIGNS.iter().any(|sign| answer.contains(sign))
}

fn is_caused_by_shard_split(error: &Error) -> bool {
    let is_moving = |it: &EndpointAnswer| it.answer.contains("is moving to another shard");
    matches!(error, Error::NoLeader { answers, .. } if answers.iter().any(is_moving))
}

/// The suggested action. Replaces the client's where the CLI can be more specific.
fn suggested_action(error: &Error) -> String {
    match error {
        Error::Config(_) => "correct that option; see --help for valid values".into(),
        Error::Unknown { cause } if is_caused_by_shard_split(cause) => {
            "after the split, check whether it was applied; `quorate shard list` shows the progress".into()
        }
        error if is_caused_by_shard_split(error) => {
            "retry after the split; `quorate shard list` shows its progress".into()
        }
        Error::NoLeader { answers, .. } if answers.iter().any(is_from_node) => {
            "see `quorate cluster status`. A majority of the nodes must be able to reach each other, and this \
             machine must be able to reach the leader's --advertise-client-addr"
                .into()
        }
        Error::NoLeader { .. } => {
            "if no cluster is running, start one with `quorate dev`. Otherwise check --endpoint (or \
             QUORATE_ENDPOINT). A majority of the nodes must be able to reach each other, and this machine \
             must be able to reach the leader's --advertise-client-addr"
                .into()
        }
        Error::Protocol(_) => {
            "check that --endpoint uses the port for clients (7400 by default), not the port for peers or \
             for HTTP; if it does, the versions of this command and the nodes are incompatible"
                .into()
        }
        error => error.action(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_client::{Reason, Refusal};
    use std::time::Duration;

    #[test]
    fn a_committed_request_is_not_called_unknown() {
        let cause = Box::new(Error::Refused(Refusal {
            reason: Reason::InTransit,
            message: "the request is committed".into(),
            action: String::new(),
            retry: true,
            details: Details::default(),
            unmet: None,
        }));
        let failure = Failure::from(Error::Unknown { cause });
        assert_eq!(
            (&*failure.what, failure.code),
            ("the request is committed (IN_TRANSIT)", 3)
        );
    }

    #[test]
    fn hint_names_the_split_that_refused_a_request() {
        let no_leader = Error::NoLeader {
            waited: Duration::from_secs(1),
            answers: vec![EndpointAnswer {
                endpoint: "n1:7400".into(),
                answer: "returned NO_QUORUM: the namespace is moving to another shard".into(),
            }],
        };
        let cause = Box::new(no_leader.clone());
        for error in [no_leader, Error::Unknown { cause }] {
            assert!(Failure::from(error).action.contains("after the split"));
        }
    }

    #[test]
    fn each_error_kind_maps_to_its_exit_code() {
        let no_leader = Error::NoLeader {
            waited: Duration::from_secs(1),
            answers: Vec::new(),
        };
        let late = Error::OutOfTime {
            waited: Duration::from_secs(1),
            last: String::new(),
        };
        let refused = Error::Refused(Refusal {
            reason: Reason::UnknownQueue,
            message: "there is no queue \"q\"".into(),
            action: "create it".into(),
            retry: false,
            details: [("queue", "q")].into_iter().collect(),
            unmet: None,
        });
        assert_eq!(
            Failure::from(refused.clone()).what,
            "there is no queue \"q\" (UNKNOWN_QUEUE)"
        );
        assert_eq!(Failure::from(refused.clone()).action, "create it");
        let told: Value =
            serde_json::from_str(&Failure::from(refused.clone()).render(Format::Json)).unwrap();
        let error = "there is no queue \"q\" (UNKNOWN_QUEUE)";
        let reason = "UNKNOWN_QUEUE";
        let told_as = json!({"error": error, "reason": reason, "action": "create it", "retry": false, "exit": 1, "details": {"queue": "q"}});
        assert_eq!(told, told_as);
        for (error, code) in [
            (refused, 1),
            (Error::Config("x".into()), 2),
            (late, 3),
            (
                Error::Unknown {
                    cause: Box::new(no_leader.clone()),
                },
                4,
            ),
            (no_leader, 4),
        ] {
            assert_eq!(Failure::from(error).code, code);
        }
    }
}
