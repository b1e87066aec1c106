//! The services Bulk and GuardedBulk: imports that are too large for a Txn.

use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quorate_base::memory::Charge;
use quorate_grpc::{self as grpc, Code, Status};
use quorate_member::Error;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::{GuardedImportRequest, ImportResponse, ImportedKey};
use quorate_state::{Access, KeyRange, RequestError, bulk};

use crate::api::etcd::Api;

impl Api {
    /// Serves both services.
    pub(crate) async fn import(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let pair_bytes_max = self.member.options().request_bytes_max;
        // Count the keys first: an empty one takes 40 times as much memory once it is decoded.
        let keys = count_keys(&message)?;
        if !memory.try_hold_more(2 * keys * size_of::<ImportedKey>()) {
            return Err(Error::NoMemory.into());
        }
        let request = grpc::offload(message.len(), move || decode(message, pair_bytes_max)).await?;
        let Some(first) = request.keys.first() else {
            let header = Some(self.member.reads.latest_header());
            return Ok(grpc::encode(&ImportResponse { header, succeeded: true }));
        };
        // Keep the imports of users who may not write out of the log. `apply` checks all keys.
        self.member.reads.barrier(self.client.worker()).await?;
        self.member.access.permits(&self.client, Access::Write(KeyRange::Key(&first.key))).await?;
        // An `ImportResponse` is encoded like a `TxnResponse` without operations.
        self.write(Body::Import(request)).await
    }
}

fn count_keys(mut rest: &[u8]) -> Result<usize, Status> {
    let mut fields = 0_usize;
    while !rest.is_empty() {
        let skipped = decode_key(&mut rest).and_then(|(tag, wire_type)| {
            skip_field(wire_type, tag, &mut rest, DecodeContext::default())
        });
        skipped.map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;
        fields += 1;
        if fields as u64 > bulk::KEYS_MAX {
            return Err(RequestError::ImportTooLarge.into());
        }
    }
    Ok(fields)
}

fn decode(message: Bytes, pair_bytes_max: usize) -> Result<GuardedImportRequest, Status> {
    let request: GuardedImportRequest = grpc::decode(message)?;
    bulk::check(&request)?;
    if request.keys.iter().any(|it| it.key.len() + it.value.len() > pair_bytes_max) {
        return Err(RequestError::RequestTooLarge.into());
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn too_many_keys_and_too_large_values_are_refused() {
        let empty_keys = b"\x0a\0".repeat(1 << 20);
        assert!(count_keys(&empty_keys).unwrap_err().message.contains("import is too large"));
        let key = ImportedKey { key: "key".into(), value: "value".into(), ..Default::default() };
        let message = Bytes::from(
            GuardedImportRequest { keys: vec![key], guards: Vec::new() }.encode_to_vec(),
        );
        assert!(decode(message.clone(), 8).is_ok() && decode(message, 7).is_err());
    }
}
