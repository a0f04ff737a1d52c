//! Tests authentication with JWTs from an external issuer.

use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_client::{Client, Grant, NewUser, Permission, Proof};
use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData as _, SigningKey as _};
use serde_json::{Value, json};

use quorate_tls::{Acceptor, HTTP_1, Identity};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::{Cluster, Command, runtime, s};

/// Generates a key pair and the JWK set that publishes its public key.
fn generate_key_and_jwks(id: &str) -> (KeyPair, Value) {
    let pair = KeyPair::generate_for(&PKCS_ED25519).expect("a key");
    let x = URL_SAFE_NO_PAD.encode(pair.der_bytes());
    let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": x });
    (pair, json!({ "keys": [jwk] }))
}

fn sign(key: &KeyPair, id: Option<&str>, claims: &Value) -> String {
    let header = json!({ "alg": "EdDSA", "kid": id });
    let parts = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let message = parts.join(".");
    let signature = key.sign(message.as_bytes()).expect("signed");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// Serves the current value of `text` over HTTPS.
async fn serve_keys(
    listener: tokio::net::TcpListener,
    acceptor: Acceptor,
    text: Arc<Mutex<String>>,
) {
    loop {
        let (socket, _) = listener.accept().await.expect("a connection");
        let Ok(mut stream) = acceptor.accept(socket).await else {
            continue;
        };
        let mut asked = Vec::new();
        while !asked.ends_with(b"\r\n\r\n")
            && stream.read_buf(&mut asked).await.is_ok_and(|read| read > 0)
        {}
        assert!(
            asked.starts_with(b"GET /keys?of=quorate HTTP/1.1\r\n"),
            "{}",
            asked.escape_ascii()
        );
        let text = text.lock().expect("no panic").clone();
        let answer = format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}",
            text.len()
        );
        let _ = stream.write_all(answer.as_bytes()).await; // a disconnected client will retry
        let _ = stream.flush().await;
    }
}

#[test]
fn signing_keys_are_fetched_and_refreshed_from_the_issuer() {
    let mut cluster = Cluster::prepare(1, &["--jwt-issuer", "sso", "--jwt-audience", "quorate"]);
    let dir = cluster.dir().join("web");
    let dir_name = dir.to_str().expect("a path in UTF-8");
    Command::new("", &["tls", "init", "--dir", dir_name])
        .run()
        .ok();
    Command::new("", &["tls", "issue", "sso", "--dir", dir_name])
        .run()
        .ok();
    let identity = Identity {
        cert: dir.join("sso.crt"),
        key: dir.join("sso.key"),
    };
    let acceptor =
        Acceptor::for_clients(identity, None, "web".into(), HTTP_1).expect("certificates");
    let old = generate_key_and_jwks("old");
    let new = generate_key_and_jwks("new");
    let text = Arc::new(Mutex::new(old.1.to_string()));
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970")
        .as_secs();
    let signed = |key: &KeyPair, id: &str| {
        let claims = json!({ "iss": "sso", "aud": "quorate", "sub": "ada", "exp": now + 600 });
        sign(key, Some(id), &claims)
    };
    runtime().block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port");
        let url = format!(
            "https://localhost:{}/keys?of=quorate",
            listener.local_addr().expect("a port").port()
        );
        tokio::spawn(serve_keys(listener, acceptor, Arc::clone(&text)));
        let flags = [cluster.nodes()[0].flags(), &["--jwt-keys".to_owned(), url]].concat();
        let node = cluster.node(0);
        node.set_flags(flags);
        node.set_env(vec![(
            "SSL_CERT_FILE".into(),
            dir.join("ca.crt").to_str().expect("UTF-8").into(),
        )]);
        node.start();
        node.wait_ready();
        let admin = NewUser {
            password: Some("correct horse".into()),
            grants: vec![Grant::admin()],
            ..NewUser::default()
        };
        cluster
            .client(s(30))
            .users()
            .create("ada", admin)
            .await
            .expect("the first");
        let is_in = async |token: String| {
            let builder = Client::builder()
                .endpoints(cluster.endpoints().split(','))
                .timeout(s(60));
            let asked = builder
                .token(token)
                .build()
                .expect("a client")
                .users()
                .who_am_i()
                .await;
            asked
                .map_err(|error| {
                    assert_eq!(
                        error.reason(),
                        Some(&quorate_client::Reason::Unauthenticated)
                    )
                })
                .is_ok()
        };
        assert!(is_in(signed(&old.0, "old")).await);
        *text.lock().expect("no panic") = new.1.to_string();
        assert!(
            is_in(signed(&new.0, "new")).await,
            "the client retries until the new key is fetched"
        );
        assert!(
            !is_in(signed(&old.0, "old")).await,
            "the issuer has this key no more"
        );
    });
}

#[test]
fn jwt_authenticates_the_user_named_in_its_subject_claim() {
    let (pair, keys) = generate_key_and_jwks("a");
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("keys.json");
    std::fs::write(&path, keys.to_string()).expect("written");
    let path = path.to_str().expect("a path in UTF-8");
    let cluster = Cluster::start(
        1,
        &[
            "--jwt-issuer",
            "sso",
            "--jwt-audience",
            "quorate",
            "--jwt-keys",
            path,
        ],
    );
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970")
        .as_secs();
    let signed = |user: &str, audience: &str| {
        let claims = json!({ "iss": "sso", "aud": audience, "sub": user, "exp": now + 600 });
        sign(&pair, None, &claims)
    };
    let with = |token: String| {
        let builder = Client::builder()
            .endpoints(cluster.endpoints().split(','))
            .timeout(s(10));
        builder.token(token).build().expect("a client")
    };
    runtime().block_on(async {
        let users = cluster.client(s(30)).users();
        let admin = NewUser {
            password: Some("correct horse".into()),
            grants: vec![Grant::admin()],
            ..NewUser::default()
        };
        users.create("ada", admin).await.expect("the first");
        let ada = with(signed("ada", "quorate"));
        let (user, by) = ada
            .users()
            .who_am_i()
            .await
            .expect("an answer")
            .expect("there are users");
        assert_eq!(
            (user.name.as_str(), by),
            ("ada", Proof::Token("sso".into()))
        );
        // Permissions come from the grants stored in the cluster. `ben` gets one.
        let ben = NewUser {
            grants: vec![Grant::queue("b", [Permission::Manage])],
            ..NewUser::default()
        };
        ada.users().create("ben", ben).await.expect("ada may");
        let ben = with(signed("ben", "quorate"));
        let create = async |client: &Client, name| {
            let created = client
                .queues()
                .create(name, quorate_client::QueueSettings::default())
                .await;
            created
                .err()
                .and_then(|error| error.reason().map(ToString::to_string))
        };
        assert_eq!(create(&ben, "b").await, None);
        assert_eq!(
            create(&ben, "a").await.as_deref(),
            Some("PERMISSION_DENIED")
        );
        for stranger in [signed("ada", "mail"), signed("cleo", "quorate")] {
            assert_eq!(
                create(&with(stranger), "b").await.as_deref(),
                Some("UNAUTHENTICATED")
            );
        }
        let acts = ada.cluster().audit(0, None).await.expect("the record");
        let records: Vec<_> = acts
            .iter()
            .map(|act| (act.user.as_str(), act.token.as_str(), act.act.as_str()))
            .collect();
        let expected = [
            ("", "", "create-user"),
            ("ada", "sso", "create-user"),
            ("ben", "sso", "create-queue"),
        ];
        assert_eq!(records, expected);
    });
}
