use rcgen::{KeyPair, PKCS_ED25519, PublicKeyData as _, SigningKey as _};
use serde_json::{Value, json};

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes)
}

/// A signing key and its public JWK.
fn generate_key(id: &str) -> (KeyPair, Value) {
    let pair = KeyPair::generate_for(&PKCS_ED25519).expect("a key");
    let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": base64(pair.der_bytes()) });
    (pair, jwk)
}

fn encode(part: &Value) -> String {
    base64(part.to_string().as_bytes())
}

fn sign_token(key: &KeyPair, id: Option<&str>, claims: &Value) -> Secret {
    let header = json!({ "alg": "EdDSA", "kid": id });
    let message = format!("{}.{}", encode(&header), encode(claims));
    let signature = key.sign(message.as_bytes()).expect("signed");
    Secret::new(format!("{message}.{}", base64(&signature)))
}

fn claims(change: &[(&str, Value)]) -> Value {
    let mut claims =
        json!({ "iss": "https://sso", "aud": "quorate", "sub": "ada", "exp": NOW_MS / 1000 + 600 });
    for (name, value) in change {
        claims[*name] = value.clone();
    }
    claims
}

fn issuer(keys: Keys) -> Issuer {
    Issuer {
        name: "https://sso".into(),
        audience: "quorate".into(),
        keys,
        user_claim: "sub".into(),
    }
}

#[test]
fn jwt_with_an_unknown_key_id_is_declared_invalid_only_after_refetching_signing_keys() {
    let (_, old) = generate_key("a");
    let (key, new) = generate_key("b");
    let jwt = Jwt::new(Issuer {
        user_claim: "email".into(),
        ..issuer(Keys::Url("https://sso".into()))
    });
    let jwt = jwt.expect("no file");
    let (_, fetched) = jwt.to_fetch().expect("they are to be fetched");
    let replace = |key: &Value| {
        fetched
            .replace(json!({ "keys": [key] }).to_string().as_bytes())
            .expect("a key")
    };
    let token = sign_token(
        &key,
        Some("b"),
        &claims(&[("email", json!("ada@example.org"))]),
    );
    let user = || jwt.shown(&token, NOW_MS).map(|shown| shown.user);
    fetched.begin();
    assert_eq!(user(), Err(Rejected::KeysPending), "nothing was fetched");
    replace(&old);
    assert_eq!(
        user(),
        Err(Rejected::KeysPending),
        "that request began before the token came"
    );
    fetched.begin();
    assert_eq!(
        user(),
        Err(Rejected::KeysPending),
        "the issuer has not answered"
    );
    replace(&old);
    assert_eq!(user(), Err(Rejected::Invalid));
    replace(&new);
    assert_eq!(user().as_deref(), Ok("ada@example.org"));
}

#[tokio::test(start_paused = true)]
async fn jwt_needs_a_valid_signature_issuer_audience_and_time() {
    let dir = std::env::temp_dir().join(format!("quorate-jwt-{}", std::process::id()));
    let (first, jwk) = generate_key("a");
    let (second, other) = generate_key("b");
    std::fs::write(&dir, json!({ "keys": [jwk] }).to_string()).expect("written");
    let jwt = Jwt::new(issuer(Keys::File(dir.clone()))).expect("keys");
    let good = sign_token(&first, Some("a"), &claims(&[]));
    let user = |token: &Secret, now_ms| jwt.shown(token, now_ms).ok().map(|shown| shown.user);
    assert!(is_one(&good));
    assert_eq!(user(&good, NOW_MS).as_deref(), Some("ada"));
    assert_eq!(
        user(&sign_token(&first, None, &claims(&[])), NOW_MS).as_deref(),
        Some("ada"),
        "there is one key"
    );
    assert!(
        user(&good, NOW_MS + 659_000).is_some() && user(&good, NOW_MS + 661_000).is_none(),
        "it ends"
    );
    let soon = sign_token(
        &first,
        Some("a"),
        &claims(&[("nbf", json!(NOW_MS / 1000 + 300))]),
    );
    assert!(user(&soon, NOW_MS).is_none() && user(&soon, NOW_MS + 300_000).is_some());
    let no_end = json!({ "iss": "https://sso", "aud": "quorate", "sub": "ada" });
    for (what, token) in [
        ("another key", sign_token(&second, Some("a"), &claims(&[]))),
        (
            "a key that nobody knows",
            sign_token(&first, Some("c"), &claims(&[])),
        ),
        (
            "another issuer",
            sign_token(
                &first,
                Some("a"),
                &claims(&[("iss", json!("https://evil"))]),
            ),
        ),
        (
            "for others",
            sign_token(&first, Some("a"), &claims(&[("aud", json!("mail"))])),
        ),
        ("without an end", sign_token(&first, Some("a"), &no_end)),
        ("nonsense", Secret::new("a.b.c".into())),
        (
            "no signature",
            Secret::new(format!(
                "{}.{}.",
                base64(b"{\"alg\":\"none\"}"),
                base64(b"{}")
            )),
        ),
    ] {
        assert_eq!(user(&token, NOW_MS), None, "{what}");
    }
    // Replacing the keys invalidates the tokens that the old ones verified.
    std::fs::write(&dir, json!({ "keys": [other] }).to_string()).expect("written");
    tokio::time::advance(std::time::Duration::from_secs(2)).await;
    assert_eq!(user(&good, NOW_MS), None);
    assert!(user(&sign_token(&second, Some("b"), &claims(&[])), NOW_MS).is_some());
    std::fs::remove_file(dir).expect("it was there");
}

