//! Tests that within two seconds of revoking an access token, the streams that use it are closed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_client::{Grant, NewUser, Permission, QueueSettings, Start};

use super::harness::{OPERATOR, Outcome, Stage, ms};
use crate::world::{GUEST, ROOT, Seeded, token_of};

const PROMISED: Duration = ms(2000);

pub(super) fn run(stage: &mut Stage) -> Outcome {
    stage.operator_call("create a queue", async |client| {
        client
            .queues()
            .create("idle", QueueSettings::default())
            .await
    })?;
    for (name, grant) in [
        (ROOT, Grant::admin()),
        (
            GUEST,
            Grant::queue("idle", [Permission::Peek, Permission::Consume]),
        ),
    ] {
        let user = NewUser {
            password: None,
            token: Some(("known".into(), token_of(name))),
            grants: vec![grant],
        };
        stage.operator_call("create a user", move |client| {
            let user = user.clone();
            async move { client.users().create(name, user).await }
        })?;
    }
    let took = Rc::new(Cell::new(None));
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    let measured = Rc::clone(&took);
    stage.assign(OPERATOR, move |root| {
        let guest = host
            .connect_with(ms(5000), Seeded::new(host.rng()), GUEST)
            .expect("valid settings");
        let measured = Rc::clone(&measured);
        async move {
            let Ok(mut consumer) = guest.raw_queue("idle").consumer().attach().await else {
                return;
            };
            let mut reader = guest.queues().read("idle", Start::Earliest, 0, true);
            let revoke = async {
                tokio::time::sleep(ms(1100)).await;
                root.users()
                    .revoke_token(GUEST, "known")
                    .await
                    .map(|()| tokio::time::Instant::now())
            };
            if let (Ok(revoked), Some(Err(_)), Some(Err(_))) =
                tokio::join!(revoke, consumer.next(), reader.next())
            {
                measured.set(Some(revoked.elapsed()));
            }
        }
    });
    stage.until("the streams end", |_| took.get().is_some())?;
    stage.world.kill_client(OPERATOR);
    took.get()
        .filter(|took| *took > PROMISED)
        .map_or(Ok(()), |took| {
            Err(format!(
                "the streams stayed open for {took:?} after the revocation"
            ))
        })
}
