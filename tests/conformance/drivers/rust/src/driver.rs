//! Runs the conformance suite's commands against the Rust client.

use std::collections::BTreeMap;

use quorate_client::{
    Client, Consumer, Delivery, DeliveryOrder, Error, Producer, QueueSettings, ReceiveError,
    SubscriptionSettings, Working,
};
use serde_json::{Value, json};

use crate::handlers::{self, Jobs};
use crate::wire::{self, Format, Lease, list, number, parse_millis, text};
use crate::workflows;

type Answer = Result<Value, Error>;

pub(crate) struct Driver {
    client: Client,
    producer: Option<Producer<Value, Format>>,
    consumer: Option<Consumer<Value, Format>>,
    worker: Option<Working>,
    held: BTreeMap<Lease, Delivery<Value>>,
    jobs: Jobs,
}

impl Driver {
    pub(crate) fn new(options: &Value) -> Result<Self, Error> {
        let mut builder = Client::builder()
            .endpoints(list(&options["endpoints"]).iter().map(text))
            .namespace(text(&options["namespace"]))
            .timeout(parse_millis(&options["timeout_ms"]).expect("a timeout"));
        if let Some(token) = options["token"].as_str() {
            builder = builder.token(token);
        }
        if let Some(user) = options["user"].as_str() {
            builder = builder.password(user, text(&options["password"]));
        }
        let client = builder.build()?;
        let held = BTreeMap::new();
        let jobs = Jobs::default();
        Ok(Self {
            client,
            producer: None,
            consumer: None,
            worker: None,
            held,
            jobs,
        })
    }

    pub(crate) async fn run(&mut self, command: &Value) -> Answer {
        let queue = wire::open_queue(&self.client, command);
        let lease = || wire::parse_lease(command);
        let wait = || parse_millis(&command["wait_ms"]).expect("a time to wait");
        Ok(match text(&command["op"]) {
            "create" => self.create(command).await?,
            "stats" => {
                let it = self.client.queues().stat(queue.name(), "default").await?;
                json!({ "length": it.length, "ready": it.ready, "leased": it.leased, "parked": it.parked })
            }
            "delete" => self.client.queues().delete(queue.name()).await?.into(),
            "status" => wire::status_to_json(queue.status(text(&command["id"])).await?)?,
            "wait" => wire::status_to_json(queue.wait(text(&command["id"]), wait()).await?)?,
            "cancel" => queue.cancel(text(&command["id"])).await?.into(),
            "get" => {
                let entry = self
                    .client_for(command)
                    .kv()
                    .get(text(&command["key"]))
                    .await?;
                entry
                    .map(|it| json!({ "value": wire::encode_base64(&it.value), "version": it.version }))
                    .into()
            }
            "producer" => {
                let producer = match command["session"].as_str() {
                    Some(session) => queue.producer().session(session),
                    None => queue.producer(),
                };
                self.producer
                    .insert(producer.open().await?)
                    .last_seq()
                    .into()
            }
            "publish" => self.publish(command).await?,
            "send" => {
                for message in list(&command["messages"]) {
                    drop(
                        self.producer
                            .as_ref()
                            .expect("a producer")
                            .send(wire::parse_message(message))
                            .await?,
                    );
                }
                Value::Null
            }
            "consumer" => {
                let consumer = queue
                    .consumer()
                    .subscription(text(&command["subscription"]));
                self.consumer = Some(
                    consumer
                        .credit(number(&command["prefetch"]) as u32)
                        .attach()
                        .await?,
                );
                Value::Null
            }
            "next" => tokio::time::timeout(wait(), self.receive_delivery())
                .await
                .unwrap_or(Ok(Value::Null))?,
            "settle" => {
                // Settling consumes a delivery, so in Rust it is the compiler that rejects a second
                // settle.
                let delivery = self
                    .held
                    .remove(&lease())
                    .ok_or(Error::StaleLease { position: 0 })?;
                delivery.settle(wire::parse_outcome(command)).await?.into()
            }
            "extend" => self.held[&lease()]
                .extend(parse_millis(&command["by_ms"]))
                .await?
                .into(),
            "commit" => self.commit(command).await?,
            "request" => queue.request(wire::parse_message(command), wait()).await?,
            "worker" => {
                self.start_worker(command);
                Value::Null
            }
            "finish" => {
                let handler = self.jobs.lock().remove(&lease()).expect("a running job");
                handler.send(command.clone()).expect("a waiting handler");
                Value::Null
            }
            "close" => self.close().await?,
            "checkout" => self.store_worker(workflows::serve_checkout(&self.client, queue.name())),
            "bank" => self.store_worker(workflows::serve_bank(&self.client, queue.name())),
            _ => workflows::run(&self.client, command).await?,
        })
    }