#[test]
fn signing_keys_are_cached_until_replaced_and_an_unknown_key_id_triggers_a_fetch() {
    let (first, jwk) = generate_key("a");
    let (second, other) = generate_key("b");
    let keys = Keys::Url("https://sso/keys".into());
    let jwt = Jwt::new(issuer(keys)).expect("no file");
    let (url, fetched) = jwt.to_fetch().expect("they are to be fetched");
    assert_eq!(url, "https://sso/keys");
    let holds = |token: &Secret| jwt.shown(token, NOW_MS).is_ok();
    let [of_a, of_b] =
        [(&first, "a"), (&second, "b")].map(|(key, id)| sign_token(key, Some(id), &claims(&[])));
    assert!(!holds(&of_a), "nothing was fetched yet");
    fetched
        .replace(json!({ "keys": [jwk] }).to_string().as_bytes())
        .expect("a key");
    for nonsense in ["", "<html>", "{\"keys\":[]}"] {
        fetched.replace(nonsense.as_bytes()).expect_err("no keys");
    }
    assert!(holds(&of_a) && !holds(&of_b));
    let asked = tokio::task::unconstrained(fetched.unknown_key());
    assert!(
        futures::FutureExt::now_or_never(asked).is_some(),
        "the key of b was missing"
    );
    fetched
        .replace(json!({ "keys": [other] }).to_string().as_bytes())
        .expect("a key");
    assert!(!holds(&of_a) && holds(&of_b));
}

#[test]
fn api_token_with_two_dots_is_not_mistaken_for_a_jwt() {
    assert!(!is_one(&Secret::new("qrt_0123abcd_ops.eu.prod".into())));
}

#[test]
fn signing_keys_of_unsupported_types_are_skipped() {
    let unknown =
        json!({ "kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "x", "x": "AA", "y": "AA" });
    let set = |keys: Value| parse_key_set(json!({ "keys": keys }).to_string().as_bytes());
    assert!(
        set(json!([unknown, generate_key("a").1]))
            .expect("one is known")
            .find("a")
            .is_some()
    );
    assert!(set(json!([unknown])).is_err());
    assert!(set(json!([{ "kty": "AKP", "kid": "x" }])).is_err());
}

/// The tokens were signed with OpenSSL, one for each algorithm.
#[test]
fn every_algorithm_accepts_its_signature_and_rejects_changed_claims() {
    let text = include_str!("jwt_test.json");
    let fixture: Value = serde_json::from_str(text).expect("JSON");
    let jwt = Jwt::new(issuer(Keys::Url("https://sso".into()))).expect("no file");
    let keys = parse_key_set(text.as_bytes()).expect("keys");
    let user = |token: &str| jwt.verify(token, &keys).ok().map(|shown| shown.user);
    for algorithm in ALGORITHMS {
        let name = format!("{algorithm:?}");
        let token = fixture["tokens"][&name].as_str().expect("a token");
        assert_eq!(user(token).as_deref(), Some("ada"), "{name}");

        let original = token.split('.').nth(1).expect("claims");
        let changed = encode(&claims(&[("sub", json!("admin"))]));
        assert_eq!(user(&token.replace(original, &changed)), None, "{name}");
    }
}
