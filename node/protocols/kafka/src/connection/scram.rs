//! SCRAM (RFC 5802): the exchange, and the requests that manage its verifiers.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use kafka_protocol::protocol::StrBytes;
use quorate_machine::command::Scram;
use quorate_machine::limits::PAGE_MAX;
use quorate_service::access::credentials::Credentials;
use quorate_service::{Context, FIRST, Service, Target};
use ring::{digest, hmac};
use subtle::ConstantTimeEq as _;

use super::sasl::{Claim, authentication_fault, split_name};
use crate::caller::Caller;
use crate::fault::{ErrorFields as _, Fault};
use crate::wire::text;

const ITERATIONS: std::ops::RangeInclusive<i32> = 4096..=16_384;

/// A SCRAM exchange that is waiting for the client's proof.
pub(super) struct Exchange {
    name: String,
    verifier: Scram,
    nonce: String,
    /// The header of the client's first message, which its final message must repeat.
    binding: String,
    /// The messages so far, which the proof covers.
    transcript: String,
}

fn sign(bits: u32, key: &[u8], message: &[u8]) -> Bytes {
    let algorithm = if bits == 256 {
        hmac::HMAC_SHA256
    } else {
        hmac::HMAC_SHA512
    };
    Bytes::copy_from_slice(hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref())
}

fn hash(bits: u32, bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(
        digest::digest(
            if bits == 256 {
                &digest::SHA256
            } else {
                &digest::SHA512
            },
            bytes,
        )
        .as_ref(),
    )
}

fn find_attribute<'a>(message: &'a str, name: &str) -> Option<&'a str> {
    message
        .split(',')
        .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

impl Exchange {
    pub(super) fn begin(service: &Service, bits: u32, first: &str) -> Option<(Self, String)> {
        let (acting_as, bare) = first
            .strip_prefix(['n', 'y'])?
            .strip_prefix(',')?
            .split_once(',')?;
        // Require the user name (`n=`) first. This also rejects a mandatory SCRAM extension,
        // because an extension would precede the name.
        let (name, _) = bare.strip_prefix("n=")?.split_once(',')?;
        (acting_as.is_empty() || acting_as.strip_prefix("a=") == Some(name)).then_some(())?;
        let binding = STANDARD.encode(first.strip_suffix(bare)?);
        let name = name.replace("=2C", ",").replace("=3D", "=");
        let known = service
            .scram_verifiers(split_name(&name).1)
            .into_iter()
            .find(|it| it.bits == bits);
        // Use a fake verifier, so that an unknown user fails at the same step as a wrong password.
        let verifier = known.unwrap_or_else(|| {
            let cluster = service
                .member_id()
                .map(|it| it.cluster_id)
                .unwrap_or_default();
            Scram {
                bits,
                iterations: 4096,
                salt: sign(256, &cluster, split_name(&name).1.as_bytes()),
                ..Scram::default()
            }
        });
        let nonce = format!(
            "{}{:032x}",
            find_attribute(bare, "r")?,
            u128::from_be_bytes(service.random_id())
        );
        let answer = format!(
            "r={nonce},s={},i={}",
            STANDARD.encode(&verifier.salt),
            verifier.iterations
        );
        Some((
            Self {
                name,
                verifier,
                nonce,
                binding,
                transcript: format!("{bare},{answer}"),
            },
            answer,
        ))
    }

    pub(super) fn finish(self, last: &str) -> Result<Claim, Fault> {
        let wrong = || authentication_fault("invalid credentials");
        let Scram {
            bits,
            stored_key,
            server_key,
            ..
        } = self.verifier;
        let (unproven, proof) = last.rsplit_once(",p=").ok_or_else(wrong)?;
        let transcript = format!("{},{unproven}", self.transcript);
        let proof = STANDARD.decode(proof).map_err(|_| wrong())?;
        let signature = sign(bits, &stored_key, transcript.as_bytes());
        let client_key =
            Vec::from_iter(proof.iter().zip(&signature).map(|(one, other)| one ^ other));
        // Compare only the end of the nonce, because librdkafka before 2.6.1 repeats the client
        // nonce in front of it.
        let has_nonce =
            find_attribute(unproven, "r").is_some_and(|nonce| nonce.ends_with(&self.nonce));
        let is_bound = find_attribute(unproven, "c") == Some(&self.binding)
            && find_attribute(unproven, "m").is_none();
        if !has_nonce || !is_bound || !bool::from(hash(bits, &client_key).ct_eq(&stored_key)) {
            return Err(wrong());
        }
        let (namespace, user) = split_name(&self.name);
        let signature = sign(bits, &server_key, transcript.as_bytes());
        let answer = format!("v={}", STANDARD.encode(signature));
        Ok((
            namespace.map(str::to_owned),
            Credentials::Scram(user.into(), stored_key),
            answer,
        ))
    }
}

