//! `quorate export`: prints the cluster's definitions as YAML or JSON.

use std::collections::BTreeSet;

use quorate_client::{Client, Reason};

use super::document::Document;
use super::subscription::Subscription;
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_bytes_line, print_json, warn};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Export all namespaces as YAML; defaults and secrets are omitted:
    quorate export > definitions.yaml
  Export as JSON:
    quorate export -o json
")]
pub(crate) struct Args {
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(Args { options }: Args) -> Result<(), Failure> {
    let client = options.connect_to(Needs::All).await?;
    let mut document = Document::fetch(&client, None).await?;
    drop_dead_rules(&client, &mut document).await;
    if document
        .namespaces
        .values()
        .flat_map(|it| it.queues.values())
        .any(|queue| queue.kafka_topic)
    {
        warn("the settings of Kafka topics are not exported; create the topics before an import");
    }
    if options.output == Format::Json {
        return print_json(&serde_json::json!(document));
    }
    let text = serde_saphyr::to_string(&document)
        .map_err(|why| Failure::new(why.to_string(), "use -o json"))?;
    print_bytes_line(text.strip_suffix('\n').unwrap_or(&text).as_bytes())
}

/// Drops forward rules whose target queue was deleted. They forward nothing, and an import would
/// reject them.
async fn drop_dead_rules(client: &Client, document: &mut Document) {
    for (space, namespace) in &mut document.namespaces {
        let names: BTreeSet<String> = namespace.queues.keys().cloned().collect();
        for (name, queue) in &mut namespace.queues {
            for (sub, Subscription { forward, .. }) in &mut queue.subscriptions {
                let rules = [
                    &mut forward.exhausted,
                    &mut forward.parked,
                    &mut forward.expired,
                    &mut forward.dropped,
                ];
                for rule in rules {
                    let Some(to) = rule.as_ref().filter(|to| !names.contains(*to)) else {
                        continue;
                    };
                    // The target may exist but be hidden from this user.
                    let shown = client.in_namespace(space).queues().show(to).await;
                    if shown.is_err_and(|error| error.reason() == Some(&Reason::UnknownQueue)) {
                        warn(&format!(
                            "omitted the rule from {space}/{name}/{sub} to {to}, which does not exist"
                        ));
                        *rule = None;
                    }
                }
            }
        }
    }
}
