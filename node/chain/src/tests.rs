//! Tests the order of chained tasks, and that they end like other Tokio tasks.

use std::sync::mpsc::sync_channel;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::task::yield_now;

use super::*;

/// A timeout so generous that only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(30);

/// Wakes an ordinary task and then a chained one from a chained task. Returns the order in which
/// they ran.
async fn wake_and_record_order(around_wakes: fn(&mut dyn FnMut())) -> Vec<&'static str> {
    let order = Arc::new(Mutex::new(Vec::new()));
    let waiter = |name| {
        let order = order.clone();
        let (wake, woken) = oneshot::channel::<()>();
        (wake, woken.map(move |_| order.lock().push(name)))
    };
    let (first, ordinary) = waiter("ordinary");
    let (second, chained) = waiter("chained");
    let ordinary = tokio::spawn(ordinary);
    let chained = spawn(chained);
    yield_now().await;
    let mut wakes = vec![first, second];
    spawn(async move { around_wakes(&mut || wakes.clear()) })
        .await
        .unwrap();
    tokio::try_join!(ordinary, chained).unwrap();
    order.lock().clone()
}

#[tokio::test]
async fn task_woken_by_a_chained_task_runs_next() {
    assert_eq!(
        wake_and_record_order(|wake| wake()).await,
        ["chained", "ordinary"]
    );
    let after_blocking = wake_and_record_order(|wake| {
        drop(blocking());
        wake();
    });
    assert_eq!(after_blocking.await, ["chained", "ordinary"]);
}

#[tokio::test]
async fn tasks_woken_before_or_during_a_blocking_call_return_to_tokio() {
    let before = wake_and_record_order(|wake| {
        wake();
        drop(blocking());
    });
    assert_eq!(before.await, ["ordinary", "chained"]);
    let during = wake_and_record_order(|wake| {
        let _blocking = blocking();
        wake();
    });
    assert_eq!(during.await, ["ordinary", "chained"]);
}

#[tokio::test]
async fn task_that_always_wakes_itself_does_not_starve_others_and_can_be_aborted() {
    let (held, dropped) = oneshot::channel::<()>();
    let busy = spawn(poll_fn(move |cx| {
        let _held = &held;
        cx.waker().wake_by_ref();
        Poll::<()>::Pending
    }));
    tokio::spawn(yield_now()).await.unwrap();
    busy.abort();
    assert!(busy.await.unwrap_err().is_cancelled());
    assert_eq!(dropped.now_or_never(), Some(Err(oneshot::Canceled)));
}

#[tokio::test]
async fn panic_in_a_chain_fails_only_the_task_that_panicked() {
    let (wake, woken) = oneshot::channel::<()>();
    let failing = spawn(woken.map(|_| panic!("on purpose")));
    yield_now().await;
    spawn(async move { drop(wake) }).await.unwrap();
    assert!(failing.await.unwrap_err().is_panic());
}

#[test]
fn task_woken_from_another_runtime_runs_on_its_own() {
    let [own, other] = [(); 2].map(|()| Builder::new_current_thread().build().unwrap());
    let (wake, woken) = oneshot::channel::<()>();
    let task = {
        let _entered = own.enter();
        spawn(woken.map(|_| Handle::current().id()))
    };
    own.block_on(yield_now());
    other.block_on(async { spawn(async move { drop(wake) }).await.unwrap() });
    assert_eq!(own.block_on(task).unwrap(), own.handle().id());
}

#[test]
fn lent_thread_polls_a_woken_task_unless_it_is_busy_or_the_task_has_blocked() {
    for (is_idle, has_blocked, is_polled) in [
        (true, false, true),
        (false, false, false),
        (true, true, false),
    ] {
        let runtime = Builder::new_current_thread().build().unwrap();
        let (wake, woken) = oneshot::channel::<()>();
        let (done, mut ended) = oneshot::channel();
        let entered = runtime.enter();
        let task = spawn(async move {
            drop(has_blocked.then(blocking));
            let _ = woken.await;
            done.send(Handle::current().id()).unwrap();
        });
        drop(entered);
        runtime.block_on(yield_now());
        lend_thread(|| drop(wake), || is_idle);
        assert_eq!(
            ended.try_recv(),
            Ok(is_polled.then(|| runtime.handle().id()))
        );
        runtime.block_on(task).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn task_woken_during_its_poll_on_another_thread_is_polled_again() {
    let (tell, mut told) = mpsc::channel(1);
    let (resume, resumed) = sync_channel(1);
    let mut is_first = true;
    let task = spawn(poll_fn(move |cx| {
        if !std::mem::take(&mut is_first) {
            return Poll::Ready(());
        }
        tell.try_send(cx.waker().clone()).unwrap();
        resumed.recv_timeout(PATIENCE).unwrap();
        Poll::Pending
    }));
    let waker = told.recv().await.unwrap();
    spawn(async move {
        waker.wake();
        // Wake the other task and yield. This thread then tries to poll that task while the task's
        // first poll is still blocked on another thread.
        poll_fn(|cx| Poll::Ready(cx.waker().clone())).await.wake();
        futures::pending!();
        resume.send(()).unwrap();
    });
    tokio::time::timeout(PATIENCE, task).await.unwrap().unwrap();
}