    fn store_worker(&mut self, worker: Working) -> Value {
        self.worker = Some(worker);
        Value::Null
    }

    fn client_for(&self, command: &Value) -> Client {
        wire::parse_partition(command)
            .map_or_else(|| self.client.clone(), |it| self.client.partition(it))
    }

    async fn create(&self, command: &Value) -> Answer {
        let settings = SubscriptionSettings {
            order: match text(&command["order"]) {
                "total" => DeliveryOrder::Total,
                "key" => DeliveryOrder::Key,
                _ => DeliveryOrder::None,
            },
            lease: parse_millis(&command["lease_ms"]),
            ..Default::default()
        };
        let [partitions, shards] =
            ["partitions", "shards"].map(|it| command[it].as_u64().unwrap_or(0) as u32);
        let queues = self.client.queues();
        let name = text(&command["queue"]);
        let new =
            queues.create_partitioned(name, partitions, shards, settings, QueueSettings::default());
        Ok(new.await?.created.into())
    }

    async fn publish(&self, command: &Value) -> Answer {
        let producer = match &self.producer {
            Some(producer) => producer,
            None => {
                &wire::open_queue(&self.client, command)
                    .producer()
                    .open()
                    .await?
            }
        };
        let mut sent = Vec::new();
        let mut results = Vec::new();
        for message in list(&command["messages"]) {
            sent.push(producer.send(wire::parse_message(message)).await);
        }
        for pending in sent {
            let receipt = async { wire::await_receipt(pending?).await }.await;
            results.push(receipt.unwrap_or_else(|error| wire::error_to_json(&error)));
        }
        Ok(results.into())
    }

    async fn receive_delivery(&mut self) -> Answer {
        let consumer = self.consumer.as_mut().expect("a consumer");
        let delivery = match consumer.next().await.ok_or(Error::Closed("consumer"))? {
            Err(ReceiveError::Undecodable(broken)) => {
                let position = broken.position();
                return broken
                    .park()
                    .await
                    .map(|()| json!({ "undecodable": position }));
            }
            other => other?,
        };
        let described = wire::delivery_to_json(&delivery);
        self.held
            .insert((delivery.partition(), delivery.token), delivery);
        Ok(described)
    }

    async fn commit(&self, command: &Value) -> Answer {
        let empty = self.client_for(command).transaction();
        let tx = list(&command["steps"])
            .iter()
            .fold(empty, |tx, step| match text(&step["op"]) {
                "ack" => tx.ack(&self.held[&wire::parse_lease(step)]),
                _ => wire::add_operation(&self.client, tx, step),
            });
        wire::commit(tx).await
    }

    fn start_worker(&mut self, command: &Value) {
        let worker = wire::open_queue(&self.client, command).worker();
        let jobs = self.jobs.clone();
        let worker = worker
            .concurrency(number(&command["concurrency"]) as usize)
            .prefetch(number(&command["prefetch"]) as u32)
            .session_timeout(
                parse_millis(&command["session_timeout_ms"]).expect("a session timeout"),
            );
        let worker = parse_millis(&command["timeout_ms"])
            .into_iter()
            .fold(worker, quorate_client::Worker::timeout);
        let worker = match text(&command["on_conflict"]) {
            "retry" => worker.on_conflict(quorate_client::OnConflict::Retry),
            _ => worker,
        };
        self.worker = Some(match command["saga_next"].as_str().map(str::to_owned) {
            Some(next) => worker.start(move |job| handlers::saga_step(next.clone(), job)),
            None if command["stubborn"] == true => {
                worker.start(move |job| handlers::handle_ignoring_cancellation(jobs.clone(), job))
            }
            None => worker.start(move |job| handlers::handle_as_commanded(jobs.clone(), job)),
        });
    }

    async fn close(&mut self) -> Answer {
        if let Some(worker) = self.worker.take() {
            worker.stop().await?;
        }
        if let Some(producer) = self.producer.take() {
            producer.close().await?;
        }
        if let Some(consumer) = self.consumer.take() {
            consumer.detach().await?;
        }
        Ok(Value::Null)
    }
}
