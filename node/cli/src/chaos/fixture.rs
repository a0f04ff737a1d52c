//! `quorate test-cluster`: a temporary cluster for the pytest and Node.js fixtures, and for other
//! languages.

use std::io;

use quorate_node::Components;
use quorate_testing::Nodes;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::gateway::Gateway;
use super::process::Workspace;
use crate::output::print_json;
use crate::stop::Stop;
use crate::{Failure, build_info, units};

/// Flags of `test-cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  Start three nodes, kill the leader, skip a day and stop:
    printf 'kill-leader\\nadvance 24h\\n' | quorate test-cluster --nodes 3
  Cut one node off from the others:
    printf 'partition n1\\nleader\\n' | quorate test-cluster --nodes 3

It prints the addresses as one line of JSON. Then it answers each line of standard input with a line of JSON, \
which has the key \"error\" if the command failed. At the end of the input, it stops and deletes its data. \
The commands are leader, kill-leader, partition NODE..., heal, expire-leases, advance DURATION and skip-time on|off.
")]
pub(crate) struct Args {
    /// Number of nodes, 1 to 9. They are named n1, n2 and so on
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
}

/// The components of a temporary cluster.
pub(super) fn components() -> Components {
    quorate_node::descriptors::raise();
    Components {
        http_api: Some(quorate_http::routes),
        commit: build_info::COMMIT,
        ..Components::system()
    }
}

pub(super) fn cluster_start_failure(error: io::Error) -> Failure {
    let action = "check the space in the temporary directory (TMPDIR), and the limit on open files";
    Failure::new(
        format!("failed to start the temporary cluster: {error}"),
        action,
    )
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let mut stop = Stop::with_hangup()?;
    let workspace = Workspace::new().map_err(cluster_start_failure)?;
    let nodes = Nodes::start(args.nodes.into(), components(), workspace.path().into())
        .await
        .map_err(cluster_start_failure)?;
    let outcome = tokio::select! {
        biased;
        () = stop.requested() => Ok(()),
        outcome = serve(&nodes) => outcome,
    };
    nodes.stop().await;
    outcome
}

async fn serve(nodes: &Nodes) -> Result<(), Failure> {
    let gateway = Gateway::new("test", nodes.endpoints()).map_err(cluster_start_failure)?;
    let amqp_url = gateway.url().map_err(cluster_start_failure)?;
    print_json(
        &json!({"endpoints": nodes.endpoints(), "http_url": nodes.http_url(), "amqp_url": amqp_url}),
    )?;
    let mut lines = BufReader::new(tokio::io::stdin()).split(b'\n');
    let mut skips_time = false;
    loop {
        let line = match skips_time {
            true => nodes
                .skipping_time(lines.next_segment())
                .await
                .map_err(|error| Failure::new(format!("failed to skip time: {error}"), ""))?,
            false => lines.next_segment().await,
        };
        let Ok(Some(line)) = line else { break };
        let line = String::from_utf8_lossy(&line);
        let answer =
            run_control_command(nodes, line.trim_start_matches('\u{feff}'), &mut skips_time).await;
        print_json(&answer.unwrap_or_else(|error| json!({"error": error.to_string()})))?;
    }
    Ok(())
}

async fn run_control_command(
    nodes: &Nodes,
    line: &str,
    skips_time: &mut bool,
) -> io::Result<Value> {
    match Vec::from_iter(line.split_whitespace())[..] {
        ["leader"] => return Ok(json!({"node": Nodes::name(nodes.await_leader().await?)})),
        ["kill-leader"] => return Ok(json!({"node": Nodes::name(nodes.kill_leader().await?)})),
        ["partition", ref names @ ..] if !names.is_empty() => {
            nodes.partition(
                names
                    .iter()
                    .map(|name| nodes.find(name))
                    .collect::<io::Result<_>>()?,
            );
        }
        ["heal"] => nodes.partition([].into()),
        ["skip-time", switch @ ("on" | "off")] => *skips_time = switch == "on",
        ["expire-leases"] => nodes.expire_leases().await?,
        ["advance", ref by @ ..] => {
            let by = units::duration(&by.join(" ")).map_err(io::Error::other)?;
            if by.as_secs() > 100 * 365 * 24 * 3600 {
                return Err(io::Error::other(
                    "the clock can advance by at most 100 years at a time",
                ));
            }
            nodes.advance(by).await?;
        }
        _ => {
            let known = "leader, kill-leader, partition NODE..., heal, expire-leases, advance DURATION and skip-time on|off";
            return Err(io::Error::other(format!(
                "invalid command {:?}; the commands are {known}",
                line.trim()
            )));
        }
    }
    Ok(json!({"now_ms": nodes.now_ms()}))
}
