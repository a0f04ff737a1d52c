//! Tests that the stateless calls behind the HTTP API lose and duplicate no messages. It publishes
//! with idempotency keys, receives without a consumer session, and acknowledges in separate
//! requests.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use quorate_client::{Client, Error, Peek, SubscriptionSettings};
use quorate_machine::command::Outcome as Settle;
use quorate_machine::message::Message;
use quorate_node::service::access::credentials::{Credentials, Secret};
use quorate_node::service::idempotency::Idempotency;
use quorate_node::service::receive::{Receive, Received};
use quorate_node::service::settle::Range;
use quorate_node::service::{Context, Service};

use crate::drills::harness::{Outcome, Stage, ms};
use crate::seed::Rng;
use crate::world::{NodeHost, ROOT, token_of};

const QUEUE: &str = "requests";
/// Small enough for one peek to return them all.
const MESSAGES_MAX: u64 = 900;

/// What the callers saw, by the number in each message.
#[derive(Default)]
pub(super) struct Ledger {
    is_closed: Cell<bool>,
    confirmed: RefCell<BTreeSet<u64>>,
    /// Whether the acknowledgement was confirmed.
    acknowledged: RefCell<BTreeMap<u64, bool>>,
    positions: RefCell<BTreeMap<u64, BTreeSet<u64>>>,
}

pub(super) async fn declare(client: Client) -> Result<(), Error> {
    let settings = SubscriptionSettings {
        lease: Some(ms(500)),
        ..SubscriptionSettings::default()
    };
    client.queues().create(QUEUE, settings).await.map(drop)
}

/// Runs a call in a node's process, as a request to its HTTP port would. `None` if it fails.
async fn call<T: Send + 'static, F: Future<Output = Option<T>> + Send>(
    node: &NodeHost,
    request: impl FnOnce(Service, Context) -> F + Send + 'static,
) -> Option<T> {
    let task = node.spawn(|service| async move {
        let credentials = Credentials::Token(Secret::new(token_of(ROOT).as_str().to_owned()));
        let context = service.admit(&credentials, String::new()).await.ok()?;
        request(service, context).await
    });
    tokio::time::timeout(ms(3000), task?).await.ok()?.ok()?
}

impl Ledger {
    /// Ends once the ledger is closed.
    pub(super) async fn work(self: Rc<Self>, nodes: Vec<Rc<NodeHost>>, mut rng: Rng) {
        let mut number = 0;
        while !self.is_closed.get() && number < MESSAGES_MAX {
            tokio::time::sleep(ms(20)).await;
            let node = Rc::clone(rng.pick(&nodes));
            if rng.percent(30) {
                self.receive(&node, rng.percent(70)).await;
            // A caller that misses the response repeats the request.
            } else if self.publish(&node, number).await.is_some() && rng.percent(70) {
                self.confirmed.borrow_mut().insert(number);
                number += 1;
            }
        }
    }

    async fn publish(&self, node: &NodeHost, number: u64) -> Option<()> {
        let once = Idempotency {
            key: number.to_string(),
            fingerprint: [0; 32],
            window_ms: 3_600_000,
        };
        let message = Message {
            body: Bytes::copy_from_slice(&number.to_be_bytes()),
            ..Message::default()
        };
        let done = call(node, |service, context| async move {
            service
                .publish(
                    &context,
                    QUEUE.into(),
                    vec![message.encode_to_vec().into()],
                    Some(&once),
                )
                .await
                .ok()
        });
        self.record_position(
            number,
            done.await?
                .published
                .first()?
                .positions
                .first()?
                .first_position,
        );
        Some(())
    }

    async fn receive(&self, node: &NodeHost, acknowledges: bool) -> Option<()> {
        let wanted = Receive {
            queue: QUEUE.into(),
            count: 2,
            wait_ms: 50,
            ..Receive::default()
        };
        let encode = |received: &Received| {
            let fields = received.deliveries.iter().flat_map(|one| {
                let mut body = Message::decode(one.message.clone())
                    .expect("a stored message")
                    .body;
                [body.get_u64(), one.position, one.token]
            });
            Ok(fields.flat_map(u64::to_be_bytes).collect())
        };
        let response = call(node, move |service, context| async move {
            Some(
                service
                    .receive(&context, wanted, Box::new(encode))
                    .await
                    .ok()?
                    .0,
            )
        });
        let mut response = response.await?;
        while response.has_remaining() {
            let number = response.get_u64();
            let first_position = response.get_u64();
            let first_token = response.get_u64();
            self.record_position(number, first_position);
            if !acknowledges {
                continue;
            }
            let lease = Range {
                first_position,
                first_token,
                count: 1,
                outcome: Settle::Ack,
                ..Range::default()
            };
            let was_known = self.acknowledged.borrow().contains_key(&number);
            self.acknowledged.borrow_mut().entry(number).or_default();
            let results = call(node, |service, context| async move {
                service
                    .settle_leases(&context, (QUEUE, "default"), vec![lease])
                    .await
                    .ok()?
                    .pop()
            });
            match results.await {
                Some(Ok(_)) => drop(self.acknowledged.borrow_mut().insert(number, true)),
                Some(Err(_)) if !was_known => drop(self.acknowledged.borrow_mut().remove(&number)),
                _ => {}
            }
        }
        Some(())
    }

    fn record_position(&self, number: u64, position: u64) {
        self.positions
            .borrow_mut()
            .entry(number)
            .or_default()
            .insert(position);
    }

    pub(super) fn close(&self) {
        self.is_closed.set(true);
    }

    /// Call a while after [`Self::close`].
    pub(super) fn check(&self, stage: &mut Stage) -> Outcome {
        let peeked = stage.operator_call("peek at the requests", async |client| {
            client
                .queues()
                .peek(
                    QUEUE,
                    &Peek {
                        count: 1000,
                        ..Peek::default()
                    },
                )
                .await
        })?;
        let mut stored = BTreeSet::new();
        for one in peeked.messages {
            let number = one.body.clone().get_u64();
            self.record_position(number, one.position);
            stored.insert(number);
        }
        let confirmed = self.confirmed.borrow();
        let acknowledged = self.acknowledged.borrow();
        if let Some(lost) = confirmed
            .iter()
            .find(|it| !stored.contains(it) && !acknowledged.contains_key(it))
        {
            return Err(format!(
                "request {lost} was confirmed, and is neither stored nor acknowledged"
            ));
        }
        if let Some(back) = stored.iter().find(|it| acknowledged.get(it) == Some(&true)) {
            return Err(format!(
                "request {back} was acknowledged, and is still stored"
            ));
        }
        if let Some((number, all)) = self
            .positions
            .borrow()
            .iter()
            .find(|(_, all)| all.len() > 1)
        {
            return Err(format!(
                "request {number} was stored at each of the positions {all:?}"
            ));
        }
        match acknowledged.values().any(|is_confirmed| *is_confirmed) {
            true => Ok(()),
            false => Err("no request was acknowledged, so nothing was checked".into()),
        }
    }
}
