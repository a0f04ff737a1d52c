//! Serves all unary RPCs through one instantiation of tonic's request handling, with boxed
//! messages. tonic would otherwise be compiled again for each RPC's pair of types.

use std::any::Any;

use prost::Message;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::BoxFuture;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

use crate::codec::{Counting, Parts};

type Encode = dyn FnOnce(&mut EncodeBuf<'_>) -> Result<(), Status> + Send;
type Pending = BoxFuture<Response<Output>, Status>;

pub(crate) struct Input(Box<dyn Any + Send>);
pub(crate) struct Output(Box<Encode>);
pub(crate) struct Method(Box<dyn FnMut(Request<Input>) -> Pending + Send>);

#[derive(Clone, Copy)]
pub(crate) struct Boxing(fn(&mut DecodeBuf<'_>) -> Result<Option<Input>, Status>);

/// Boxes a gRPC method and its codec, which erases their message types.
pub(crate) fn erase<S, R, A>(mut method: S) -> (Method, Boxing)
where
    S: UnaryService<R, Response = A, Future = BoxFuture<Response<A>, Status>> + Send + 'static,
    R: Message + Parts + Default + 'static,
    A: Message + 'static,
{
    let call = move |request: Request<Input>| -> Pending {
        let pending = method
            .call(request.map(|input| *input.0.downcast().expect("its own codec decoded it")));
        let output = |answer: A| {
            Output(Box::new(move |buf| {
                Counting::<A, R>::default().encoder().encode(answer, buf)
            }))
        };
        Box::pin(async move { Ok(pending.await?.map(output)) })
    };
    let codec = Boxing(|buf| {
        Ok(Counting::<A, R>::default()
            .decoder()
            .decode(buf)?
            .map(|input| Input(Box::new(input))))
    });
    (Method(Box::new(call)), codec)
}

impl UnaryService<Input> for Method {
    type Response = Output;
    type Future = Pending;

    fn call(&mut self, request: Request<Input>) -> Pending {
        self.0(request)
    }
}

impl Codec for Boxing {
    type Encode = Output;
    type Decode = Input;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Boxing {
    type Item = Output;
    type Error = Status;

    fn encode(&mut self, output: Output, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        output.0(buf)
    }
}

impl Decoder for Boxing {
    type Item = Input;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<Input>, Status> {
        self.0(buf)
    }
}
