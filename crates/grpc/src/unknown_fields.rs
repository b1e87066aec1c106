//! Decodes messages that Go's parser accepts and prost rejects.
//!
//! Go treats protobuf groups, and fields with an unexpected wire type, as unknown fields. This module changes the
//! number of each such field, in place, to a number that the message does not use. prost then skips the field when the
//! message is decoded again. Only messages that prost has rejected take this path, so it adds no cost to other
//! messages.

use bytes::Bytes;
use prost::encoding::WireType;
use quorate_proto::describe::{Field, Kind, Message};

/// Go's limit for nested messages.
const GO_MESSAGES_MAX: usize = 10_000;

/// Go's limit for nested groups.
const GO_GROUPS_MAX: usize = 10_001;

/// prost's limit for nested messages.
const MESSAGES_MAX: usize = 100;

/// Largest field number.
const NUMBER_MAX: u64 = (1 << 29) - 1;

/// Why a message cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DecodeFailure {
    /// It is not a valid message.
    Malformed,
    /// A string field contains invalid UTF-8.
    NotUtf8,
    /// It exceeds Go's nesting limit.
    TooDeepForGo,
    /// It exceeds prost's nesting limit, but not Go's.
    TooDeep,
}

/// Renumbers the fields that Go would treat as unknown, so that prost skips them. `table` describes the message.
pub(super) fn mask_unknown_fields(
    table: &'static Message,
    message: &[u8],
) -> Result<Bytes, DecodeFailure> {
    let mut bytes = message.to_vec();
    let mut at = 0;
    let mut deepest = 1;
    // The nested messages that enclose position `at`, outermost first, each with its end offset.
    let mut around = vec![(table, bytes.len())];
    while let Some(&(table, end)) = around.last() {
        if at == end {
            around.pop();
            continue;
        }
        let start = at;
        let (number, wire_type) = tag(&bytes[..end], &mut at)?;
        let field = table.fields.iter().find(|field| u64::from(field.number) == number);
        let is_known = field.is_some_and(|field| is_of(field, wire_type));
        if let Some(Field { kind: Kind::Message(inner), .. }) = field
            && is_known
        {
            let length = varint(&bytes[..end], &mut at)?;
            around.push((*inner, skipped(at, length, end)?));
            deepest = deepest.max(around.len());
            if deepest > GO_MESSAGES_MAX {
                return Err(DecodeFailure::TooDeepForGo);
            }
            continue;
        }
        skip(&bytes[..end], &mut at, number, wire_type)?;
        if !is_known && (field.is_some() || wire_type == WireType::StartGroup) {
            make_unknown(&mut bytes[start..at], table);
        }
    }
    if deepest > MESSAGES_MAX { Err(DecodeFailure::TooDeep) } else { Ok(bytes.into()) }
}

/// Whether `wire_type` is valid for a field. Repeated numeric fields can be packed.
fn is_of(field: &Field, wire_type: WireType) -> bool {
    match field.kind {
        Kind::Message(_) | Kind::String | Kind::Bytes => wire_type == WireType::LengthDelimited,
        _ if wire_type == WireType::LengthDelimited => field.is_repeated,
        _ => wire_type == WireType::Varint,
    }
}

/// Rewrites a field in place as a `bytes` field with a number that `table` does not use. Its size stays the same.
fn make_unknown(field: &mut [u8], table: &Message) {
    let is_free = |number: &u8| table.fields.iter().all(|it| it.number != u32::from(*number));
    let number = (1..16).rev().find(is_free).expect("no message has fields 1 to 15");
    field[0] = number << 3 | WireType::LengthDelimited as u8;
    // Choose how many bytes encode the length, so that the field keeps its size. This may be one byte more than the
    // length needs.
    let rest = field.len() - 1;
    let width = (1..).find(|width| rest - width < 1 << (7 * width)).expect("a field has an end");
    let mut length = rest - width;
    for byte in &mut field[1..=width] {
        *byte = (length & 0x7f) as u8 | 0x80;
        length >>= 7;
    }
    field[width] &= 0x7f;
}

fn tag(bytes: &[u8], at: &mut usize) -> Result<(u64, WireType), DecodeFailure> {
    let tag = varint(bytes, at)?;
    let wire_type = WireType::try_from(tag & 7).map_err(|_| DecodeFailure::Malformed)?;
    let is_number = (1..=NUMBER_MAX).contains(&(tag >> 3));
    if is_number { Ok((tag >> 3, wire_type)) } else { Err(DecodeFailure::Malformed) }
}

