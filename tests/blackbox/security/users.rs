//! Tests per-RPC authorization, token revocation and the documented user commands.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::{Buf as _, BufMut as _, Bytes};
use quorate_client::{Client, Grant, NewUser, Permission};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};

use crate::harness::pages::{command_blocks, create_bin_dir};
use crate::harness::root;
use crate::harness::{Cluster, Command, Dev, Output, poll_until, runtime, s};
use crate::security::rpc_permissions::{Access, calls};

/// A pass-through codec for raw bytes, which works for any RPC.
#[derive(Clone, Copy, Default)]
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// Makes an RPC and returns its error code, or `Ok` if the first response arrives. Streaming RPCs
/// get a single request, which looks the same on the wire as a unary call.
pub async fn call_for_status_code(
    endpoint: &str,
    call: &str,
    request: &[u8],
    who: Option<&str>,
) -> Code {
    let channel = Endpoint::from_shared(endpoint.to_owned())
        .expect("an endpoint")
        .connect_lazy();
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.expect("it connects");
    let mut asked = Request::new(tokio_stream::once(Bytes::copy_from_slice(request)));
    if let Some(who) = who {
        asked
            .metadata_mut()
            .insert("authorization", who.parse().expect("ASCII"));
    }
    let path = format!("/quorate.v1.{}", call.replace('.', "/"))
        .parse()
        .expect("a path");
    match grpc.streaming(asked, path, RawCodec).await {
        Err(status) => status.code(),
        Ok(response) => match response.into_inner().message().await {
            Err(status) => status.code(),
            Ok(Some(answer)) if call == "Transactions.Commit" => code_of_commit(answer),
            Ok(_) => Code::Ok,
        },
    }
}

/// A commit stream reports rejections in its responses instead of its status.
fn code_of_commit(answer: Bytes) -> Code {
    use quorate_proto::v1::{CommitResponse, commit_result};
    let mut answer: CommitResponse = prost::Message::decode(answer).expect("a response");
    match answer.results.remove(0).result {
        Some(commit_result::Result::Refused(refusal)) => match refusal.reason.as_str() {
            "UNAUTHENTICATED" => Code::Unauthenticated,
            "PERMISSION_DENIED" => Code::PermissionDenied,
            _ => Code::Unknown,
        },
        _ => Code::Ok,
    }
}

/// Creates an administrator, and returns its client and token.
async fn create_admin(cluster: &Cluster) -> (Client, String) {
    let users = cluster.client(s(30)).users();
    let token = users.new_token("ada");
    let first = Some(("t".to_owned(), token.clone()));
    let admin = NewUser {
        token: first,
        grants: vec![Grant::admin()],
        ..NewUser::default()
    };
    users.create("ada", admin).await.expect("the first");
    let token = token.as_str().to_owned();
    (with_token(cluster, &token), token)
}

async fn create_token(
    users: &quorate_client::Users,
    user: &str,
    name: &str,
    ttl: Option<Duration>,
) -> String {
    let token = users.new_token(user);
    users
        .add_token(user, name, &token, ttl)
        .await
        .expect("it is added");
    token.as_str().to_owned()
}

fn with_token(cluster: &Cluster, token: &str) -> Client {
    let endpoints = cluster.endpoints();
    Client::builder()
        .endpoints(endpoints.split(','))
        .timeout(s(30))
        .token(token)
        .build()
        .expect("a client")
}

