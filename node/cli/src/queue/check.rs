//! Shows a queue's warnings. They concern its forward rules, its routes, or messages that still
//! wait to be forwarded.

use quorate_client::{Client, Error};
use tokio::time::timeout;

use super::restored;
use crate::output::warn;
use crate::partition::{LOOKUP_MAX, Part, call_each, count_partitions, list_text};

/// Prints a queue's warnings to standard error. They are only advice, so a failure to fetch them is
/// ignored.
pub(crate) async fn print_warnings(client: &Client, name: &str) {
    fetch_warnings(client, name)
        .await
        .unwrap_or_default()
        .iter()
        .for_each(|warning| warn(warning));
}

/// Fetches a queue's warnings. The counts in a warning are per partition, so each warning names the
/// partitions that it applies to.
pub(super) async fn fetch_warnings(client: &Client, name: &str) -> Result<Vec<String>, Error> {
    let partitions = count_partitions(client, name).await?;
    if partitions == 0 {
        return Ok(client.queues().check(name).await?.warnings);
    }
    let parts = Part::all(client, partitions);
    let ask = async |client: &Client| match timeout(LOOKUP_MAX, client.queues().check(name)).await {
        Ok(Ok(check)) => Ok(check.warnings),
        Ok(Err(error)) if restored::is_unknown_queue(&error) => {
            Ok(vec![restored::missing_queue_text(name, partitions)])
        }
        _ => Ok(vec![
            "no answer; `quorate shard list` shows the state of the shards".to_owned(),
        ]),
    };
    let mut found: Vec<(String, Vec<u32>)> = Vec::new();
    for (number, warnings) in (0..).zip(call_each(&parts, ask).await) {
        let own = format!("partition {number}: ");
        for warning in warnings.unwrap_or_else(|down| {
            vec![format!(
                "{}; {}",
                down.what.trim_start_matches(&own),
                down.action
            )]
        }) {
            match found.iter_mut().find(|(known, _)| *known == warning) {
                Some((_, numbers)) => numbers.push(number),
                None => found.push((warning, vec![number])),
            }
        }
    }
    let line = |(warning, numbers): (String, Vec<u32>)| {
        format!(
            "{}{}: {warning}",
            if numbers.len() > 1 { "each of " } else { "" },
            list_text(&numbers)
        )
    };
    Ok(found.into_iter().map(line).collect())
}
