//! Pins the keys and types of every subcommand's JSON output.
//!
//! A key that ends in `?` is optional, but must appear in at least one object of that subcommand. A
//! type that ends in `|null` is nullable.

mod extra_data;
mod partitioned;
#[path = "../released/check.rs"]
mod released;
mod shape;
mod workflows;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use self::extra_data::add_extra_data;
use self::partitioned::PARTITIONED;
use self::shape::{BINDING, STAT, Shape};
use crate::fixture;
use crate::harness::{Cluster, pages_with, runtime, s};

/// The settings of a subscription.
const SETTINGS: &str = "order:text lease_ms:number backoff_first_ms:number backoff_last_ms:number jitter_percent:number \
                        max_attempts:number max_deaths:number auto_ack:bool on_exhausted?:text max_lag?:number on_lag?:text \
                        per_key_inflight?:number filter?:text filter_headers?:texts forward?:@forward";
/// The options of a subscription.
const LIMITS: &str = "keep_status_ms?:number rate?:number rate_period_ms?:number burst?:number max_concurrency?:number limit_per?:text";
/// The keys that a queue adds to those of its default subscription.
const QUEUE: &str = "name:text ttl_ms:number priorities:bool max_length:number max_bytes:number on_full:text trace_bytes:number retain:@retain \
                     routes:list-text created_at:time";
/// A delivered or read message.
const MESSAGE: &str = "position:number key?:text|null key_base64?:text body?:text body_base64?:text headers:texts \
                       published_at:time id?:text subject?:text priority?:number";
const BENCH: &str = "work:text messages:number seconds:number msgs_per_second:number mb_per_second:number errors:number \
                     verified:bool";
const USER: &str = "name:text has_password:bool tokens:@tokens grants:@grants";
const NAMESPACE: &str = "name:text queues:number subscriptions:number consumers:number producers:number keys:number \
                         idempotency_keys:number bytes:number quotas:@quotas shard:number";
const ENTRY: &str = "key:text version:number value?:text value_base64?:text expires_at?:time";
/// A schedule.
const SCHEDULE: &str = "name:text queue:text cron:text time_zone:text skip_missed:bool next_at:text last_at:text|null key:text body:text \
                        problem?:text";

