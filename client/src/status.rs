//! Classifies gRPC statuses and server errors as final, redirect or retry.

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::connect::Address;
use crate::error::{Details, Error, Reason, Refusal, Unmet};

/// What an error response means for the call.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The error is final; retrying changes nothing.
    Final(Error),
    /// Another node leads.
    Redirect {
        leader: Option<Address>,
        answer: String,
    },
    /// Try again, here or elsewhere. `applied` says whether the request may have taken effect.
    Retry {
        answer: String,
        applied: bool,
        busy: bool,
    },
}

/// Classifies a gRPC status.
pub(crate) fn classify(status: &Status) -> Verdict {
    let Some(refusal) = refusal_of(status) else {
        return classify_transport_error(status);
    };
    let field = |name: &str| refusal.details.get(name).unwrap_or_default();
    if refusal.reason == Reason::NotLeader {
        return redirect_to(field("leader_addr"), field("leader_name"));
    }
    classify_refusal(refusal)
}

/// Returns the error if the status is `IN_TRANSIT`: the request is committed, but its messages are
/// still being relayed to their partition.
pub(crate) fn in_transit_error(status: &Status) -> Option<Error> {
    refusal_of(status)
        .filter(|refusal| refusal.reason == Reason::InTransit)
        .map(Error::Refused)
}

fn refusal_of(status: &Status) -> Option<Refusal> {
    let info = status
        .get_details_error_info()
        .filter(|info| info.domain == quorate_proto::ERROR_DOMAIN)?;
    let mut details: Details = info.metadata.into_iter().collect();
    let action = details.take("action");
    let retry = details.take("retry");
    Some(Refusal {
        reason: Reason::from_wire(&info.reason),
        message: status.message().to_owned(),
        action: action.unwrap_or_default(),
        retry: retry.is_some_and(|retry| retry == "true"),
        unmet: parse_unmet(&details),
        details,
    })
}

/// Parses a transaction's failed precondition from the error details.
fn parse_unmet(details: &Details) -> Option<Unmet> {
    let nth = details.get("nth")?.parse().ok()?;
    let found = details.get("found")?;
    let found = found.parse().ok()?;
    match details.get("part")? {
        "require" => Some(Unmet::Require { nth, found }),
        "settle" => Some(Unmet::Lease {
            nth,
            position: found,
        }),
        "take_parked" => Some(Unmet::Parked {
            nth,
            position: found,
        }),
        _ => None,
    }
}

/// Classifies a refusal received inside a stream.
pub(crate) fn classify_refusal(refusal: Refusal) -> Verdict {
    let answer = || format!("returned {}: {refusal}", refusal.reason);
    match refusal.reason {
        Reason::NotLeader => Verdict::Redirect {
            leader: None,
            answer: "is not the leader".into(),
        },
        Reason::NoQuorum
            if ["setting", "shard", "cause"]
                .iter()
                .any(|key| refusal.details.get(key).is_some()) =>
        {
            Verdict::Retry {
                answer: answer(),
                applied: false,
                busy: false,
            }
        }
        Reason::NoQuorum => Verdict::Retry {
            answer: "has no quorum: it cannot reach a majority".into(),
            applied: false,
            busy: false,
        },
        Reason::Unknown => Verdict::Retry {
            answer: answer(),
            applied: true,
            busy: false,
        },
        // The node is healthy, and only waits for another partition.
        Reason::InTransit => Verdict::Retry {
            answer: answer(),
            applied: true,
            busy: true,
        },
        Reason::ShuttingDown => Verdict::Retry {
            answer: "is shutting down".into(),
            applied: false,
            busy: false,
        },
        // Retry at the same node after a pause. The node may not have applied the change of users
        // or permissions yet.
        Reason::AccessChanged => Verdict::Retry {
            answer: answer(),
            applied: false,
            busy: true,
        },
        Reason::Overloaded => Verdict::Retry {
            answer: answer(),
            applied: false,
            busy: true,
        },
        _ => Verdict::Final(Error::Refused(refusal)),
    }
}

/// Converts a refusal from a stream to a gRPC status. The gRPC code is always `Unknown`, because
/// [`classify`] looks only at the refusal's reason.
pub(crate) fn status_of(refusal: quorate_proto::v1::Refusal) -> Status {
    let quorate_proto::v1::Refusal {
        reason,
        message,
        action,
        retry,
        details,
    } = refusal;
    let more = [
        ("action".to_owned(), action),
        ("retry".to_owned(), retry.to_string()),
    ];
    let metadata: std::collections::HashMap<_, _> = details.into_iter().chain(more).collect();
    let details =
        tonic_types::ErrorDetails::with_error_info(reason, quorate_proto::ERROR_DOMAIN, metadata);
    Status::with_error_details(Code::Unknown, message, details)
}

/// Converts a refusal from protobuf, for a request of which one part was refused.
pub(crate) fn refusal(refusal: Option<quorate_proto::v1::Refusal>) -> Refusal {
    let wire = refusal.unwrap_or_default();
    let details: Details = wire.details.into_iter().collect();
    Refusal {
        reason: Reason::from_wire(&wire.reason),
        message: wire.message,
        action: wire.action,
        retry: wire.retry,
        unmet: parse_unmet(&details),
        details,
    }
}

