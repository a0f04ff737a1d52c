//! The relay of the example `outbox` loses no row and publishes none twice.

use crate::harness::{Command, Dev, Postgres, s, until};
use crate::manual::examples::built;

/// The relay is killed after it publishes its messages but before it deletes their rows.
#[test]
#[ignore = "full tier: needs PostgreSQL"]
fn outbox_relay_killed_before_deleting_its_rows_publishes_no_duplicates() {
    // First, since the database's time limit counts from its start.
    let program = built("outbox");
    let database = Postgres::start();
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(3, &["--ephemeral"], scratch.path());
    let relay = || {
        Command::of(
            &program.to_string_lossy(),
            &dev.endpoints,
            &[&database.address()],
        )
    };
    let received = |count: &str| {
        let received = dev
            .quorate(&["receive", "bookings", "--count", count, "--body"])
            .ok();
        let mut bodies: Vec<String> = received.stdout.lines().map(str::to_owned).collect();
        bodies.sort();
        bodies
    };
    relay().run().ok(); // creates the tables
    assert_eq!(received("2"), [r#""garden""#, r#""sea view""#]);

    database.sql("INSERT INTO outbox (body) VALUES ('attic'), ('cellar')");
    // Locked rows can be read but not deleted.
    let lock = database
        .psql("BEGIN; SELECT id FROM outbox FOR UPDATE; SELECT pg_sleep(600)")
        .start();
    let free = "SELECT count(*) FROM (SELECT id FROM outbox FOR UPDATE SKIP LOCKED) AS free";
    until("the rows to be locked", s(30), || {
        (database.sql(free) == "0").then_some(())
    });
    let dies = relay().start();
    let waits = "FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'DELETE%'";
    let waiting = format!("SELECT count(*) {waits}");
    until("the relay to delete what it published", s(30), || {
        (database.sql(&waiting) == "1").then_some(())
    });
    dies.kill();
    let four = [r#""attic""#, r#""cellar""#, r#""garden""#, r#""sea view""#];
    assert_eq!(
        received("4"),
        four,
        "it had published them, and they are done"
    );
    assert_eq!(
        database.sql(&format!("SELECT pg_terminate_backend(pid, 30000) {waits}")),
        "t"
    );
    let left = || database.sql("SELECT count(*) FROM outbox");
    assert_eq!(left(), "4", "it had deleted none of them");
    lock.kill();
    database.sql(
        "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE query LIKE '%pg_sleep(600)'",
    );

    relay().run().ok();
    assert_eq!(left(), "0");
    assert_eq!(
        received("2"),
        [r#""garden""#, r#""sea view""#],
        "those that it booked itself"
    );
    let stat = dev.quorate(&["stat", "bookings", "-o", "json"]).json();
    assert_eq!(
        (&stat["length"], &stat["last_position"]),
        (&0.into(), &8.into()),
        "each was published once"
    );
    database.stop();
}