fn varint(bytes: &[u8], at: &mut usize) -> Result<u64, DecodeFailure> {
    let mut rest = &bytes[*at..];
    let value = prost::encoding::decode_varint(&mut rest).map_err(|_| DecodeFailure::Malformed)?;
    *at = bytes.len() - rest.len();
    Ok(value)
}

/// The position `length` bytes after `at`, if it is not after `end`.
fn skipped(at: usize, length: u64, end: usize) -> Result<usize, DecodeFailure> {
    let length = usize::try_from(length).ok().filter(|length| *length <= end - at);
    length.map(|length| at + length).ok_or(DecodeFailure::Malformed)
}

/// Skips the value of the field `number`.
fn skip(
    bytes: &[u8],
    at: &mut usize,
    number: u64,
    wire_type: WireType,
) -> Result<(), DecodeFailure> {
    let mut groups = Vec::new();
    let mut next = (number, wire_type);
    loop {
        match next.1 {
            WireType::Varint => _ = varint(bytes, at)?,
            WireType::SixtyFourBit => *at = skipped(*at, 8, bytes.len())?,
            WireType::ThirtyTwoBit => *at = skipped(*at, 4, bytes.len())?,
            WireType::LengthDelimited => {
                let length = varint(bytes, at)?;
                *at = skipped(*at, length, bytes.len())?;
            }
            WireType::StartGroup if groups.len() < GO_GROUPS_MAX => groups.push(next.0),
            WireType::EndGroup if groups.last() == Some(&next.0) => _ = groups.pop(),
            WireType::StartGroup | WireType::EndGroup => return Err(DecodeFailure::Malformed),
        }
        if groups.is_empty() {
            return Ok(());
        }
        next = tag(bytes, at)?;
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorate_proto::describe::{Described, METHODS};
    use quorate_proto::etcdserverpb::{RangeRequest, TxnRequest};

    use super::*;

    fn read<M: prost::Message + Default + Described>(message: &[u8]) -> Result<M, DecodeFailure> {
        let table = M::TABLE.expect("a message of etcd");
        let message = mask_unknown_fields(table, message)?;
        M::decode(message).map_err(|_| DecodeFailure::Malformed)
    }

    /// Encodes a field of type bytes.
    fn field(number: u8, value: &[u8]) -> Vec<u8> {
        let mut field = vec![number << 3 | 2];
        prost::encoding::encode_varint(value.len() as u64, &mut field);
        [field, value.to_vec()].concat()
    }

    #[test]
    fn ignores_fields_of_wrong_type() {
        let wanted = RangeRequest { key: "k".into(), limit: 7, ..RangeRequest::default() };
        let long = [&[0x0b][..], &field(9, &[0; 300]), &[0x0c]].concat();
        let strange: [&[u8]; 6] = [
            b"\x08\x01",
            b"\x0d\x01\x02\x03\x04",
            b"\x11\x01\x02\x03\x04\x05\x06\x07\x08",
            b"\x1a\x01x",
            b"\x0b\x0b\x0c\x0c",
            &long,
        ];
        for strange in strange {
            let message = [&field(1, b"k"), strange, b"\x18\x07"].concat();
            assert!(RangeRequest::decode(&message[..]).is_err());
            assert_eq!(read(&message), Ok(wanted.clone()), "{strange:?}");
        }
        for malformed in
            [&b"\x0b"[..], b"\x0c", b"\x0b\x14", b"\x0a\x02a", b"\x0d\x01", b"\x00\x01"]
        {
            assert_eq!(read::<RangeRequest>(malformed), Err(DecodeFailure::Malformed));
        }
    }

    #[test]
    fn nesting_limits_are_those_of_go() {
        let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| field(2, &field(4, &inner)));
        assert!(read::<TxnRequest>(&nested(40)).is_ok());
        assert_eq!(read::<TxnRequest>(&nested(60)), Err(DecodeFailure::TooDeep));
        assert_eq!(read::<TxnRequest>(&nested(4_999)), Err(DecodeFailure::TooDeep));
        assert_eq!(read::<TxnRequest>(&nested(5_000)), Err(DecodeFailure::TooDeepForGo));
    }

    #[test]
    fn every_message_has_an_unused_field_number() {
        for method in METHODS {
            make_unknown(&mut [0, 0], method.request);
        }
    }
}
