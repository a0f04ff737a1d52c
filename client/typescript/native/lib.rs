//! Exposes `quorate_binding` to Node.js. Only a pending call keeps the process alive.
#![allow(missing_docs, reason = "napi generates public items")]

use bytes::Bytes;
use napi::bindgen_prelude::{BufferSlice, Either, Env, Object, ToNapiValue as _, Unknown};
use napi::{Error, Result};
use napi_derive::napi;
use quorate_binding::{AbortHandle, Reply, Started};

#[napi]
pub struct Engine(quorate_binding::Engine);

#[napi]
pub struct Abort(AbortHandle);

#[napi]
impl Abort {
    #[napi]
    pub fn abort(&self) {
        self.0.abort();
    }
}

#[napi]
impl Engine {
    /// Creates an engine. An error's message describes the error in JSON.
    #[napi(constructor, catch_unwind)]
    pub fn new(options: String) -> Result<Self> {
        quorate_binding::Engine::new(&options)
            .map(Self)
            .map_err(|failed| Error::from_reason(failed.json))
    }

    /// Returns a reply, or `[promise of a reply, Abort]`. A reply is JSON, or `[ok, JSON, buffer]`.
    #[napi(catch_unwind)]
    pub fn call<'env>(
        &self,
        env: &'env Env,
        op: String,
        arguments: String,
        data: Option<BufferSlice<'_>>,
    ) -> Result<Either<Unknown<'env>, (Object<'env>, Abort)>> {
        let data = data.map_or_else(Bytes::new, |data| Bytes::copy_from_slice(&data));
        match self.0.call(&op, &arguments, data) {
            Started::Done(reply) => reply_to_js(env, reply).map(Either::A),
            Started::Waiting(call) => {
                let (deferred, promise) = env.create_deferred()?;
                let resolve = |reply| {
                    deferred
                        .resolve(|env| reply_to_js(&env, reply).map(|it| napi::JsValue::raw(&it)))
                };
                Ok(Either::B((promise, Abort(call.spawn(resolve)))))
            }
        }
    }

    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

#[napi]
pub fn partition_of(key: &[u8], partitions: u32) -> u32 {
    quorate_binding::partition_of(key, partitions)
}

fn reply_to_js(env: &Env, reply: Reply) -> Result<Unknown<'_>> {
    if reply.is_ok && reply.data.is_empty() {
        return reply.json.into_unknown(env);
    }
    // Copy the data, since V8 frees its own buffers sooner and more cheaply than external ones.
    (
        reply.is_ok,
        reply.json,
        BufferSlice::copy_from(env, &reply.data)?,
    )
        .into_unknown(env)
}
