//! The read-only part of RabbitMQ's management API that monitors and autoscalers call, under
//! `/api`.

use axum::Router;
use axum::extract::{RawPathParams, RawQuery};
use axum::response::Response;
use axum::routing::get;
use quorate_machine::reply::Refusal;
use quorate_service::fanout::IfUnavailable;
use quorate_service::fanout::stats::Stats;
use quorate_service::fanout::summaries::{Selection, Sub, Summary};
use quorate_service::{Context, FIRST};
use quorate_terms::names::namespace_of_vhost;
use quorate_terms::routing::{AMQP_DURABLE_LABEL, AMQP_EXCLUSIVE_LABEL, RABBITMQ_VERSION};
use regex_lite::RegexBuilder;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::extract::Caller;
use crate::partitions::{Outcome, declared_queue, summaries};
use crate::problem::{Problem, Result};
use crate::route::Node;

const PAGE_SIZE_DEFAULT: usize = 100;
/// The most queues in a response. Longer lists need pagination.
const QUEUES_MAX: usize = 10_000;
const REGEX_BYTES_MAX: usize = 64 * 1024;

pub fn routes() -> Router<Node> {
    let lists = [
        "/api/queues",
        "/api/queues/",
        "/api/queues/{vhost}",
        "/api/queues/{vhost}/",
    ];
    let router = lists.into_iter().fold(Router::new(), |router, path| {
        router.route(path, get(list_queues))
    });
    router
        .route("/api/overview", get(overview))
        .route("/api/queues/{vhost}/{name}", get(show_queue))
}

/// The query parameters of a queue listing. Other parameters, such as `columns`, are ignored, since
/// in RabbitMQ they only make the response smaller.
#[derive(Deserialize)]
struct Listing {
    page: Option<usize>,
    page_size: Option<usize>,
    #[serde(default)]
    name: String,
    #[serde(default)]
    use_regex: bool,
}

fn path_parameter<'a>(path: &'a RawPathParams, name: &str) -> Option<&'a str> {
    path.iter()
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value)
}

async fn vhost_context(caller: &Caller, vhost: &str) -> Result<Context> {
    Ok(caller
        .service()
        .admit_another(&caller.context, namespace_of_vhost(vhost).into())
        .await?)
}

/// Calls `each` for the visible queues of one virtual host, or of all. If the virtual hosts span
/// several shards, returns false and never calls `each`.
async fn walk_vhosts(
    caller: &Caller,
    vhost: Option<&str>,
    mut each: impl FnMut(&Context, &str, &Sub) + Send,
) -> Result<bool> {
    let mut names = Vec::from_iter(vhost.map(str::to_owned));
    let mut more = vhost.is_none();
    while more {
        let page;
        (page, more) = caller
            .service()
            .namespaces(&caller.context, names.last().map_or("", |it| it), 0)
            .await?;
        names.extend(page.iter().map(|one| one.info.name.clone()));
        if page.iter().any(|one| one.shard != FIRST) {
            return Ok(false);
        }
    }
    for name in names {
        let context = vhost_context(caller, &name).await?;
        let mut visit = |Summary { name, subs, .. }| {
            if let Some(sub) = subs.iter().find(|sub| sub.name == "default") {
                each(&context, &name, sub);
            }
            true
        };
        walk_queues(
            caller,
            &context,
            Selection::after(String::new()),
            &mut visit,
        )
        .await?;
    }
    Ok(true)
}

/// Calls `each` for the queues of the context's virtual host, until `each` returns false.
async fn walk_queues(
    caller: &Caller,
    context: &Context,
    wanted: Selection<'_>,
    each: &mut (dyn FnMut(Summary) -> bool + Send),
) -> Result<()> {
    let mut caller = caller.clone();
    caller.context = context.clone();
    summaries::question(&caller)
        .walk(context, wanted, IfUnavailable::Fail, each)
        .await
}

/// Counts ready messages as the AMQP gateway does: without delayed and parked messages.
fn ready_count(stats: &Stats) -> u64 {
    stats.ready + stats.retrying + stats.unseen
}

fn totals_json(ready: u64, unacknowledged: u64) -> Value {
    json!({ "messages": ready + unacknowledged, "messages_ready": ready, "messages_unacknowledged": unacknowledged })
}

fn message_stats(stats: &Stats) -> Value {
    json!({
        "publish_details": { "rate": stats.published_per_second },
        "ack_details": { "rate": stats.acknowledged_per_second },
        "deliver_get_details": { "rate": stats.acknowledged_per_second + stats.failed_per_second },
    })
}

fn queue_json(context: &Context, name: &str, stat: &Stats) -> Value {
    let mut queue = totals_json(ready_count(stat), stat.leased);
    queue["name"] = name.into();
    queue["vhost"] = if context.namespace() == "default" {
        "/"
    } else {
        context.namespace()
    }
    .into();
    queue["state"] = "running".into();
    queue["consumers"] = stat.consumers.into();
    queue["message_bytes"] = stat.bytes.into();
    queue["message_stats"] = message_stats(stat);
    queue
}

