//! Tests the quotas for keys and for idempotency keys.

use quorate_machine::command::{IDEMPOTENCY_PREFIX, Op, Put, PutNamespace, Quotas, Transact};
use quorate_machine::limits::{KV_BYTES_MAX, KV_KEYS_MAX};
use quorate_machine::read;
use quorate_machine::reply::Refusal;

use crate::both::Both;

fn put(key: &str) -> Op {
    Op::Transact(Transact {
        put: vec![Put {
            key: key.into(),
            ..Put::default()
        }],
        ..Transact::default()
    })
}

fn set_quotas_op(revision: u64, keys: u64, idempotency_keys: u64) -> Op {
    let quotas = Some(Quotas {
        keys,
        idempotency_keys,
        ..Quotas::default()
    });
    Op::PutNamespace(PutNamespace {
        name: "default".into(),
        revision,
        quotas,
    })
}

#[test]
fn kv_keys_and_idempotency_keys_have_separate_quotas() {
    let record = |name| put(&format!("{IDEMPOTENCY_PREFIX}{name}"));
    let mut both = Both::with([set_quotas_op(1, 2, 1), put("a"), put("b"), record("a")]);
    assert_eq!(
        both.try_run(put("c")),
        Err(Refusal::QuotaReached {
            what: "keys",
            limit: 2
        })
    );
    assert_eq!(
        both.try_run(record("b")),
        Err(Refusal::QuotaReached {
            what: "idempotency_keys",
            limit: 1
        })
    );
    let usage = read::namespace(&both.store, "default").expect("it exists");
    assert_eq!((usage.keys, usage.idempotency_keys), (2, 1));
}

#[test]
fn existing_kv_keys_stay_writable_when_the_quota_is_lowered_below_usage() {
    let mut both = Both::with([put("a"), put("b"), set_quotas_op(1, 1, 0), put("a")]);
    assert!(both.try_run(put("c")).is_err());
}

#[test]
fn large_kv_key_quota_raises_both_the_key_limit_and_the_byte_limit() {
    let usual = Quotas::default();
    let large = Quotas {
        keys: 100_000_000,
        ..Quotas::default()
    };
    assert_eq!(
        (usual.keys_max(), usual.kv_bytes_max()),
        (KV_KEYS_MAX, KV_BYTES_MAX)
    );
    assert!(large.keys_max() == 100_000_000 && large.kv_bytes_max() > 90 * KV_BYTES_MAX);
    assert!(usual.idempotency_keys_max() >= 1000 * 24 * 60 * 60);
}
