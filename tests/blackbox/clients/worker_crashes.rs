//! Tests that random worker crashes and poison messages do not cause healthy messages to be parked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use quorate_client::{Client, Job, Working};
use tokio::runtime::Runtime;

use crate::harness::{Cluster, runtime, s};

const MESSAGES: u64 = 600;
/// The message that crashes any worker that handles it.
const POISON: u64 = 300;
/// How long a session outlives its worker.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// For each message, how many times it was handled and its last attempt number.
type Handled = Arc<Mutex<BTreeMap<u64, (u32, u32)>>>;

/// The time at which each worker was killed, in Unix milliseconds, by name.
type Killed = BTreeMap<String, u64>;

/// A worker with its own runtime. Shutting the runtime down simulates a killed process.
struct KillableWorker {
    name: String,
    runtime: Runtime,
    is_dying: Arc<AtomicBool>,
    _working: Working,
}

impl KillableWorker {
    fn start(cluster: &Cluster, handled: &Handled) -> Self {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let name = format!("mortal {}", STARTED.fetch_add(1, Ordering::SeqCst));
        let runtime = runtime();
        let is_dying = Arc::<AtomicBool>::default();
        let dying = is_dying.clone();
        let handled = handled.clone();
        let entered = runtime.enter();
        let worker = cluster.client(s(10)).queue::<u64>("payments").worker();
        let worker = worker
            .name(&name)
            .concurrency(4)
            .prefetch(64)
            .session_timeout(SESSION_TIMEOUT);
        let _working = worker.start(move |job: Job<u64>| {
            let dying = dying.clone();
            let handled = handled.clone();
            async move {
                if job.value == POISON {
                    dying.store(true, Ordering::SeqCst);
                    std::future::pending::<()>().await;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
                let mut handled = handled.lock();
                let seen = handled.entry(job.value).or_default();
                *seen = (seen.0 + 1, job.attempt);
            }
        });
        drop(entered);
        Self {
            name,
            runtime,
            is_dying,
            _working,
        }
    }

    fn kill(self, killed: &mut Killed) {
        killed.insert(self.name, now_ms());
        self.runtime.shutdown_background();
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    u64::try_from(since.as_millis()).expect("a time in this age")
}

/// Returns the longest time that a dead worker held a message, and the longest that a message then
/// waited for another worker. Also asserts that no lease expired, since an expiry would count as a
/// failed attempt.
async fn longest_delays(client: &Client, killed: &Killed) -> [Duration; 2] {
    let mut kept_ms = 0;
    let mut waited_ms = 0;
    for position in (1..=MESSAGES).filter(|position| *position != POISON) {
        let events = client
            .queues()
            .trace("payments", position)
            .await
            .expect("a trace");
        assert!(
            events.iter().any(|event| event.event == "leased"),
            "{position}: {events:?}"
        );
        assert!(
            events.iter().all(|event| event.event != "lease-expired"),
            "{position}: {events:?}"
        );
        for (nth, event) in events
            .iter()
            .enumerate()
            .filter(|(_, event)| event.event == "released")
        {
            kept_ms = kept_ms.max(event.time_ms.saturating_sub(killed[&event.name]));
            let next = events[nth..]
                .iter()
                .find(|next| next.event == "leased")
                .expect("another got it");
            waited_ms = waited_ms.max(next.time_ms - event.time_ms);
        }
    }
    [kept_ms, waited_ms].map(Duration::from_millis)
}

/// One of two workers is killed twenty times, and a poison message kills both. The queue has key
/// order, short leases and few attempts, so a crash that counted against a healthy message would
/// soon park that message's key.
#[test]
fn worker_crashes_do_not_park_healthy_messages() {
    let cluster = Cluster::start(1, &[]);
    let settings = [
        "--trace",
        "8MiB",
        "--order",
        "key",
        "--lease",
        "3s",
        "--max-attempts",
        "3",
        "--on-exhausted",
        "park-key",
    ];
    cluster
        .quorate(&[&["queue", "create", "payments"], &settings[..]].concat())
        .ok();
    runtime().block_on(async {
        let client = cluster.client(s(10));
        let producer = client
            .queue::<u64>("payments")
            .producer()
            .open()
            .await
            .expect("a session");
        for at in 1..=MESSAGES {
            let key = if at == POISON {
                "poisoned".into()
            } else {
                format!("customer {}", at % 40)
            };
            let message = quorate_client::Message::new(at).key(key);
            drop(producer.send(message).await.expect("room"));
        }
        producer.flush().await.expect("receipts");
    });
    let handled = Handled::default();
    let mut workers = [
        KillableWorker::start(&cluster, &handled),
        KillableWorker::start(&cluster, &handled),
    ];
    let began = Instant::now();
    let mut killed = Killed::new();
    let mut accidents = 0;
    let mut died = 0;
    while accidents < 20 || cluster.stat("payments", "length") > cluster.stat("payments", "parked")
    {
        assert!(
            began.elapsed() < s(120),
            "it does not get on: {}",
            cluster.json(&["stat", "payments"])
        );
        sleep(Duration::from_millis(250));
        for (at, worker) in workers.iter_mut().enumerate() {
            let by_accident = at == 0 && accidents < 20;
            let by_poison = worker.is_dying.load(Ordering::SeqCst);
            if by_accident || by_poison {
                accidents += u32::from(by_accident);
                died += u32::from(by_poison);
                std::mem::replace(worker, KillableWorker::start(&cluster, &handled))
                    .kill(&mut killed);
            }
        }
    }
    workers
        .into_iter()
        .for_each(|worker| worker.kill(&mut killed));
    let parked = cluster.json(&["parked", "list", "payments"]);
    assert_eq!(cluster.stat("payments", "parked"), 1, "{parked}");
    assert!(parked.to_string().contains("its consumer died"), "{parked}");
    assert!((3..=5).contains(&died), "{died} died of it");
    let handled = handled.lock();
    assert_eq!(handled.len() as u64, MESSAGES - 1);
    let counted: Vec<_> = handled
        .iter()
        .filter(|(_, (_, attempt))| *attempt > 1)
        .collect();
    assert!(counted.is_empty(), "nothing failed: {counted:?}");
    let [kept, waited] = runtime().block_on(longest_delays(&cluster.client(s(10)), &killed));
    // `waited` is printed but not asserted, because it grows with the machine's load. Messages
    // suspected of crashing a worker are delivered one at a time.
    println!("who died kept a message for {kept:?} at most; then it waited for {waited:?} at most");
    assert!(!kept.is_zero() && kept < SESSION_TIMEOUT + s(1), "{kept:?}");
}