/// A subcommand, the shape of its JSON objects, and commands that together show every key.
type Pinned = (&'static str, String, &'static [&'static str]);

fn pinned_subcommands() -> Vec<Pinned> {
    // Creating the first user turns on authentication, so the user commands come last.
    let before = [
        queue_shapes(),
        subscription_shapes(),
        message_shapes(),
        parked_and_delayed_shapes(),
        other_shapes(),
    ]
    .concat();
    let mut all = [
        before,
        operations_shapes(),
        exchange_shapes(),
        namespace_shapes(),
        workflows::shapes(),
        user_shapes(),
    ]
    .concat();
    for (verb, keys, _) in PARTITIONED {
        let (_, shape, _) = all
            .iter_mut()
            .find(|(known, ..)| known == verb)
            .expect("a pinned verb");
        *shape = join_keys(&[shape, keys]);
    }
    all
}

#[test]
fn json_output_keeps_every_key_from_earlier_releases() {
    let lines = pinned_subcommands()
        .into_iter()
        .flat_map(|(verb, shape, _)| Shape::read(&shape).lines(verb));
    released::assert_kept("json", lines);
}

fn join_keys(parts: &[&str]) -> String {
    parts.join(" ")
}

fn queue_shapes() -> Vec<Pinned> {
    vec![
        (
            "queue create",
            join_keys(&[SETTINGS, QUEUE, "created:bool"]),
            &[
                "queue create plain",
                "queue create newest --retain latest-per-key --label a=b",
                "queue create full --order key --max-attempts 3 --max-lag 9 --filter a.> --filter-header a=b --forward exhausted,parked,expired,dropped=plain",
            ],
        ),
        (
            "queue list",
            join_keys(&[SETTINGS, QUEUE, "stat?:@stat"]),
            &["queue list"],
        ),
        (
            "queue show",
            join_keys(&[
                SETTINGS,
                QUEUE,
                LIMITS,
                "stat:@stat consumers:number compression:text options?:@options",
                "workflow:bool keep_runs_ms:number journal_entries:number journal_bytes:number",
                "schema_id:number schema_prefix:bool",
            ]),
            &[
                "queue show newest",
                "queue show orders",
                "queue show full",
                "queue show limited",
            ],
        ),
        (
            "queue update",
            "name:text updated:bool".into(),
            &["queue update orders --ttl 1h"],
        ),
        (
            "queue purge",
            "name:text purged:bool".into(),
            &["queue purge payments"],
        ),
        (
            "queue delete",
            "name:text deleted:bool".into(),
            &["queue delete shipping"],
        ),
    ]
}

fn subscription_shapes() -> Vec<Pinned> {
    vec![
        (
            "sub create",
            join_keys(&[SETTINGS, "queue:text name:text created:bool"]),
            &[
                "sub create orders plain",
                "sub create orders full --order key --max-attempts 3 --max-lag 9 --filter a.> --filter-header a=b --forward exhausted,parked,expired,dropped=plain",
            ],
        ),
        (
            "sub list",
            join_keys(&[SETTINGS, "name:text paused:bool revision:number stat:@stat"]),
            &["sub list orders"],
        ),
        (
            "sub show",
            join_keys(&[
                SETTINGS,
                LIMITS,
                "name:text paused:bool revision:number stat:@stat consumers:number acknowledged:number failed:number expired:number discarded:number dropped:number forwarded:number not_forwarded:number",
            ]),
            &[
                "sub show orders billing",
                "sub show orders full",
                "sub show limited default",
            ],
        ),
        (
            "sub update",
            "queue:text name:text revision:number".into(),
            &["sub update orders plain --lease 1m"],
        ),
        (
            "sub pause",
            "queue:text name:text paused:bool".into(),
            &["sub pause orders plain"],
        ),
        (
            "sub resume",
            "queue:text name:text resumed:bool".into(),
            &["sub resume orders plain"],
        ),
        (
            "sub seek",
            "queue:text name:text position:number".into(),
            &["sub seek orders plain --to 3"],
        ),
        (
            "sub delete",
            "queue:text name:text deleted:bool".into(),
            &["sub delete orders plain"],
        ),
    ]
}

fn message_shapes() -> Vec<Pinned> {
    vec![
        (
            "publish",
            "published:number duplicates:number first_position:number last_position:number seconds:number"
                .into(),
            &["publish orders hello", "publish ranked first --priority 9"],
        ),
        ("route", "queue:text position:number duplicate:bool".into(), &["route orders.eu.created hello"]),
        (
            "receive",
            join_keys(&[MESSAGE, "attempt:number token:number"]),
            &[
                "receive orders --sub audit --wait 300ms",
                "receive bytes --sub other --count 1",
                "receive ranked --sub other --count 1",
            ],
        ),
        (
            "peek",
            join_keys(&[
                MESSAGE,
                "state:text with_key?:bool attempt:number token?:number consumer?:text due_at?:time at?:time ttl?:text failures?:list-@failure",
            ]),
            &[
                "peek later",
                "peek orders",
                "peek orders --sub billing",
                "peek bytes",
                "peek ranked",
                "peek held --state leased",
                "peek stuck",
            ],
        ),
        ("signal", "outcome:text".into(), &["signal paid 1"]),
        ("request", "answer?:text answer_base64?:text".into(), &["request asked", "request asked bytes"]),
        (
            "copy",
            "copied:number duplicates:number position:number".into(),
            &["copy bytes copies", "copy bytes copies"],
        ),
        ("read", join_keys(&[MESSAGE, "missing?:list-@range at?:time ttl?:text"]), &["read later", "read orders", "read bytes", "read gap", "read ranked"]),
        (
            "explain",
            "kind:text since?:time position?:number key?:text key_base64?:text consumer?:text until?:time count?:number header?:text limit?:number"
                .into(),
            &["explain orders", "explain held", "explain failed", "explain bytes", "explain limited"],
        ),
        (
            "consumers",
            "name:text connected:bool leased:number leased_bytes:number credit:number credit_bytes:number \
             session_timeout_ms:number"
                .into(),
            &["consumers held"],
        ),
        (
            "producers",
            "name:text epoch:number last_seq:number acked_seq:number used_at:time ttl_ms:number".into(),
            &["producers"],
        ),
    ]
}

fn parked_and_delayed_shapes() -> Vec<Pinned> {
    vec![
        (
            "parked list",
            join_keys(&[MESSAGE, "state:text with_key?:bool attempt:number failures?:list-@failure"]),
            &["parked list orders", "parked list bytes", "parked list ranked", "parked list stuck"],
        ),
        (
            "parked redrive",
            "messages:number would_be?:text job?:number".into(),
            &["parked redrive bytes --dry-run", "parked redrive many --rate 1"],
        ),
        (
            "parked discard",
            "messages:number would_be?:text job?:number".into(),
            &["parked discard orders --dry-run", "parked discard others --rate 1"],
        ),
        (
            "parked move",
            "messages:number would_be?:text".into(),
            &["parked move others copies --dry-run", "parked move others copies"],
        ),
        (
            "message status",
            "position:number state:text attempt:number published_at:time due_at:time|null outcome:text|null \
             finished_at:time|null failures:list-@failure consumer:text stack:text progress:text result:text"
                .into(),
            &["message status limited 2", "message status later one"],
        ),
        ("message cancel", "queue:text id:text cancelled:bool".into(), &["message cancel limited 2"]),
        (
            "delayed cancel",
            "queue:text position?:number id?:text cancelled:bool".into(),
            &["delayed cancel orders 7", "delayed cancel orders --id remind-8"],
        ),
        (
            "delayed reschedule",
            "queue:text position?:number id?:text rescheduled:bool".into(),
            &["delayed reschedule later 1 --delay 1h", "delayed reschedule later --id one --delay 2h"],
        ),
    ]
}

fn other_shapes() -> Vec<Pinned> {
    vec![
        ("transact", "positions:list-number versions:list-number".into(), &["transact --publish orders=m --put order/9=v"]),
        ("schedule create", SCHEDULE.into(), &["schedule create often orders m --cron @hourly", "schedule create keyless newest m --cron @hourly"]),
        ("schedule list", SCHEDULE.into(), &["schedule list"]),
        ("schema register", "subject:text version:number id:number".into(), &["schema register s {dir}/schema.json"]),
        ("schema check", "subject:text compatible:bool new_subject:bool".into(), &["schema check s {dir}/schema.json"]),
        ("schema compatibility", "subject:text|null compatibility:text|null".into(), &["schema compatibility default", "schema compatibility full --subject s"]),
        ("schema list", "subject:text compatibility:text version:number id:number deleted:bool".into(), &["schema list"]),
        ("schema show", "subject:text|null version:number|null id:number format:text references:list-object schema:text".into(), &["schema show s", "schema show --id 1"]),
        ("schema delete", "subject:text versions:list-number permanent:bool".into(), &["schema delete s"]),
        ("schedule delete", "name:text".into(), &["schedule delete often"]),
        ("kv put", "key:text version:number".into(), &["kv put order/3 v --ttl 1h"]),
        ("kv get", ENTRY.into(), &["kv get order/1", "kv get order/3", "kv get bytes"]),
        ("kv list", ENTRY.into(), &["kv list"]),
        ("kv wait", ENTRY.into(), &["kv wait order/1", "kv wait order/3", "kv wait bytes", "kv wait gone --since 1 --for 1s"]),
        ("kv delete", "key:text version:number".into(), &["kv delete order/2"]),
        ("stat", join_keys(&[STAT, "stored_bytes:number"]), &["stat orders"]),
        (
            "cluster status",
            "name:text id:number shard:number role:text term:number|null last:number|null committed:number|null applied:number|null \
             flushed:number|null digest:text|null client_addr:text disk_free:number|null room:number|null reserve:number|null \
             disk:text|null log_stalled_ms:number|null voter:bool drained:bool|null clock_ahead_ms:number|null \
             data_loss_epoch:number|null state_bytes:number|null state_free_bytes:number|null"
                .into(),
            &["cluster status"],
        ),
        (
            "cluster version",
            "name:text id:number reads_from:number reads_to:number writes:number active:number".into(),
            &["cluster version"],
        ),
        (
            "cluster recover plan",
            "name:text id:number voter:bool answers:bool last_term:number|null last:number|null longest:bool".into(),
            &["cluster recover plan"],
        ),
        ("cluster transfer-leader", "leader:text".into(), &["cluster transfer-leader"]),
        ("cluster drain", "drained:text leads:bool".into(), &["cluster drain n2"]),
        ("cluster undrain", "undrained:text".into(), &["cluster undrain n2"]),
        ("cluster shrink", "removed:list-text".into(), &["cluster shrink --to 3"]),
        ("health", "ok:bool problems:list-text".into(), &["health"]),
        (
            "shard list",
            "shard:number state:text leader:text|null nodes:list-text tolerance:number state_bytes:number \
             namespaces:list-text from:text|null to:text|null lag_entries:number".into(),
            &["shard list"],
        ),
        ("shard split", "shard:number|null moved:bool".into(), &["shard split --cancel"]),
        ("cluster voters", "voters:number|null members:list-text".into(), &["cluster voters"]),
        ("cluster rebalance", "paused:bool moving:list-@move planned:list-@move load?:@load new_shards?:list-number".into(), &["cluster rebalance --dry-run", "cluster rebalance --split"]),
        ("cluster remove", "removed:text".into(), &["cluster remove n2"]),
        ("bench publish", join_keys(&[BENCH, "confirm_us:@percentiles"]), &["bench publish --seconds 1 --warmup 0 --producers 2"]),
        (
            "bench pipeline",
            join_keys(&[BENCH, "confirm_us:@percentiles end_to_end_us:@percentiles"]),
            &["bench pipeline --seconds 1 --warmup 0 --producers 2 --consumers 2"],
        ),
        (
            "bench transact",
            join_keys(&[BENCH, "confirm_us:@percentiles end_to_end_us:@percentiles commit_us:@percentiles"]),
            &["bench transact --seconds 1 --warmup 0 --producers 2 --consumers 2"],
        ),
        ("bench receive", BENCH.into(), &["bench receive --messages 500 --producers 2 --consumers 2"]),
    ]
}

fn operations_shapes() -> Vec<Pinned> {
    let backup = "cluster_id:text index:number time:time version:number program:text digest:text rows:number bytes:number shards:number";
    let upgrade = "state:text active:number target:number behind:list-text";
    vec![
        ("cluster backup", backup.into(), &["cluster backup {dir}/backup"]),
        ("backup verify", backup.into(), &["backup verify {dir}/backup"]),
        (
            "cluster restore",
            "name:text cluster_id:text former_cluster_id:text index:number time:time".into(),
            &["cluster restore {dir}/backup --data-dir {dir}/restored"],
        ),
        (
            "cluster convert",
            "name:text cluster_id:text former_cluster_id:text index:number time:time".into(),
            &["cluster convert {dir}/old/n1 {dir}/old/n2 --data-dir {dir}/converted"],
        ),
        (
            "inspect",
            "name:text id:number cluster_id:text first:number last:number last_term:number committed:number time:time \
             in_transit:number subscriptions:list-@inspected"
                .into(),
            &["inspect {dir}/restored"],
        ),
        ("debug bundle", "file:text missing:list-text".into(), &["debug bundle {dir}/bundle.tar"]),
        ("cluster compact", "name:text shard:number freed_bytes:number".into(), &["cluster compact n1"]),
        ("cluster scrub", "name:text shard:number checked_bytes:number".into(), &["cluster scrub n1 --rate 0"]),
        ("cluster upgrade status", upgrade.into(), &["cluster upgrade status"]),
        ("cluster upgrade finalize", upgrade.into(), &["cluster upgrade finalize"]),
    ]
}

fn exchange_shapes() -> Vec<Pinned> {
    let imported = "exchanges:number queues:number bindings:number policies:number";
    let policy = "name:text pattern:text apply-to:text priority:number definition:object";
    let exchange = "name:text kind:text auto_delete:bool internal:bool delays:bool alternate:text|null labels:texts";
    vec![
        ("amqp import", imported.into(), &["amqp import {dir}/amqp"]),
        ("amqp policies", policy.into(), &["amqp policies"]),
        (
            "amqp delete-policy",
            "name:text changed:number".into(),
            &["amqp delete-policy short"],
        ),
        (
            "exchange create",
            "name:text".into(),
            &["exchange create x"],
        ),
        ("exchange list", exchange.into(), &["exchange list"]),
        (
            "exchange bind",
            "name:text".into(),
            &["exchange bind x mail"],
        ),
        ("exchange show", BINDING.into(), &["exchange show x"]),
        (
            "exchange unbind",
            "name:text".into(),
            &["exchange unbind x mail"],
        ),
        (
            "exchange delete",
            "name:text".into(),
            &["exchange delete x"],
        ),
    ]
}

fn namespace_shapes() -> Vec<Pinned> {
    vec![
        (
            "namespace create",
            "name:text".into(),
            &["namespace create shop --max-queues 9"],
        ),
        (
            "namespace update",
            "name:text".into(),
            &["namespace update shop --max-bytes 1GiB"],
        ),
        ("namespace show", NAMESPACE.into(), &["namespace show shop"]),
        ("namespace list", NAMESPACE.into(), &["namespace list"]),
        (
            "namespace delete",
            "name:text".into(),
            &["namespace delete shop"],
        ),
    ]
}

fn user_shapes() -> Vec<Pinned> {
    vec![
        (
            "user create",
            "token?:text name?:text token_file?:text".into(),
            &[
                "user create ada --admin --token laptop",
                "user create shop",
                "user create ben --token t --to {dir}/ben.token",
            ],
        ),
        (
            "token create",
            "token?:text token_file?:text".into(),
            &["token create shop a --ttl 9d", "token create shop b --to {dir}/shop.token"],
        ),
        ("grant add", "name:text".into(), &["grant add shop peek,consume a*"]),
        ("grant remove", "name:text".into(), &["grant remove shop peek a*"]),
        ("user list", USER.into(), &["user list"]),
        (
            "audit",
            "shard:number number:number at:time user:text token:text act:text namespace:text subject:text done:bool"
                .into(),
            &["audit"],
        ),
        (
            "trace",
            "at:time event:text subscription:text consumer:number token:number attempt:number name:text \
             user:text reason:text"
                .into(),
            &["trace traced 1"],
        ),
        ("whoami", join_keys(&[USER, "token:text|null"]), &["whoami"]),
        ("can", "can:bool".into(), &["can shop consume abc"]),
        (
            "user password",
            "name:text".into(),
            &["user password ada --new-password {dir}/pw", "user password shop"],
        ),
        ("login", "token_file:text".into(), &["login --user ada --password-file {dir}/pw"]),
        ("context add", "name:text".into(), &["context add other"]),
        ("context use", "name:text".into(), &["context use other"]),
        (
            "context list",
            "name:text used:bool endpoint:text|null token_file:text|null".into(),
            &["context list"],
        ),
        ("context remove", "name:text".into(), &["context remove other"]),
        ("token revoke", "name:text".into(), &["token revoke shop a"]),
        ("user delete", "name:text".into(), &["user delete shop"]),
    ]
}

/// Fails for a subcommand whose output is not pinned here, and for a pinned one that no longer
/// exists.
#[test]
fn every_json_command_has_a_pinned_schema() {
    let found: BTreeSet<String> = pages_with("output")
        .iter()
        .map(|page| page.verb.join(" "))
        .collect();
    let mut pinned: BTreeSet<String> = pinned_subcommands()
        .iter()
        .map(|(verb, _, _)| (*verb).to_owned())
        .collect();
    // A healthy cluster rejects this command, so `lost_majority.rs` checks its output.
    pinned.insert("cluster recover apply".into());
    // `shard show` has the same output as `cluster status`. The tests in `shards/` check the other
    // three.
    pinned.extend(["shard show", "shard move", "shard unpin", "shard refound"].map(Into::into));
    // `definitions.rs` checks the output of these commands.
    pinned.extend(["export".into(), "import".into()]);
    // This command prints the workflow run's own result, which has no fixed shape.
    pinned.insert("workflow result".into());
    // `user_chaos.rs` checks this command's output.
    pinned.insert("chaos".into());
    // `tests/kafka/protocol` checks the output of these commands.
    pinned.extend(["groups".into(), "transactions".into()]);
    // `tests/relays` checks the output of `outbox init`. The other two print only logs.
    pinned.extend(["outbox init", "outbox run", "push"].map(Into::into));
    assert_eq!(found, pinned);
}

#[test]
fn json_output_matches_the_pinned_keys_and_types() {
    let cluster = Cluster::start(3, &[]);
    runtime().block_on(fixture::reset(&cluster.client(s(30))));
    let _held = add_extra_data(&cluster);
    runtime().block_on(fixture::add_runs(&cluster.client(s(30))));
    let mut wrong = Vec::new();
    let mut token = None::<PathBuf>;
    let dir = cluster.dir().to_str().expect("a path in UTF-8");
    cluster.file(
        "amqp",
        r#"{"queues":[{"name":"mail","durable":true}],
        "policies":[{"name":"short","pattern":"^mail$","definition":{"max-length":9}}]}"#,
    );
    cluster.file("schema.json", "{}");
    let pw = cluster.file("pw", "correct horse\n");
    fs::set_permissions(pw, fs::Permissions::from_mode(0o600)).expect("a mode");
    for (verb, shape, commands) in pinned_subcommands() {
        let shape = Shape::read(&shape);
        let mut seen = BTreeSet::new();
        let partitioned = PARTITIONED.iter().filter(|(of, ..)| *of == verb);
        let partitioned = partitioned.map(|(_, _, command)| format!("{command} --namespace wide"));
        for command in commands.iter().map(ToString::to_string).chain(partitioned) {
            let command = command.replace("{dir}", dir);
            let args: Vec<&str> = command.split(' ').chain(["-o", "json"]).collect();
            let asked = cluster.command(&args).env("XDG_CONFIG_HOME", cluster.dir());
            let lines = match &token {
                Some(token) => asked.env("QUORATE_TOKEN_FILE", token).run().ok().lines(),
                None => asked.run().ok().lines(),
            };
            if let (None, Some(first)) = (
                &token,
                lines.first().and_then(|line| line["token"].as_str()),
            ) {
                let path = cluster.dir().join("ada.token");
                fs::write(&path, first).expect("a file");
                fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("a mode");
                token = Some(path);
            }
            if lines.is_empty() {
                wrong.push(format!("{command}: no object"));
            }
            for line in &lines {
                seen.extend(
                    line.as_object()
                        .into_iter()
                        .flat_map(|object| object.keys().cloned()),
                );
                wrong.extend(
                    shape
                        .problems(line)
                        .into_iter()
                        .map(|problem| format!("{command}: {problem}: {line}")),
                );
            }
        }
        let never = shape.keys().filter(|key| !seen.contains(*key));
        wrong.extend(never.map(|key| format!("{verb}: no command shows {key}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
