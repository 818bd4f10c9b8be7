//! Calls of the store with messages of any bytes.

use prost::bytes::{Buf as _, BufMut as _};
use store::{Service, Store};
use tonic::Status;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;

/// A client of one store, within the process.
pub(crate) struct Calls(Grpc<Service>);

impl Calls {
    pub(crate) fn to(store: &Store) -> Self {
        Self(Grpc::new(store.service()).max_decoding_message_size(usize::MAX))
    }

    /// Sends a message as it is.
    pub(crate) async fn raw(
        &mut self,
        path: &'static str,
        message: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        self.0.ready().await.map_err(|error| error.to_string())?;
        let path = PathAndQuery::from_static(path);
        let answer = self.0.unary(tonic::Request::new(message), path, Raw).await;
        answer
            .map(tonic::Response::into_inner)
            .map_err(|status| status.message().to_owned())
    }

    pub(crate) async fn call<T: prost::Message + Default>(
        &mut self,
        path: &'static str,
        message: &impl prost::Message,
    ) -> Result<T, String> {
        let answer = self.raw(path, message.encode_to_vec()).await?;
        Ok(T::decode(answer.as_slice()).unwrap())
    }
}

/// Messages that are bytes.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let mut message = vec![0; buffer.remaining()];
        buffer.copy_to_slice(&mut message);
        Ok(Some(message))
    }
}
