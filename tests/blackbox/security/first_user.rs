//! Tests that creating credentials reports the correct outcome even if the response is lost.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use quorate_client::{BoxedIo, Client, ClientBuilder, Connector, Grant, NewUser, TcpConnector};

use crate::harness::{Cluster, Command, runtime, s};

/// A connector whose first connection delivers requests but drops the responses.
struct DropFirstResponses(AtomicBool);

impl Connector for DropFirstResponses {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let connecting = TcpConnector.connect(host, port);
        if self.0.swap(true, Ordering::Relaxed) {
            return connecting;
        }
        Box::pin(async move {
            let mut server = connecting.await?;
            let (near, mut far) = tokio::io::duplex(1 << 16);
            tokio::spawn(async move { tokio::io::copy(&mut far, &mut server).await });
            Ok(Box::new(near) as BoxedIo)
        })
    }
}

fn client_dropping_first_responses(cluster: &Cluster) -> ClientBuilder {
    Client::builder()
        .endpoints([cluster.endpoints()])
        .timeout(s(30))
        .connector(DropFirstResponses(false.into()))
}

#[test]
fn creating_the_first_administrator_succeeds_even_if_the_response_is_lost() {
    let cluster = Cluster::start(1, &[]);
    runtime().block_on(async {
        let users = client_dropping_first_responses(&cluster)
            .build()
            .expect("a client")
            .users();
        let [first, second, third] = [(); 3].map(|()| users.new_token("ada"));
        let admin = |token| NewUser {
            token: Some(("t".into(), token)),
            grants: vec![Grant::admin()],
            password: None,
        };
        users
            .create("ada", admin(first.clone()))
            .await
            .expect("created");

        let as_ada = || {
            client_dropping_first_responses(&cluster)
                .token(first.as_str())
                .build()
                .expect("a client")
                .users()
        };
        as_ada()
            .add_token("ada", "second", &second, None)
            .await
            .expect("added");
        as_ada()
            .create("ada", admin(third))
            .await
            .expect_err("this token was never registered");
    });
}

#[test]
fn a_token_can_come_from_a_pipe() {
    let cluster = Cluster::start(1, &[]);
    let file = cluster.path("token");
    cluster
        .quorate(&[
            "user", "create", "ada", "--admin", "--token", "t", "--to", &file,
        ])
        .ok();
    let script = [
        "-c",
        "cat \"$1\" | \"$0\" whoami --token-file /dev/stdin",
        env!("CARGO_BIN_EXE_quorate"),
        &file,
    ];
    let asked = Command::of("sh", &cluster.endpoints(), &script).run().ok();
    assert!(asked.stdout.contains("ada"), "{}", asked.stdout);
}
