//! Fuzzes JWT validation, which must reject every input.

#![no_main]

use std::sync::LazyLock;

use quorate_node::service::access::credentials::Secret;
use quorate_node::service::access::jwt::{Issuer, Jwt, Keys};

static JWT: LazyLock<Jwt> = LazyLock::new(|| {
    let keys = std::env::temp_dir().join("quorate-fuzz-keys.json");
    let key = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
    std::fs::write(&keys, key).expect("a temporary file");
    Jwt::new(Issuer {
        name: "i".into(),
        audience: "a".into(),
        keys: Keys::File(keys),
        user_claim: "sub".into(),
    })
    .expect("a key")
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let token = Secret::new(String::from_utf8_lossy(data).into_owned());
    assert!(JWT.shown(&token, 0).is_err());
});
