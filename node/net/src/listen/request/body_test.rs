//! Tests for request bodies that arrive in fragments, late, or never.

use futures::StreamExt as _;
use futures::stream::{iter, pending};
use http_body_util::StreamBody;
use quorate_budget::upload::Uploads;
use quorate_service::access::credentials::Credentials;
use quorate_service::budgets::send_budget::SendBudget;

use super::*;
use crate::listen::slots::Slots;

const LONG: usize = 16 * 1024 * 1024;

fn header(length: usize) -> Vec<u8> {
    let mut header = vec![0];
    header.extend_from_slice(&(length as u32).to_be_bytes());
    header
}

fn message(length: usize) -> Vec<u8> {
    [header(length), vec![7; length]].concat()
}

fn budgeted_body(pieces: Vec<Vec<u8>>, budgets: &HalfRead) -> BudgetedBody {
    body_on_connection(pieces, budgets, None)
}

/// A body that yields these pieces and then stays pending forever.
fn body_on_connection(
    pieces: Vec<Vec<u8>>,
    budgets: &HalfRead,
    slot: Option<Arc<Slot>>,
) -> BudgetedBody {
    let pieces = iter(pieces).map(|piece| Ok::<_, Status>(Frame::data(Bytes::from(piece))));
    BudgetedBody::new(
        Body::new(StreamBody::new(pieces.chain(pending()))),
        budgets.clone(),
        slot,
        Sender::default(),
    )
}

fn budgets() -> HalfRead {
    HalfRead::new(
        3 * LONG,
        LONG + 1024,
        Uploads::default(),
        Box::new(|credentials| {
            let name = (credentials == Credentials::None).then(String::new);
            let wrong = Description::new(Reason::Unauthenticated, "wrong token");
            Box::pin(std::future::ready(name.ok_or(wrong)))
        }),
        SendBudget::default(),
        to_status,
        |_| {},
    )
}

fn to_status(error: Description) -> Status {
    Status::resource_exhausted(error.message)
}

async fn next_frame_size(body: &mut BudgetedBody) -> Result<usize, Status> {
    next_frame(body).await.map(|data| data.len())
}

async fn next_frame(body: &mut BudgetedBody) -> Result<Bytes, Status> {
    let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx))
        .await
        .expect("it goes on");
    frame.map(|frame| frame.into_data().expect("data"))
}

/// The sizes of the frames that are available immediately.
async fn ready_frame_sizes(body: &mut BudgetedBody) -> Vec<usize> {
    let mut found = Vec::new();
    while let Ok(Ok(bytes)) = tokio::time::timeout(Duration::ZERO, next_frame_size(body)).await {
        found.push(bytes);
    }
    found
}

/// Waits for the error. Returns how long that took, and its message.
async fn wait_for_error(body: &mut BudgetedBody) -> (Duration, String) {
    let begun = Instant::now();
    loop {
        let in_a_day = tokio::time::timeout(Duration::from_secs(86_400), next_frame_size(body));
        if let Err(status) = in_a_day.await.expect("a refusal") {
            return (begun.elapsed(), status.message().to_owned());
        }
    }
}

fn free_bytes(budgets: &HalfRead) -> usize {
    3 * LONG - budgets.0.reserved.long.used()
}

#[tokio::test(start_paused = true)]
async fn partly_received_message_reserves_memory_for_its_full_length_until_complete_or_dropped() {
    let budgets = budgets();
    let all = free_bytes(&budgets);
    let first = message(LONG);
    let second = message(100);
    let pieces = vec![
        first[..3].to_vec(),
        first[3..900].to_vec(),
        first[900..].to_vec(),
        second,
    ];
    let mut body = budgeted_body(pieces, &budgets);
    assert_eq!(next_frame_size(&mut body).await.expect("a piece"), 3);
    assert_eq!(free_bytes(&budgets), all, "its length is not known yet");
    assert_eq!(next_frame_size(&mut body).await.expect("a piece"), 897);
    assert_eq!(free_bytes(&budgets), all - LONG);
    assert_eq!(ready_frame_sizes(&mut body).await, [LONG + 5 - 900, 105]);
    assert_eq!(free_bytes(&budgets), all);
    let mut body = budgeted_body(vec![message(LONG)[..99].to_vec()], &budgets);
    assert_eq!(ready_frame_sizes(&mut body).await, [99]);
    assert_eq!(free_bytes(&budgets), all - LONG);
    drop(body);
    assert_eq!(free_bytes(&budgets), all);
    // The next message begins in the piece that ends this one, and its length is not known yet.
    let whole = message(LONG);
    let pieces = vec![whole[..99].to_vec(), [&whole[99..], &[0, 0]].concat()];
    let mut body = budgeted_body(pieces, &budgets);
    assert_eq!(ready_frame_sizes(&mut body).await, [99, LONG + 5 - 99 + 2]);
    assert_eq!(free_bytes(&budgets), all);
}

#[tokio::test(start_paused = true)]
async fn exhausted_memory_budget_blocks_only_large_partly_received_requests() {
    let budgets = budgets();
    let half = || vec![message(LONG)[..99].to_vec()];
    let _stalled = start_stalled_messages(&budgets).await;
    let mut third = budgeted_body(vec![[message(10), half().concat()].concat()], &budgets);
    assert_eq!(
        ready_frame_sizes(&mut third).await,
        [15],
        "the complete one goes on"
    );
    let mut short = budgeted_body(vec![message(SHORT_BYTES_MAX)[..99].to_vec()], &budgets);
    assert_eq!(ready_frame_sizes(&mut short).await, [99]);
    let mut smaller = budgeted_body(vec![message(LONG / 16)[..99].to_vec()], &budgets);
    let mut stranger = body_with_wrong_token(&budgets);
    assert_eq!(ready_frame_sizes(&mut smaller).await, [99]);
    drop(smaller);
    assert_eq!(ready_frame_sizes(&mut stranger).await, [99]);
}

