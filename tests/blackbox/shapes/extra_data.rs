//! Adds the data that some JSON keys need in order to appear.

use bytes::Bytes;
use quorate_client::{Message, REPLY_TO};

use crate::harness::{Cluster, Command, QUORATE, poll_until, runtime, s};

/// A script that adds what the fixture lacks, such as priorities, failures, gaps and many parked
/// messages.
const EXTRA_DATA_SCRIPT: &str = r#"
quorate() { "$QUORATE" "$@" >/dev/null; }
for queue in gap later many others bytes asked copies; do quorate queue create $queue; done
quorate sub create bytes other
quorate queue create ranked --priorities
quorate sub create ranked other
quorate queue create traced --trace 1MiB
quorate publish traced one
quorate queue create held --order key --lease 1h
quorate queue create failed --order key --backoff 1h..1h
quorate publish ranked first --priority 9
quorate receive ranked --count 1 --park
for queue in many others; do
    seq 1 3 | quorate publish $queue --file -
    quorate receive $queue --count 3 --park
done
quorate publish later m --id one --delay 1h --ttl 1h
quorate publish gap first
quorate publish gap cancelled --delay 1h
quorate publish gap last
quorate delayed cancel gap 2
for body in 1 2; do quorate publish held $body --key k; done
quorate queue create stuck --order key --max-attempts 1 --on-exhausted park-key
for body in 1 2; do quorate publish stuck $body --key k; done
quorate receive stuck --count 1 --park
quorate queue create limited --keep-status 1h --rate 9/1m --burst 5 --max-concurrency 1 --limit-per tenant --lease 1h
for id in 1 2; do quorate publish limited x --id $id --header tenant=a; done
quorate namespace create wide
export QUORATE_NAMESPACE=wide
quorate queue create split --partitions 2 --shards 1 --trace 1MiB --route split
quorate queue create copies
quorate sub create split idle --filter none
for id in 1 2 3 4; do quorate publish split x --id $id --partition 1; done
for body in 5 6; do quorate publish split $body --delay 1h --partition 1; done
quorate receive split --count 3 --park --partition 1
quorate kv put key value --partition 1
"#;

pub(super) fn add_extra_data(cluster: &Cluster) -> impl Sized {
    crate::storage::convert::unpack_old_cluster("stopped", cluster.dir());
    Command::of("sh", &cluster.endpoints(), &["-e", "-c", EXTRA_DATA_SCRIPT])
        .env("QUORATE", QUORATE.as_ref())
        .run()
        .ok();
    let client = cluster.client(s(30));
    let runtime = runtime();
    let no_text = || Bytes::from_static(&[0xff, 0xfe]);
    runtime.block_on(async {
        for queue in ["bytes", "failed"] {
            let producer = client
                .raw_queue(queue)
                .producer()
                .open()
                .await
                .expect("a producer");
            let message = Message::new(no_text()).key(no_text());
            producer
                .send(message)
                .await
                .expect("room in the window")
                .await
                .expect("a receipt");
        }
        client
            .transaction()
            .put("bytes", no_text())
            .commit()
            .await
            .expect("a key is written");
    });
    cluster
        .quorate(&["receive", "bytes", "--count", "1", "--park"])
        .ok();
    cluster
        .quorate(&[
            "receive", "failed", "--count", "1", "--retry", "--reason", "why",
        ])
        .ok();
    let asked = client.clone();
    let answers = runtime.spawn(async move {
        let mut consumer = asked
            .raw_queue("asked")
            .consumer()
            .attach()
            .await
            .expect("a consumer");
        while let Some(question) = consumer.next().await {
            let question = question.expect("a delivery");
            let (_, key) = question
                .meta
                .headers
                .iter()
                .find(|(name, _)| name == REPLY_TO)
                .expect("a key");
            let key = std::str::from_utf8(key).expect("a text");
            let answer = if question.value.is_empty() {
                Bytes::from("yes")
            } else {
                no_text()
            };
            asked
                .transaction()
                .ack(&question)
                .put(key, answer)
                .commit()
                .await
                .expect("an answer");
        }
    });
    let held = runtime.block_on(async {
        let consumer = client.raw_queue("held").consumer().name("worker").credit(1);
        let mut consumer = consumer.attach().await.expect("a consumer");
        let delivery = consumer.next().await.expect("no end").expect("a delivery");
        (consumer, delivery)
    });
    let at_limit = runtime
        .block_on(client.raw_queue("limited").consumer().attach())
        .expect("a consumer");
    let split = client.in_namespace("wide").raw_queue("split");
    let sessions = runtime.block_on(async {
        let consumer = split
            .consumer()
            .subscription("idle")
            .attach()
            .await
            .expect("a consumer");
        (consumer, split.producer().open().await.expect("a producer"))
    });
    poll_until("the limit to be reached", s(10), || {
        (cluster.stat("limited", "leased") == 1).then_some(())
    });
    (runtime, held, at_limit, answers, sessions)
}
