//! Tests that the simulator can crash a node between committing a request and responding.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use super::leader;
use crate::disk::{Failure, Loss};
use crate::interpose;
use crate::plan::Plan;
use crate::world::{ClientHost, World};

const TRIES: u64 = 40;

/// The commands for the client, and its results.
#[derive(Default)]
struct ClientState {
    create: Option<String>,
    answered: Vec<String>,
    list: bool,
    listed: Option<Vec<String>>,
}

async fn run_client_commands(host: Rc<ClientHost>, state: Rc<RefCell<ClientState>>) {
    let Ok(client) = host.connect(Duration::from_secs(1)) else {
        return;
    };
    loop {
        let create = state.borrow_mut().create.take();
        if let Some(name) = create
            && client
                .queues()
                .create(&name, quorate_client::QueueSettings::default())
                .await
                .is_ok()
        {
            state.borrow_mut().answered.push(name);
        }
        if std::mem::take(&mut state.borrow_mut().list) {
            let listed = client.queues().list().await;
            state.borrow_mut().listed = listed
                .ok()
                .map(|all| all.into_iter().map(|q| q.name).collect());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn step_until(
    world: &mut World,
    what: &str,
    is_done: impl Fn(&World) -> bool,
) -> Result<(), String> {
    let end = world.elapsed() + Duration::from_secs(20);
    while !is_done(world) {
        world.step()?;
        if world.elapsed() > end {
            return Err(format!("timed out after 20 s on \"{what}\""));
        }
    }
    Ok(())
}

/// Repeatedly creates a queue on a single node, and cuts the power after a different disk operation
/// each time. Returns how many of the unconfirmed queues existed afterwards, and how many did not.
///
/// # Errors
/// If a confirmed queue was lost, or the run failed for another reason.
pub fn run(dir: &Path) -> Result<(u64, u64), String> {
    interpose::arm(1).map_err(|e| e.to_string())?;
    let plan = (0..)
        .map(|seed| Plan::from_seed(seed, 1))
        .find(|plan| plan.nodes == 1)
        .ok_or("no plan")?;
    let mut world = World::new(&plan.world_options(dir, 1));
    let state = Rc::new(RefCell::new(ClientState::default()));
    let client = Rc::clone(&world.clients[0]);
    let at = Rc::clone(&state);
    world.clients[0].assign(move || run_client_commands(Rc::clone(&client), Rc::clone(&at)));
    world.start_client(0);
    let mut there = 0;
    let mut gone = 0;
    for ops in 0..TRIES {
        world.start(0);
        step_until(&mut world, "a leader", |world| leader(world).is_some())?;
        let name = format!("queue-{ops}");
        state.borrow_mut().create = Some(name.clone());
        let medium = world.nodes[0].medium();
        let op = medium.borrow().ops() + ops % 8;
        medium.borrow_mut().trouble.failure = Some(Failure {
            op,
            after: true,
            loss: Loss::Unsynced,
        });
        step_until(&mut world, "the power fails", |world| {
            !world.nodes[0].is_up()
        })?;
        let answered = state.borrow().answered.contains(&name);
        world.start(0);
        step_until(&mut world, "a leader again", |world| {
            leader(world).is_some()
        })?;
        state.borrow_mut().create = None;
        state.borrow_mut().listed = None;
        while state.borrow().listed.is_none() {
            state.borrow_mut().list = true;
            let end = world.elapsed() + Duration::from_millis(100);
            step_until(&mut world, "a fixed delay", |world| world.elapsed() >= end)?;
        }
        let is_there = state
            .borrow()
            .listed
            .as_ref()
            .is_some_and(|all| all.contains(&name));
        match (answered, is_there) {
            (true, false) => return Err(format!("{name} was acknowledged and is lost")),
            (false, true) => there += 1,
            (false, false) => gone += 1,
            (true, true) => {}
        }
        world.crash(0, Loss::Unsynced);
    }
    Ok((there, gone))
}
