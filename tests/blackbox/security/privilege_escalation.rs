//! Tests that users cannot exceed their grants indirectly, such as through schedules (guarantee
//! P13).

use crate::harness::{Cluster, Output, poll_until, s};

struct Users(Cluster);

impl Users {
    /// Starts a cluster with the administrator `ada`, the user `u`, and the queues `secret` and
    /// `mine`.
    fn start() -> Self {
        let users = Self(Cluster::start(1, &[]));
        let [ada, u] = ["ada", "u"].map(|name| users.0.path(name));
        users
            .0
            .quorate(&[
                "user", "create", "ada", "--admin", "--token", "t", "--to", &ada,
            ])
            .ok();
        users.run_as_admin(&[
            &format!("user create u --token t --to {u}"),
            "queue create secret",
            "queue create mine",
        ]);
        users
    }

    fn run(&self, user: &str, line: &str) -> Output {
        self.0.quorate(
            &[
                line.split(' ').collect(),
                vec!["--token-file", &self.0.path(user)],
            ]
            .concat(),
        )
    }

    fn run_as_admin(&self, lines: &[&str]) {
        lines
            .iter()
            .for_each(|line| drop(self.run("ada", line).ok()));
    }
}

#[test]
fn revoking_a_permission_stops_that_users_forwarding_rules_and_schedules() {
    let users = Users::start();
    users.run_as_admin(&[
        "grant add u manage,peek secret",
        "grant add u publish mine",
        "queue create ticks",
        "grant add u publish ticks",
    ]);
    users
        .run(
            "u",
            "sub create secret tap --max-lag 1 --on-lag drop-oldest --forward dropped=mine",
        )
        .ok();
    users
        .run("u", "schedule create s ticks tick --cron *\t*\t*\t*\t*\t*")
        .ok();
    let length = |queue: &str| {
        users
            .run("ada", &format!("stat {queue} -o json"))
            .ok()
            .json()["length"]
            .clone()
    };
    poll_until("the schedule publishes", s(30), || {
        (length("ticks") != 0).then_some(())
    });
    users.run_as_admin(&[
        "publish secret 1",
        "publish secret 2",
        "grant remove u peek secret",
        "publish secret 3",
    ]);
    assert_eq!(length("mine"), 1);
    assert!(
        users
            .run("ada", "queue show secret")
            .ok()
            .stderr
            .contains("secret/tap to mine is stopped")
    );

    users.run_as_admin(&["grant remove u publish ticks"]);
    let ticks = length("ticks");
    poll_until("it is late", s(30), || {
        users.0.nodes()[0]
            .get("/metrics")
            .1
            .contains("schedules_late 1")
            .then_some(())
    });
    assert_eq!(length("ticks"), ticks);
    assert!(
        users
            .run("ada", "schedule list")
            .ok()
            .stdout
            .contains("s cannot publish: stopped")
    );
    users.run_as_admin(&["grant add u publish ticks"]);
    poll_until("it resumes", s(30), || {
        (length("ticks") != ticks).then_some(())
    });
}

#[test]
fn unauthorized_users_cannot_see_a_schedules_message_body_or_target_queue() {
    let users = Users::start();
    users.run_as_admin(&[
        "schedule create s secret CONFIDENTIAL --cron @daily",
        "schedule create t mine CONFIDENTIAL --cron @daily",
    ]);
    users.run_as_admin(&[
        "grant add u peek * --key",
        "grant add u publish mine",
        "kv put z v",
    ]);
    users
        .run("u", "kv get $schedule/s")
        .fails(1, &["PERMISSION_DENIED"]);
    assert_eq!(users.run("u", "kv list -o json").ok().json()["key"], "z");
    assert_eq!(
        users.run("u", "schedule list -o json").ok().json()["body"],
        ""
    );
    let denied = users.run("u", "schedule delete s").stderr;
    assert!(
        denied.contains("PERMISSION_DENIED") && !denied.contains("secret"),
        "{denied}"
    );

    users
        .run("u", "schedule create t mine own --cron @daily")
        .ok();
    assert_eq!(
        users.run("u", "schedule list -o json").ok().json()["body"],
        "own"
    );
    users.run("u", "schedule delete t").ok();
    let audit = users.run("ada", "audit --by u").ok().stdout;
    assert!(
        audit.contains("update-schedule") && audit.contains("delete-schedule"),
        "{audit}"
    );
}

#[test]
fn forbidden_namespace_looks_the_same_as_a_missing_one() {
    let users = Users::start();
    users.run_as_admin(&["namespace create hidden", "grant add u consume order*"]);
    let [hidden, absent] = ["hidden", "absent"].map(|name| {
        users
            .run("u", &format!("queue list --namespace {name}"))
            .ok()
            .stdout
    });
    assert_eq!(hidden, absent);
    let removed = users.run("ada", "grant remove u consume orders").ok();
    assert!(
        removed.stdout.contains("no such grant")
            && removed
                .stderr
                .contains("through the grant consume queue order*")
    );
}

#[test]
fn identity_provider_subjects_are_valid_user_names() {
    let users = Users::start();
    for name in [
        "system:serviceaccount:shop:worker",
        "auth0|64f1c2",
        "_Xy12@clients",
    ] {
        users.run_as_admin(&[&format!(
            "user create {name} --token t --to {}",
            users.0.path(name)
        )]);
        assert_eq!(users.run(name, "whoami -o json").ok().json()["name"], name);
    }
}

#[test]
fn removing_messages_in_a_transaction_needs_no_publish_grant() {
    let users = Users::start();
    users.run_as_admin(&[
        "publish mine parked",
        "receive mine --count 1 --park",
        "publish mine ready --id a",
        "publish mine delayed --id b --delay 1h",
        "grant add u peek mine",
    ]);
    let commands = [
        "message cancel mine a",
        "transact --cancel mine=b",
        "transact --take-parked mine=1",
    ];
    for (command, permission) in commands.iter().zip(["manage", "manage", "redrive"]) {
        users.run("u", command).fails(
            1,
            &[&format!(
                "lacks {permission} permission on the queue \"mine\""
            )],
        );
    }
    users.run_as_admin(&["grant add u manage,redrive mine"]);
    commands
        .iter()
        .for_each(|command| drop(users.run("u", command).ok()));
    let stat = users.run("ada", "stat mine -o json").ok().json();
    assert_eq!(stat["length"], 0, "{stat}");
    users.run("u", "publish mine x").fails(
        1,
        &["lacks publish permission on anything in the namespace"],
    );
}
