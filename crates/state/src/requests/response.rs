//! The encoding of a kept response.
//!
//! ```text
//! response   <revision> <result>?                    the result is missing if it was too large
//! result     0 <has previous pair> <pair>?           Put
//!            1 <deleted> <count> <pair>*             DeleteRange
//!            2 <length> <count> <more> <pairs>       Range
//!            3 <succeeded> <count> (<revision> <result>)*    Txn
//!            4 <id> <TTL> <expiry>                   LeaseGrant
//!            5 <id>                                  LeaseRevoke
//! ```
//! Numbers are varints. Byte strings are prefixed with their length.

use bytes::Bytes;
use quorate_data_model::varint::{put_bytes, put_number, take_number};

use crate::response::{
    DeleteRangeResult, LeaseInfo, OpResult, PutResult, RangeResult, Repeated, Response,
    TxnOpResult, TxnResult,
};

const PUT: u64 = 0;
const DELETE_RANGE: u64 = 1;
const RANGE: u64 = 2;
const TXN: u64 = 3;
const LEASE_GRANT: u64 = 4;
const LEASE_REVOKE: u64 = 5;

/// Encodes the response of a command that left the store at `revision`.
pub(super) fn encode(revision: i64, response: Option<&Response>) -> Vec<u8> {
    let mut out = Vec::new();
    put_number(&mut out, revision.cast_unsigned());
    match response {
        Some(Response::Operation(result)) => put_result(&mut out, result),
        Some(Response::LeaseGrant(LeaseInfo { id, ttl_seconds, expires_at_ms })) => {
            let (id, ttl_seconds) = (id.cast_unsigned(), ttl_seconds.cast_unsigned());
            put_numbers(&mut out, &[LEASE_GRANT, id, ttl_seconds, *expires_at_ms]);
        }
        Some(Response::LeaseRevoke(id)) => {
            put_numbers(&mut out, &[LEASE_REVOKE, id.cast_unsigned()])
        }
        // No other command has a request id.
        Some(_) | None => {}
    }
    out
}

fn put_result(out: &mut Vec<u8>, result: &OpResult) {
    match result {
        OpResult::Put(PutResult { prev_kv, omitted_bytes: _ }) => {
            put_numbers(out, &[PUT, prev_kv.is_some().into()]);
            prev_kv.iter().for_each(|kv| put_bytes(out, kv));
        }
        OpResult::DeleteRange(DeleteRangeResult { deleted, prev_kvs, omitted_bytes: _ }) => {
            put_numbers(out, &[DELETE_RANGE, deleted.cast_unsigned(), prev_kvs.len() as u64]);
            prev_kvs.iter().for_each(|kv| put_bytes(out, kv));
        }
        OpResult::Range(RangeResult { kvs, len, count, more, omitted_bytes: _ }) => {
            put_numbers(out, &[RANGE, *len as u64, count.cast_unsigned(), (*more).into()]);
            put_bytes(out, kvs);
        }
        OpResult::Txn(TxnResult { succeeded, operations }) => {
            put_numbers(out, &[TXN, (*succeeded).into(), operations.len() as u64]);
            for TxnOpResult { revision, result } in operations {
                put_number(out, revision.cast_unsigned());
                put_result(out, result);
            }
        }
    }
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| put_number(out, *number));
}

/// The inverse of [`encode`].
pub(super) fn decode(encoded: &[u8]) -> Repeated {
    let mut reader = Reader(encoded);
    Repeated { revision: reader.signed().unwrap_or(0), response: reader.response() }
}

/// Reads numbers and bytes. Each method returns `None` if the input ends too early.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn number(&mut self) -> Option<u64> {
        take_number(&mut self.0)
    }

    fn signed(&mut self) -> Option<i64> {
        self.number().map(u64::cast_signed)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }

    fn pairs(&mut self) -> Option<Vec<Bytes>> {
        (0..self.number()?).map(|_| self.bytes().map(Bytes::copy_from_slice)).collect()
    }

    fn response(&mut self) -> Option<Response> {
        Some(match self.number()? {
            LEASE_GRANT => Response::LeaseGrant(LeaseInfo {
                id: self.signed()?,
                ttl_seconds: self.signed()?,
                expires_at_ms: self.number()?,
            }),
            LEASE_REVOKE => Response::LeaseRevoke(self.signed()?),
            kind => Response::Operation(self.result(kind)?),
        })
    }

    fn result(&mut self, kind: u64) -> Option<OpResult> {
        Some(match kind {
            PUT => OpResult::Put(PutResult { prev_kv: self.pairs()?.pop(), omitted_bytes: 0 }),
            DELETE_RANGE => OpResult::DeleteRange(DeleteRangeResult {
                deleted: self.signed()?,
                prev_kvs: self.pairs()?,
                omitted_bytes: 0,
            }),
            RANGE => OpResult::Range(RangeResult {
                len: usize::try_from(self.number()?).ok()?,
                count: self.signed()?,
                more: self.number()? != 0,
                kvs: Bytes::copy_from_slice(self.bytes()?),
                omitted_bytes: 0,
            }),
            TXN => OpResult::Txn(TxnResult {
                succeeded: self.number()? != 0,
                operations: (0..self.number()?).map(|_| self.operation()).collect::<Option<_>>()?,
            }),
            _ => return None,
        })
    }

    fn operation(&mut self) -> Option<TxnOpResult> {
        let (revision, kind) = (self.signed()?, self.number()?);
        Some(TxnOpResult { revision, result: self.result(kind)? })
    }
}
