//! Makes a random call to the `Topology` API, which declares, lists and removes exchanges, bindings
//! and queues.

use std::time::Duration;

use quorate_client::{
    Binding, DeadLetter, Exchange, ExchangeKind, OnFull, QueueOptions, QueueSettings, ReadyLimit,
};

use crate::history::{Answer, Call};
use crate::seed::Rng;
use crate::workload::context::Cx;

pub(crate) const QUEUES: [&str; 3] = ["model-routed", "model-routed: é", "model-routed/2"];
pub(crate) const EXCHANGES: [&str; 4] = ["amq.topic", "amq.fanout", "one", "two"];
pub(crate) const KEYS: [&str; 3] = ["a", "a.b", "c.b"];

pub(crate) async fn call(cx: &Cx, queue: &str, rng: &mut Rng) -> Result<(), Answer> {
    let topology = cx.client.topology();
    let name = *rng.pick(&EXCHANGES);
    let other = *rng.pick(&EXCHANGES);
    let mut binding = Binding::new(name, queue, *rng.pick(&["#", "a", "*.b"]));
    if rng.percent(20) {
        binding.target = other.into();
        binding.to_exchange = true;
    }
    binding
        .labels
        .extend(rng.percent(10).then(|| ("x-team".into(), "a".into())));
    let action = rng.below(28);
    let call = match action {
        0..=6 => Call::DeclareQueue {
            queue: queue.into(),
        },
        _ => Call::Manage {
            queue: queue.into(),
            verb: "topology",
        },
    };
    let work = async {
        match action {
            0..=6 => {
                let mut settings = QueueSettings::default();
                let mut options = QueueOptions::default();
                settings.ttl = rng.percent(40).then_some(Duration::from_secs(1));
                settings.max_length = Some(20);
                settings.on_full = Some(*rng.pick(&[OnFull::DropOldest, OnFull::Reject]));
                options.auto_delete = rng.percent(20);
                options.expires = rng.percent(40).then_some(Duration::from_secs(3));
                options.key_header = rng.percent(30).then(String::new);
                options.dead_letter = Some(DeadLetter {
                    exchange: other.into(),
                    routing_key: None,
                });
                options.ready_limit = rng.percent(30).then(ReadyLimit::default);
                options.single_active = rng.percent(15);
                match rng.percent(15) {
                    true => topology.replace_options(queue, options).await,
                    false => topology.declare_queue(queue, settings, options).await,
                }
            }
            7..=10 => {
                let mut exchange = Exchange::new(
                    name,
                    *rng.pick(&[ExchangeKind::Direct, ExchangeKind::Headers]),
                );
                exchange.auto_delete = rng.percent(30);
                exchange.alternate = rng.percent(50).then(|| other.into());
                match rng.percent(15) {
                    true => topology.replace_exchange(exchange).await,
                    false => topology.declare_exchange(exchange).await,
                }
            }
            11 => topology.unbind(binding).await,
            12 => topology.renew_queue(queue).await,
            13 => {
                topology
                    .remove_queue(queue, rng.percent(50), rng.percent(50))
                    .await
            }
            14 => topology.remove_exchange(name, rng.percent(50)).await,
            15 => topology.queue(queue).await.map(drop),
            16 => topology.exchanges().await.map(drop),
            17 => topology.bindings_from(name).await.map(drop),
            _ => topology.bind(binding).await,
        }
    };
    cx.call(call, work, |()| Answer::Done).await
}
