//! The operations. Each takes its arguments as one JSON value.

mod admin;
mod consumer;
mod execution;
mod inspect;
mod kv;
mod log;
mod producer;
mod schedules;
mod transaction;
mod worker;
mod workflow;

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_client::engine::Execution;
use quorate_client::{Client, Error};

use crate::handles::Handles;
use crate::logs::Logs;
use crate::wire::{Reply, parse};

type Answer = Result<Reply, Error>;

/// The state that every operation receives.
pub(crate) struct State {
    client: Client,
    shared: Arc<Resources>,
}

/// The logs and open handles, which the clients of all partitions share.
pub(crate) struct Resources {
    logs: Logs,
    producers: Handles<producer::Open>,
    consumers: Handles<consumer::Open>,
    workers: Handles<worker::Open>,
    readers: Handles<log::Open>,
    /// Workflow runs that are being replayed to check the code against their journals.
    checks: Handles<Execution>,
}

impl Deref for State {
    type Target = Resources;

    fn deref(&self) -> &Resources {
        &self.shared
    }
}

impl State {
    pub(crate) fn new(client: Client, logs: Logs) -> Self {
        let producers = Handles::new("producer");
        let consumers = Handles::new("consumer");
        let workers = Handles::new("worker");
        let readers = Handles::new("reader");
        let shared = Resources {
            logs,
            producers,
            consumers,
            workers,
            readers,
            checks: Handles::new("check"),
        };
        Self {
            client,
            shared: Arc::new(shared),
        }
    }

    fn bound_to(&self, partition: u32) -> Self {
        Self {
            client: self.client.partition(partition),
            shared: self.shared.clone(),
        }
    }

    pub(crate) fn clear(&self) {
        self.producers.clear();
        self.consumers.clear();
        self.workers.clear();
        self.readers.clear();
        self.checks.clear();
    }
}

pub(crate) fn start(
    state: Arc<State>,
    op: &str,
    json: &str,
    data: Bytes,
) -> Result<BoxFuture<'static, Answer>, Error> {
    let now = |answer: Answer| std::future::ready(answer).boxed();
    let (op, state) = match op.split_once('@') {
        // Do not bind these operations to the worker's partition. A handler's transaction names its
        // own partition, which may be a different one.
        Some((op @ ("worker.finish" | "run"), _)) => (op, state),
        Some((op, partition)) => (op, Arc::new(state.bound_to(parse(partition)?))),
        None => (op, state),
    };
    Ok(match op {
        "producer.open" => producer::open(state, parse(json)?).boxed(),
        "producer.publish" => producer::publish(state, parse(json)?, data).boxed(),
        "producer.skip_linger" => producer::skip_linger(state, parse(json)?).boxed(),
        "producer.close" => producer::close(state, parse(json)?).boxed(),
        "consumer.open" => consumer::open(state, parse(json)?).boxed(),
        "consumer.take" => now(consumer::take(&state, parse(json)?)),
        "consumer.wait" => consumer::wait(state, parse(json)?).boxed(),
        "consumer.settle" => consumer::settle(state, parse(json)?).boxed(),
        "consumer.ack_later" => consumer::ack_later(state, parse(json)?).boxed(),
        "consumer.extend" => consumer::extend(state, parse(json)?).boxed(),
        "consumer.flush" => consumer::flush(state, parse(json)?).boxed(),
        "consumer.close" => consumer::close(state, parse(json)?).boxed(),
        "worker.run" => worker::run(state, parse(json)?).boxed(),
        "worker.take" => now(worker::take(&state, parse(json)?)),
        "worker.wait" => worker::wait(state, parse(json)?).boxed(),
        "worker.finish" => now(worker::finish(&state, parse(json)?, &data)),
        "worker.ended" => now(Ok(worker::on_cancelled_handler_end(&state, parse(json)?))),
        "worker.stop" => now(Ok(worker::stop(&state, parse(json)?))),
        "workflow" => workflow::run(state, parse(json)?, data).boxed(),
        "run" => now(execution::request(&state, parse(json)?, &data)),
        "run.next" => execution::next(state, parse(json)?).boxed(),
        "commit" => transaction::commit(state, parse(json)?, data).boxed(),
        "request" => transaction::request(state, parse(json)?, data).boxed(),
        "progress" => transaction::report_progress(state, parse(json)?).boxed(),
        "inspect" => inspect::run(state, parse(json)?, data).boxed(),
        "reader.close" => now(Ok(log::close(&state, parse(json)?))),
        "schedules" => schedules::run(state, parse(json)?, data).boxed(),
        "namespace" => now(Ok(Reply::of(&state.client.namespace()))),
        "kv" => kv::read(state, parse(json)?).boxed(),
        "admin" => admin::run(state, parse(json)?, data).boxed(),
        _ => return Err(Error::Config(format!("unknown operation {op:?}"))),
    })
}

fn empty_reply((): ()) -> Reply {
    Reply::of(&())
}