#[test]
fn every_rpc_enforces_permissions() {
    let wire = fs::read_to_string(root().join("proto/descriptors.txt")).expect("the wire as text");
    let offered = wire
        .lines()
        .filter_map(|line| line.strip_prefix("call quorate.v1."));
    let offered: BTreeSet<String> = offered
        .map(|call| call.split(' ').next().expect("a name").replace('/', "."))
        .collect();
    let known: BTreeSet<String> = calls()
        .iter()
        .map(|(call, ..)| (*call).to_owned())
        .collect();
    assert_eq!(
        offered, known,
        "left: the calls of the wire; right: those of which this test knows who may make them"
    );

    let cluster = Cluster::start(1, &[]);
    let endpoint = cluster.endpoints();
    let wrong = runtime().block_on(async {
        let (ada, admin) = create_admin(&cluster).await;
        let users = ada.users();
        users
            .create(
                "ben",
                NewUser {
                    password: Some("correct horse".into()),
                    ..NewUser::default()
                },
            )
            .await
            .expect("ben");
        let ben = create_token(&users, "ben", "t", None).await;
        let expired = create_token(&users, "ada", "over", Some(Duration::from_millis(1))).await;
        let revoked = create_token(&users, "ada", "revoked", None).await;
        users
            .revoke_token("ada", "revoked")
            .await
            .expect("it is there");
        let guessed = format!("qrt_{}_ada", "0".repeat(64));
        let bearer = |token: &str| Some(format!("Bearer {token}"));
        let strangers = [
            ("none", None),
            ("wrong", bearer(&guessed)),
            ("expired", bearer(&expired)),
            ("revoked", bearer(&revoked)),
            ("no scheme", Some(admin.clone())),
            ("a wrong password", Some("Basic YmVuOndyb25n".into())), // ben:wrong
        ];
        let mut wrong = Vec::new();
        for (call, access, request) in calls() {
            for (name, who) in &strangers {
                let got = call_for_status_code(&endpoint, call, &request, who.as_deref()).await;
                if got != Code::Unauthenticated {
                    wrong.push(format!("{call} with {name}: {got:?}"));
                }
            }
            let got =
                call_for_status_code(&endpoint, call, &request, bearer(&ben).as_deref()).await;
            let is_let_in = !matches!(got, Code::Unauthenticated | Code::PermissionDenied);
            if is_let_in != (access == Access::Users) {
                wrong.push(format!("{call} by a user without permissions: {got:?}"));
            }
            let got =
                call_for_status_code(&endpoint, call, &request, bearer(&admin).as_deref()).await;
            if matches!(
                got,
                Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented
            ) {
                wrong.push(format!("{call} by an administrator: {got:?}"));
            }
        }
        wrong
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The revocation also survives a failover, because the next leader has the same users.
#[test]
fn revoking_a_token_closes_its_streams() {
    let mut cluster = Cluster::start(3, &[]);
    let runtime = runtime();
    let (ada, tokens) = runtime.block_on(async {
        let (ada, _) = create_admin(&cluster).await;
        ada.queues()
            .create("q", quorate_client::QueueSettings::default())
            .await
            .expect("a queue");
        let users = ada.users();
        let both = [Permission::Consume, Permission::Publish];
        let ben = NewUser {
            grants: vec![Grant::queue("q", both)],
            ..NewUser::default()
        };
        users.create("ben", ben).await.expect("ben");
        let first = create_token(&users, "ben", "first", None).await;
        let second = create_token(&users, "ben", "second", None).await;
        (ada, [first, second])
    });
    let token_file = |name: &str, token: &str| write(cluster.dir(), name, token);
    let files = [
        token_file("first", &tokens[0]),
        token_file("second", &tokens[1]),
    ];
    let receive = |file: &Path| {
        let args = ["receive", "q", "--follow", "--body", "--timeout", "10s"];
        Command::new(&cluster.endpoints(), &args)
            .env("QUORATE_TOKEN_FILE", file)
            .start()
    };
    let first = receive(&files[0]);
    let second = receive(&files[1]);
    let consumers = || {
        runtime
            .block_on(ada.queues().stat("q", "default"))
            .expect("a stat")
            .consumers
    };
    poll_until("both receive", s(20), || (consumers() == 2).then_some(()));
    runtime
        .block_on(ada.users().revoke_token("ben", "first"))
        .expect("it is there");
    first.wait().fails(1, &["UNAUTHENTICATED"]);
    // The second consumer has reconnected and continues under the next leader. That leader must
    // reject the revoked token too.
    let seen = runtime
        .block_on(ada.cluster().members())
        .expect("the members");
    let leads = seen
        .members
        .iter()
        .find(|member| Some(member.id) == seen.leader_id)
        .expect("a leader");
    let leader = cluster
        .nodes()
        .iter()
        .position(|node| node.name == leads.name)
        .expect("one of them");
    cluster.node(leader).kill();
    runtime.block_on(async {
        let ben = with_token(&cluster, &tokens[1]);
        let producer = ben
            .raw_queue("q")
            .producer()
            .open()
            .await
            .expect("it is permitted");
        producer
            .send(Bytes::from("hello"))
            .await
            .expect("room")
            .await
            .expect("a receipt");
    });
    poll_until("what was published comes", s(20), || {
        second.output().contains("hello").then_some(())
    });
    let stat = ["queue", "list", "--timeout", "5s"];
    Command::new(&cluster.endpoints(), &stat)
        .env("QUORATE_TOKEN_FILE", &files[0])
        .run()
        .fails(1, &["UNAUTHENTICATED"]);
}

fn write(dir: &Path, name: &str, text: &str) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, text).expect("a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("a mode");
    path
}

#[test]
fn bootstrap_token_protects_the_cluster_until_the_first_user_exists() {
    let mut cluster = Cluster::prepare(1, &[]);
    let dir = cluster.dir().to_owned();
    let first = write(&dir, "first.token", "a-token-of-at-least-32-characters\n");
    let file = first.to_str().expect("a path in UTF-8").to_owned();
    let flags = [
        cluster.nodes()[0].flags(),
        &["--first-token-file".to_owned(), file],
    ]
    .concat();
    cluster.node(0).set_flags(flags);
    cluster.node(0).start();
    cluster.node(0).wait_ready();
    let run = |who: Option<&Path>, args: &[&str]| -> Output {
        let command = Command::new(&cluster.endpoints(), args);
        who.map_or_else(
            || Command::new(&cluster.endpoints(), args),
            |who| command.env("QUORATE_TOKEN_FILE", who),
        )
        .run()
    };
    run(None, &["queue", "list"]).fails(
        1,
        &["authentication required", "UNAUTHENTICATED", "--token-file"],
    );
    run(Some(&first), &["user", "create", "ben"]).fails(1, &["LAST_ADMIN"]);
    let ada = dir.join("ada.token");
    let to = ada.to_str().expect("a path in UTF-8");
    run(
        Some(&first),
        &[
            "user", "create", "ada", "--admin", "--token", "t", "--to", to,
        ],
    )
    .ok();
    assert_eq!(
        fs::metadata(&ada)
            .expect("it is written")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    // The bootstrap token is invalid once it has created the first user.
    run(Some(&first), &["queue", "list"]).fails(1, &["UNAUTHENTICATED"]);
    run(Some(&ada), &["queue", "create", "q"]).ok();
    fs::set_permissions(&ada, fs::Permissions::from_mode(0o644)).expect("a mode");
    run(Some(&ada), &["queue", "list"]).fails(2, &["the file is accessible to all users"]);
}

#[test]
fn documented_user_management_commands_work() {
    let cluster = Cluster::start(1, &[]);
    let path = create_bin_dir(cluster.dir());
    let page = fs::read_to_string(root().join("docs/security.md")).expect("the page");
    let (_, users) = page.split_once("\n## Users\n").expect("a chapter");
    let (users, _) = users.split_once("\n## ").expect("another one after it");
    for block in command_blocks(users) {
        let path = format!(
            "{}:{}",
            path.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let shell = Command::of("sh", &cluster.endpoints(), &["-e", "-c", &block.commands]);
        shell
            .env("PATH", Path::new(&path))
            .current_dir(cluster.dir())
            .run()
            .ok();
    }
}

#[test]
fn secured_dev_cluster_prints_usage_instructions() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let data = scratch.path().join("data");
    let dev = Dev::start(
        3,
        &[
            "--secure",
            "--data-dir",
            data.to_str().expect("a path in UTF-8"),
        ],
        scratch.path(),
    );
    let instructions = poll_until("what to do with it", s(10), || {
        let said = dev.output();
        said.contains("queue create").then_some(said)
    });
    let commands: Vec<&str> = instructions
        .lines()
        .filter_map(|line| line.strip_prefix("  "))
        .collect();
    assert_eq!(commands.len(), 3, "{instructions}");
    let page = fs::read_to_string(root().join("docs/security.md")).expect("the page");
    let (_, chapter) = page
        .split_once("\n## A secure development cluster\n")
        .expect("a chapter");
    let (chapter, _) = chapter.split_once("\n## ").expect("another one after it");
    let [starts, uses] = &command_blocks(chapter)[..] else {
        panic!("two blocks")
    };
    assert_eq!(starts.commands, "quorate dev --secure");
    let script = format!("{}\n{}", commands.join("\n"), uses.commands);
    let path = format!(
        "{}:{}",
        create_bin_dir(scratch.path()).display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let shell = Command::of("sh", "", &["-e", "-c", &script]).env("PATH", Path::new(&path));
    let output = shell.current_dir(scratch.path()).run().ok();
    assert!(
        output
            .stdout
            .contains("admin, authenticated with the token dev")
            && output.stdout.contains("hello"),
        "{}",
        output.stdout
    );
    Command::new(&dev.endpoints, &["queue", "list", "--timeout", "2s"])
        .env("QUORATE_CA_CERT", &data.join("tls/ca.crt"))
        .run()
        .fails(1, &["UNAUTHENTICATED"]);
}

/// A context saves repeating the connection options. Flags and environment variables override it.
#[test]
fn saved_cli_context_supplies_the_endpoint_and_credentials() {
    let cluster = Cluster::start(1, &[]);
    let pw = write(cluster.dir(), "pw", "correct horse\n");
    let pw = pw.to_str().expect("a path in UTF-8");
    let run = |args: &[&str]| {
        Command::new("", args)
            .env("XDG_CONFIG_HOME", cluster.dir())
            .run()
    };
    run(&["queue", "list", "--timeout", "1s"]).fails(4, &["127.0.0.1:7400"]);
    run(&["context", "add", "here", "--endpoint", &cluster.endpoints()]).ok();
    run(&["user", "create", "ada", "--admin", "--new-password", pw]).ok();
    run(&["queue", "list"]).fails(1, &["UNAUTHENTICATED"]);
    run(&["login", "--user", "ada", "--password-file", pw]).ok();
    assert!(
        run(&["whoami"])
            .ok()
            .stdout
            .starts_with("ada, authenticated with the token login-")
    );
    run(&["queue", "create", "q"]).ok();
    // Logging in again replaces the previous token and deletes its file.
    run(&["login", "--user", "ada", "--password-file", pw]).ok();
    let files = fs::read_dir(cluster.dir().join("quorate"))
        .expect("the directory")
        .count();
    assert_eq!(files, 2, "the contexts and one token");
    run(&["queue", "list", "--context", "nowhere"]).fails(2, &["\"nowhere\" does not exist"]);
    run(&[
        "queue",
        "list",
        "--endpoint",
        "http://127.0.0.1:1",
        "--timeout",
        "1s",
    ])
    .fails(4, &["127.0.0.1:1"]);
    run(&["login", "--user", "ada"]).fails(2, &["--password-file"]);
}

/// A node without a leader must not rely on replicated time to check a token's expiry. That time
/// stopped at the node's last log entry, when the token was still valid.
#[test]
fn leaderless_node_rejects_a_token_that_expired_during_downtime() {
    let mut cluster = Cluster::start(3, &[]);
    let (lasting, expiring) = runtime().block_on(async {
        let (ada, lasting) = create_admin(&cluster).await;
        (
            lasting,
            create_token(&ada.users(), "ada", "short", Some(s(6))).await,
        )
    });
    let over = Instant::now() + s(6);
    let stopped: Vec<_> = (0..3).map(|index| cluster.node(index).stop()).collect();
    assert_eq!(stopped, [0; 3]);
    poll_until("the end of the token", s(60), || {
        (Instant::now() > over).then_some(())
    });
    cluster.node(0).start();
    let endpoints = cluster.endpoints();
    let first = endpoints.split(',').next().expect("three of them");
    let status = |token: &str| {
        std::net::TcpStream::connect(first.trim_start_matches("http://")).ok()?;
        Some(runtime().block_on(call_for_status_code(
            first,
            "Cluster.Status",
            &[],
            Some(&format!("Bearer {token}")),
        )))
    };
    poll_until("an answer for a valid token", s(60), || {
        status(&lasting).filter(|code| *code == Code::Ok)
    });
    assert_ne!(status(&expiring), Some(Code::Ok));
}
