//! Generates random users, most of them valid.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_machine::command::{ApiToken, Grant, Op, Permission, PutUser, Resource, User};
use quorate_model::naive::Naive;

const NAMES: [&str; 3] = ["ada", "ben", "auth0|7 c"];

#[derive(Clone, Copy, Debug)]
pub struct UserChange {
    name: usize,
    /// The kind of user, or `None` to delete it.
    shape: Option<usize>,
    /// Whether to send the wrong revision.
    stale: bool,
    /// The defect to inject, if any.
    defect: Option<usize>,
}

pub fn user_change() -> impl Strategy<Value = UserChange> {
    let shape = prop_oneof![1 => Just(None), 5 => (0usize..5).prop_map(Some)];
    let defect = prop_oneof![4 => Just(None), 1 => (0usize..17).prop_map(Some)];
    (0usize..3, shape, prop::bool::weighted(0.1), defect).prop_map(
        |(name, shape, stale, defect)| UserChange {
            name,
            shape,
            stale,
            defect,
        },
    )
}

fn grant(namespace: &str, resource: i32, pattern: &str, permissions: &[Permission]) -> Grant {
    let permissions = permissions.iter().map(|one| (*one).into()).collect();
    Grant {
        namespace: namespace.into(),
        resource,
        pattern: pattern.into(),
        permissions,
    }
}

fn token(name: &str, expires_ms: u64) -> ApiToken {
    ApiToken {
        name: name.into(),
        hash: Bytes::from(vec![3; 32]),
        expires_ms,
    }
}

fn user_of_shape(shape: usize) -> User {
    let admin = || grant("*", 0, "*", &[Permission::Admin]);
    let password = "$".to_owned();
    let tokens = vec![token("a", 0)];
    match shape {
        0 => User {
            password,
            grants: vec![admin()],
            ..User::default()
        },
        1 => User {
            tokens,
            grants: vec![admin()],
            ..User::default()
        },
        // A user whose only credential expires.
        2 => User {
            tokens: vec![token("a", 9)],
            grants: vec![admin()],
            ..User::default()
        },
        3 => User {
            scram: Vec::new(),
            password,
            tokens,
            grants: vec![grant("default", 0, "*", &[Permission::Admin])],
        },
        _ => {
            let subject = grant(
                "default",
                Resource::Subject.into(),
                "a.*",
                &[Permission::Publish, Permission::Peek],
            );
            User {
                grants: vec![subject, grant("x", 2, "k*", &[Permission::Peek])],
                ..User::default()
            }
        }
    }
}

/// Makes the user invalid in the way that `how` selects.
fn inject_defect(user: &mut User, how: usize) {
    let peek = &[Permission::Peek];
    match how {
        0 => user.password = "x".repeat(257),
        1 => user.tokens = vec![token("a", 0), token("a", 1)],
        2 => user.tokens = vec![token("", 0)],
        3 => {
            user.tokens = vec![ApiToken {
                hash: Bytes::from_static(b"short"),
                ..token("a", 0)
            }]
        }
        4 => user.tokens = (0..65).map(|at| token(&format!("t{at}"), 0)).collect(),
        5 => user.grants = vec![grant("default", 0, "q", peek); 257],
        6 => user.grants = vec![grant("", 0, "q", peek)],
        7 => user.grants = vec![grant("default", 0, "q", &[])],
        8 => user.grants = vec![grant("default", 0, "q", &[Permission::Unspecified])],
        9 => {
            user.grants = vec![grant(
                "default",
                0,
                "q",
                &[Permission::Peek, Permission::Peek],
            )]
        }
        10 => user.grants = vec![grant("default", 0, "q*", &[Permission::Admin])],
        11 => user.grants = vec![grant("default", 3, "q", peek)],
        12 => user.grants = vec![grant("default", 0, "*q", peek)],
        13 => user.grants = vec![grant("default", 2, &"k".repeat(201), peek)],
        14 => user.grants = vec![grant("default", 1, "a..b", peek)],
        15 => user.grants = vec![grant("default", 1, "", peek)],
        _ => {
            user.grants = vec![Grant {
                permissions: vec![7],
                ..grant("default", 0, "q", peek)
            }]
        }
    }
}

impl UserChange {
    pub fn resolve(self, naive: &Naive) -> Op {
        let Self {
            name,
            shape,
            stale,
            defect,
        } = self;
        let name = if defect == Some(0) && stale {
            "a b "
        } else {
            NAMES[name]
        }
        .to_owned();
        let known = naive.users.get(&name).map_or(0, |known| known.revision);
        let mut user = shape.map(user_of_shape);
        if let (Some(user), Some(how)) = (&mut user, defect) {
            inject_defect(user, how);
        }
        Op::PutUser(PutUser {
            name,
            revision: known + u64::from(stale),
            user,
        })
    }
}