async fn admit(caller: &Caller) -> Result<Context, Fault> {
    Ok(caller
        .service()
        .admit_for(&caller.login.credentials, Target::Shard(FIRST))
        .await?)
}

fn to_cluster_fault(fault: Fault) -> Fault {
    match fault.code {
        Code::TopicAuthorizationFailed => Fault {
            code: Code::ClusterAuthorizationFailed,
            ..fault
        },
        _ => fault.for_controller(),
    }
}

async fn check_change(
    caller: &Caller,
    user: &str,
    mechanism: i8,
    new: Option<&ScramCredentialUpsertion>,
) -> Result<(), Fault> {
    caller
        .charge_change(if new.is_some() { mechanism } else { !mechanism }, user)
        .await?;
    if !(1..=2).contains(&mechanism) {
        return Err(Code::UnsupportedSaslMechanism.into());
    }
    if new.is_some_and(|it| !ITERATIONS.contains(&it.iterations) || it.salt.len() > 256) {
        return Err(Fault::new(
            Code::UnacceptableCredential,
            "use 4096 to 16384 iterations, and a short salt",
        ));
    }
    Ok(())
}

pub(super) async fn alter(
    caller: &Caller,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let deletions = request
        .deletions
        .iter()
        .map(|it| (&it.name, it.mechanism, None));
    let upsertions = request
        .upsertions
        .iter()
        .map(|it| (&it.name, it.mechanism, Some(it)));
    let changes = Vec::from_iter(deletions.chain(upsertions));
    let mut results = BTreeMap::new();
    // If one change for a user is invalid, apply none of that user's changes.
    for &(user, mechanism, new) in &changes {
        let checked = check_change(caller, user, mechanism, new).await;
        if let known @ Ok(()) = results.entry(user).or_insert(Ok(())) {
            *known = checked.map_err(to_cluster_fault);
        }
    }
    for (user, mechanism, new) in changes {
        let Some(known @ Ok(())) = results.get_mut(user) else {
            continue;
        };
        let change = async {
            let bits = 256 * mechanism as u32;
            let verifier = new.map(|it| Scram {
                bits,
                iterations: it.iterations.cast_unsigned(),
                salt: Bytes::copy_from_slice(&it.salt),
                stored_key: hash(bits, &sign(bits, &it.salted_password, b"Client Key")),
                server_key: sign(bits, &it.salted_password, b"Server Key"),
            });
            Ok(caller
                .service()
                .set_scram(&admit(caller).await?, user, bits, verifier)
                .await?)
        };
        *known = change.await.map_err(to_cluster_fault);
    }
    let listed = |(user, done): (&StrBytes, Result<(), Fault>)| {
        build!(AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code: done.code(),
            error_message: done.message()
        })
    };
    build!(AlterUserScramCredentialsResponse {
        results: results.into_iter().map(listed).collect()
    })
}

pub(super) async fn describe(
    caller: &Caller,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let list = async {
        let context = admit(caller).await?;
        let mut all = BTreeMap::new();
        let mut after = String::new();
        loop {
            let (page, more) = caller.service().users(&context, &after, PAGE_MAX).await?;
            after = page
                .last()
                .map(|last| last.name.clone())
                .unwrap_or_default();
            all.extend(
                page.into_iter()
                    .filter(|it| !it.user.scram.is_empty())
                    .map(|it| (it.name, it.user.scram)),
            );
            if !more {
                return Ok(all);
            }
        }
    };
    let all = list.await.map_err(to_cluster_fault);
    let error_code = all.code();
    let error_message = all.message();
    let all = all.unwrap_or_default();
    let named = BTreeSet::from_iter(request.users.iter().flatten().map(|it| it.name.as_str()));
    let names = if named.is_empty() {
        all.keys().map(String::as_str).collect()
    } else {
        named
    };
    let describe = |name: &str| {
        let info = |it: &Scram| {
            build!(CredentialInfo {
                mechanism: (it.bits / 256) as i8,
                iterations: it.iterations as i32
            })
        };
        let credential_infos = Vec::from_iter(all.get(name).into_iter().flatten().map(info));
        let error_code = if credential_infos.is_empty() {
            Code::ResourceNotFound.code()
        } else {
            0
        };
        build!(DescribeUserScramCredentialsResult {
            user: text(name),
            error_code,
            error_message: None,
            credential_infos
        })
    };
    let results = names
        .into_iter()
        .filter(|_| error_code == 0)
        .map(describe)
        .collect();
    build!(DescribeUserScramCredentialsResponse {
        error_code,
        error_message,
        results
    })
}
