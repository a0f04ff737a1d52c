//! Adds "did you mean" suggestions to errors about unknown queues, subscriptions and members.

use std::time::Duration;

use crate::Failure;
use crate::options::Options;
use crate::partition::LOOKUP_MAX;
use crate::queue::restored;

/// Timeout for listing names. It is short because the command has already failed and the user is
/// waiting.
const LIST_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of suggestions.
const NAMES_MAX: usize = 3;

/// A name that the cluster reported as unknown.
struct Unknown<'a> {
    kind: &'static str,
    name: &'a str,
    /// The command that lists the existing names.
    list: String,
}

/// Adds similar names to an unknown-name error, or else the command that lists all names. Keeps the
/// exit code.
pub(crate) async fn add_suggestions(
    mut failure: Failure,
    options: &Options,
    queue: Option<&str>,
) -> Failure {
    let Some(unknown) = unknown_name(&failure, queue) else {
        return failure;
    };
    let concerned = if unknown.kind == "queue" {
        Some(unknown.name)
    } else {
        queue
    };
    if let Some(name) = concerned.filter(|_| unknown.kind != "member")
        && let Ok(client) = options.client_with_max_timeout(LOOKUP_MAX)
        && let Some(partial) = restored::explain_failure(&failure, &client, name).await
    {
        return partial;
    }
    let listed = tokio::time::timeout(LIST_TIMEOUT, list_names(&unknown, options, queue)).await;
    let near = similar_names(unknown.name, &listed.unwrap_or_default());
    if near.is_empty() {
        failure.action = match failure.action.as_str() {
            action if action.is_empty() || action.contains(&unknown.list) => {
                format!("see `{}`", unknown.list)
            }
            action => format!("see `{}`, or {action}", unknown.list),
        };
    } else {
        let quoted: Vec<String> = near.iter().map(|name| format!("{name:?}")).collect();
        failure.action = format!("correct the name; `{}` lists all names", unknown.list);
        failure.append(&format!("did you mean {}?", quoted.join(" or ")));
        failure.suggestions = near;
    }
    failure
}

/// Extracts the unknown name from a failure.
fn unknown_name<'a>(failure: &'a Failure, queue: Option<&str>) -> Option<Unknown<'a>> {
    let (kind, list) = match failure.reason.as_deref()? {
        "UNKNOWN_QUEUE" => ("queue", "quorate queue list".to_owned()),
        "UNKNOWN_SUBSCRIPTION" => (
            "subscription",
            format!(
                "quorate sub list {}",
                crate::output::terminal::quoted(queue?)
            ),
        ),
        "UNKNOWN_MEMBER" => ("member", "quorate cluster status".to_owned()),
        _ => return None,
    };
    Some(Unknown {
        kind,
        name: failure.details.get(kind)?,
        list,
    })
}

/// Lists the existing names. Returns an empty list on error, so that the original failure is still
/// reported.
async fn list_names(unknown: &Unknown<'_>, options: &Options, queue: Option<&str>) -> Vec<String> {
    let Ok(client) = options.client_with_max_timeout(LIST_TIMEOUT) else {
        return Vec::new();
    };
    match (unknown.kind, queue) {
        ("queue", _) => {
            let queues = client.queues().list().await.unwrap_or_default();
            queues.into_iter().map(|queue| queue.name).collect()
        }
        ("subscription", Some(queue)) => {
            let subs = client.subscriptions(queue).list().await.unwrap_or_default();
            subs.into_iter().map(|sub| sub.name).collect()
        }
        _ => {
            let members = client.cluster().members().await.unwrap_or_default();
            members
                .members
                .into_iter()
                .map(|member| member.name)
                .collect()
        }
    }
}

/// The names that are similar to `name`, closest first. A name is similar if it starts with `name`,
/// or differs by at most one edit per three characters.
fn similar_names(name: &str, names: &[String]) -> Vec<String> {
    let asked = name.to_lowercase();
    let length = asked.chars().count();
    let mut found: Vec<(usize, &String)> = names
        .iter()
        .filter_map(|candidate| {
            let other = candidate.to_lowercase();
            let distance = strsim::damerau_levenshtein(&asked, &other);
            let is_similar =
                distance <= (length / 3).max(1) && distance < length.min(other.chars().count());
            let begins = length >= 3 && other.starts_with(&asked);
            (is_similar || begins).then_some((distance, candidate))
        })
        .collect();
    found.sort();
    found
        .into_iter()
        .take(NAMES_MAX)
        .map(|(_, name)| name.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_are_suggested() {
        let names = [
            "orders",
            "order-events",
            "payments",
            "q",
            "orders-2",
            "Orders",
        ]
        .map(str::to_owned);
        assert_eq!(similar_names("ordres", &names), ["Orders", "orders"]);
        assert_eq!(
            similar_names("orders-3", &names),
            ["orders-2", "Orders", "orders"]
        );
        assert_eq!(similar_names("pay", &names), ["payments"]);
        for far in ["nowhere", "x", "", "paying"] {
            assert!(similar_names(far, &names).is_empty(), "{far}");
        }
    }

    #[test]
    fn did_you_mean_hint_takes_the_misspelled_name_from_the_error_details() {
        let mut failure =
            Failure::new("whatever it says", "").with_reason("UNKNOWN_QUEUE", "queue", "ordres");
        assert_eq!(
            unknown_name(&failure, None).map(|unknown| unknown.name),
            Some("ordres")
        );
        failure.append("did you mean \"orders\"?");
        assert_eq!(
            failure.what,
            "whatever it says; did you mean \"orders\"? (UNKNOWN_QUEUE)"
        );
        failure.details = Default::default();
        assert!(
            unknown_name(&failure, None).is_none(),
            "it does not say which"
        );
        assert!(
            unknown_name(&Failure::new("there is no queue \"ordres\"", ""), None).is_none(),
            "no reason"
        );
    }
}