fn redirect_to(leader_addr: &str, leader_name: &str) -> Verdict {
    let leader = Address::parse(leader_addr)
        .ok()
        .filter(|_| !leader_addr.is_empty());
    let answer = match &leader {
        Some(_) if !leader_name.is_empty() => {
            format!("is not the leader; redirects to {leader_name} at {leader_addr}")
        }
        Some(_) => format!("is not the leader; redirects to {leader_addr}"),
        None => "has no known leader".into(),
    };
    Verdict::Redirect { leader, answer }
}

/// Classifies a status that has no Quorate error details. Such a status comes from the transport or
/// from another kind of server.
fn classify_transport_error(status: &Status) -> Verdict {
    if status.message().contains("grpc-status header missing") {
        let answer = format!(
            "does not answer in gRPC; is it the HTTP port? ({})",
            status.message()
        );
        // The three codes below are retried, because a proxy also sends non-gRPC responses while
        // the node behind it is down.
        if !matches!(
            status.code(),
            Code::Unavailable | Code::Unknown | Code::Internal
        ) {
            return Verdict::Final(Error::Protocol(format!("the endpoint {answer}")));
        }
        return Verdict::Retry {
            answer,
            applied: true,
            busy: false,
        };
    }
    match status.code() {
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal | Code::Aborted => {
            Verdict::Retry {
                answer: format!("is unreachable: {}", root_cause(status)),
                applied: !never_connected(status),
                busy: false,
            }
        }
        // Either end closes a connection on which many streams were reset at once.
        Code::ResourceExhausted if status.message().starts_with("h2 protocol error") => {
            Verdict::Retry {
                answer: format!("closed the connection: {}", root_cause(status)),
                applied: true,
                busy: true,
            }
        }
        Code::DeadlineExceeded => Verdict::Retry {
            answer: "timed out".into(),
            applied: true,
            busy: false,
        },
        code => {
            let answer = format!("{code}: {}", status.message());
            Verdict::Final(Error::Protocol(answer.trim_end_matches(": ").to_owned()))
        }
    }
}

/// Returns the text of the innermost error, which is the most useful: "Connection refused" rather
/// than "transport error".
fn root_cause(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(why) = quorate_tls::explain(error) {
            return why.to_owned();
        }
        text = error.to_string();
        source = error.source();
    }
    text
}

fn never_connected(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            return io.kind() == std::io::ErrorKind::ConnectionRefused;
        }
        source = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use std::collections::HashMap;
    use tonic_types::ErrorDetails;

    fn status(reason: &str, metadata: &[(&str, &str)]) -> Status {
        let metadata: HashMap<String, String> = metadata
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()))
            .collect();
        Status::with_error_details(
            Code::Unavailable,
            "message",
            ErrorDetails::with_error_info(reason, quorate_proto::ERROR_DOMAIN, metadata),
        )
    }

    #[test]
    fn not_leader_error_includes_the_leader() {
        let verdict = classify(&status(
            "NOT_LEADER",
            &[("leader_addr", "n2:7400"), ("leader_name", "n2")],
        ));
        let Verdict::Redirect {
            leader: Some(leader),
            answer,
        } = verdict
        else {
            panic!("{verdict:?}")
        };
        assert_eq!(leader.as_str(), "n2:7400");
        assert_eq!(answer, "is not the leader; redirects to n2 at n2:7400");
        let verdict = classify(&status("NOT_LEADER", &[("leader_addr", "")]));
        assert_matches!(verdict, Verdict::Redirect { leader: None, .. });
    }

    #[test]
    fn definite_rejections_include_a_suggested_action() {
        let verdict = classify(&status(
            "UNKNOWN_QUEUE",
            &[("action", "create it"), ("retry", "false")],
        ));
        let Verdict::Final(error) = verdict else {
            panic!("{verdict:?}")
        };
        assert_eq!(error.reason(), Some(&Reason::UnknownQueue));
        assert_eq!(error.action(), "create it");
        assert!(!error.retryable());
    }

    #[test]
    fn unknown_outcomes_are_distinguished_from_definite_failures() {
        for (reason, applied) in [
            ("NO_QUORUM", false),
            ("UNKNOWN", true),
            ("SHUTTING_DOWN", false),
            ("OVERLOADED", false),
            ("ACCESS_CHANGED", false),
        ] {
            let verdict = classify(&status(reason, &[]));
            assert_matches!(verdict, Verdict::Retry { applied: a, .. } if a == applied);
        }
    }

    #[test]
    fn http2_resource_exhausted_error_is_retried_as_overload() {
        let verdict = classify(&Status::resource_exhausted(
            "h2 protocol error: http2 error",
        ));
        assert_matches!(
            verdict,
            Verdict::Retry {
                applied: true,
                busy: true,
                ..
            }
        );
    }

    #[test]
    fn non_quorate_server_is_not_retried_forever() {
        assert_matches!(
            classify(&Status::unimplemented("no")),
            Verdict::Final(Error::Protocol(_))
        );
    }
}