fn body_with_wrong_token(budgets: &HalfRead) -> BudgetedBody {
    let mut body = budgeted_body(vec![message(LONG)[..99].to_vec()], budgets);
    body.sender.authorization = "Bearer wrong".parse().ok();
    body
}

#[tokio::test(start_paused = true)]
async fn a_large_message_with_wrong_credentials_does_not_become_an_upload() {
    let budgets = budgets();
    let _stalled = start_stalled_messages(&budgets).await;
    let mut last_to_fit = body_with_wrong_token(&budgets);
    assert_eq!(ready_frame_sizes(&mut last_to_fit).await, [99]);
    let (took, says) = wait_for_error(&mut body_with_wrong_token(&budgets)).await;
    assert!(took.is_zero() && says == "wrong token", "{says}");
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_finds_no_space_is_refused_in_time() {
    let budgets = budgets();
    let _stalled = start_stalled_messages(&budgets).await;
    // There is no spool, and these take all the memory that this user may have for uploads.
    let mut others =
        Vec::from_iter((0..7).map(|_| budgets.begin_upload("user ", Size::Exactly(LONG))));
    for upload in &mut others {
        upload.append(&[0]).await.expect("memory");
    }
    let mut body = budgeted_body(vec![message(LONG)[..9000].to_vec()], &budgets);
    let (took, says) = wait_for_error(&mut body).await;
    assert_eq!(took, super::super::BUDGET_TIMEOUT);
    assert!(says.contains("memory limit"), "{says}");
}

/// Starts two messages that stall after 99 bytes. Together they hold all the memory that their
/// sender may reserve.
async fn start_stalled_messages(budgets: &HalfRead) -> [BudgetedBody; 2] {
    let half = || vec![message(LONG)[..99].to_vec()];
    let mut stalled = [(); 2].map(|()| budgeted_body(half(), budgets));
    for body in &mut stalled {
        assert_eq!(ready_frame_sizes(body).await, [99]);
    }
    stalled
}

#[tokio::test(start_paused = true)]
async fn stalled_messages_do_not_delay_another_of_the_same_sender_and_size() {
    let budgets = budgets();
    let _stalled = start_stalled_messages(&budgets).await;
    let sent = [message(10), message(LONG), message(LONG), message(10)].concat();
    // The first long message's header is split between two pieces.
    let pieces = [&sent[..17]]
        .into_iter()
        .chain(sent[17..].chunks(1_000_003));
    let mut body = budgeted_body(pieces.map(Vec::from).collect(), &budgets);
    let began = Instant::now();
    let mut received = Vec::new();
    while received.len() < sent.len() {
        received.extend_from_slice(&next_frame(&mut body).await.expect("data"));
    }
    assert!(received == sent);
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_connection_has_a_limited_number_of_uploads_and_each_has_a_deadline() {
    let budgets = budgets();
    let _stalled = start_stalled_messages(&budgets).await;
    let slots = Slots::new("tests", 2);
    let one = slots.take();
    let other = slots.take();
    let begin = |slot: &Option<_>| {
        body_on_connection(vec![message(LONG)[..99].to_vec()], &budgets, slot.clone())
    };
    let mut uploads = Vec::from_iter((0..8).map(|_| begin(&one)));
    for upload in &mut uploads {
        assert!(ready_frame_sizes(upload).await.is_empty());
    }
    let (took, says) = wait_for_error(&mut begin(&one)).await;
    assert!(took.is_zero() && says.contains("too many"), "{says}");
    uploads.pop();
    for slot in [&one, &other] {
        let (took, says) = wait_for_error(&mut begin(slot)).await;
        assert!(took >= MESSAGE_TIMEOUT && says.contains("94 of"), "{says}");
    }
}

#[tokio::test(start_paused = true)]
async fn read_deadline_applies_within_a_message_but_not_between_messages() {
    let budgets = budgets();
    let (took, says) = wait_for_error(&mut budgeted_body(
        vec![message(500)[..9].to_vec()],
        &budgets,
    ))
    .await;
    assert!(
        took >= MESSAGE_TIMEOUT && took < 2 * MESSAGE_TIMEOUT,
        "{took:?}"
    );
    assert!(says.contains("4 of 500 bytes"), "{says}");
    let (took, _) = wait_for_error(&mut budgeted_body(
        vec![message(LONG)[..9].to_vec()],
        &budgets,
    ))
    .await;
    assert!(
        took > Duration::from_secs(60),
        "a long one has longer: {took:?}"
    );
    let (took, says) = wait_for_error(&mut budgeted_body(Vec::new(), &budgets)).await;
    assert!(
        took >= FIRST_MESSAGE_TIMEOUT && says.contains("no request"),
        "{took:?}, {says}"
    );
    let (took, says) = wait_for_error(&mut budgeted_body(vec![Vec::new()], &budgets)).await;
    assert!(
        took >= FIRST_MESSAGE_TIMEOUT && says.contains("no request"),
        "an empty piece: {says}"
    );
    let mut between = budgeted_body(vec![message(500)], &budgets);
    assert_eq!(ready_frame_sizes(&mut between).await, [505]);
    assert!(
        tokio::time::timeout(Duration::from_secs(86_400), next_frame_size(&mut between))
            .await
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn oversized_length_prefix_reserves_no_memory() {
    let budgets = budgets();
    let all = free_bytes(&budgets);
    let mut body = budgeted_body(vec![header(u32::MAX as usize)], &budgets);
    assert_eq!(ready_frame_sizes(&mut body).await, [5]);
    assert_eq!(free_bytes(&budgets), all);
}