async fn overview(caller: Caller) -> Result<Response> {
    let mut queues = 0_u64;
    let mut sum = Stats::default();
    let add = |_: &Context, _: &str, sub: &Sub| {
        queues += 1;
        sum = sum.plus(sub.stats);
    };
    let has_totals = walk_vhosts(&caller, None, add).await?;
    let mut shown = json!({
        "product_name": "Quorate",
        "product_version": env!("CARGO_PKG_VERSION"),
        "rabbitmq_version": RABBITMQ_VERSION,
        "management_version": RABBITMQ_VERSION,
        "cluster_name": "quorate",
    });
    if has_totals {
        shown["object_totals"] = json!({ "queues": queues, "consumers": sum.consumers });
        shown["queue_totals"] = totals_json(ready_count(&sum), sum.leased);
        shown["message_stats"] = message_stats(&sum);
    }
    caller.json_response(&shown)
}

async fn list_queues(
    caller: Caller,
    path: RawPathParams,
    RawQuery(query): RawQuery,
) -> Result<Response> {
    let query: Listing = serde_urlencoded::from_str(&query.unwrap_or_default())
        .map_err(|why| Problem::field("query", why))?;
    let pattern = if query.use_regex {
        query.name
    } else {
        regex_lite::escape(&query.name)
    };
    let pattern = RegexBuilder::new(&pattern)
        .case_insensitive(true)
        .size_limit(REGEX_BYTES_MAX)
        .build();
    let pattern = pattern.map_err(|why| Problem::field("name", why))?;
    let size = query
        .page
        .map_or(QUEUES_MAX, |_| query.page_size.unwrap_or(PAGE_SIZE_DEFAULT));
    let (Some(before), 1..=QUEUES_MAX) = (query.page.unwrap_or(1).checked_sub(1), size) else {
        return Err(Problem::field(
            "page",
            format!("must be at least 1, and page_size 1 to {QUEUES_MAX}"),
        ));
    };
    let mut items = Vec::new();
    let mut total = 0;
    let mut matching = 0_usize;
    let add = |context: &Context, name: &str, sub: &Sub| {
        total += 1;
        if pattern.is_match(name) {
            items
                .extend((matching / size == before).then(|| queue_json(context, name, &sub.stats)));
            matching += 1;
        }
    };
    if !walk_vhosts(&caller, path_parameter(&path, "vhost"), add).await? {
        return Err(Problem::field(
            "vhost",
            "is required, because the virtual hosts are in several shards",
        ));
    }
    match query.page {
        None if matching > size => Err(Problem::field(
            "page",
            format!("is required for over {size} queues"),
        )),
        None => caller.json_response(&items),
        Some(page) => caller.json_response(&json!({
            "page": page,
            "page_size": size,
            "page_count": matching.div_ceil(size),
            "item_count": items.len(),
            "filtered_count": matching,
            "total_count": total,
            "items": items,
        })),
    }
}

async fn show_queue(caller: Caller, path: RawPathParams) -> Result<Response> {
    let [vhost, name] = ["vhost", "name"].map(|key| path_parameter(&path, key).unwrap_or_default());
    let context = vhost_context(&caller, vhost).await?;
    let service = caller.service();
    let declared = declared_queue(&caller, &context, name).await?;
    let stats = match Outcome::of(service.stat(&context, name, String::new()).await)? {
        Outcome::Done((stat, _)) => {
            Stats::new(&stat, service.current_rates(&context).of(name, "default"))
        }
        Outcome::Partitioned(_) => {
            let mut found = None;
            let mut keep = |queue: Summary| {
                found = queue.subs.into_iter().find(|sub| sub.name == "default");
                false
            };
            // A queue listing returns only the names after a given one. To include `name`, start
            // after `name` minus its last character, which sorts shortly before it.
            let after = name[..name.floor_char_boundary(name.len().saturating_sub(1))].to_owned();
            let wanted = Selection {
                after,
                names: &|it| it == name,
                page_size: 1,
            };
            walk_queues(&caller, &context, wanted, &mut keep).await?;
            let sub = found.ok_or_else(|| Refusal::UnknownSubscription("default".into()))?;
            sub.stats
        }
    };
    let mut shown = queue_json(&context, name, &stats);
    let labels = &declared.options.labels;
    let label = |name| {
        labels
            .iter()
            .find(|label| label.name == name)
            .map(|label| &*label.value)
    };
    shown["type"] = label("x-queue-type").unwrap_or("classic").into();
    shown["durable"] = (label(AMQP_DURABLE_LABEL) != Some("false")).into();
    shown["exclusive"] = label(AMQP_EXCLUSIVE_LABEL).is_some().into();
    shown["auto_delete"] = declared.options.auto_delete.into();
    // Labels are text, but programs expect the numbers and booleans that they declared.
    let typed = |text: &str| match (text.parse::<i64>(), text.parse::<bool>()) {
        (Ok(number), _) => Value::from(number),
        (_, Ok(flag)) => flag.into(),
        _ => text.into(),
    };
    let arguments = labels
        .iter()
        .filter(|label| !label.name.starts_with("amqp."));
    shown["arguments"] = arguments
        .map(|it| (it.name.clone(), typed(&it.value)))
        .collect::<Map<_, _>>()
        .into();
    caller.json_response(&shown)
}
