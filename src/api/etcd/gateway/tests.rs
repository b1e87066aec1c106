//! Tests of the conversion in both directions. Responses of etcd are recorded in
//! `tests/scripts/conformance/gateway`.

use prost::Message as _;
use quorate_proto::describe::{Kind, METHODS, Message, method};
use quorate_proto::etcdserverpb::{
    LeaseGrantResponse, RangeRequest, ResponseHeader, TxnRequest, WatchRequest, WatchResponse,
};
use quorate_proto::mvccpb::{Event, KeyValue};

use super::scanner::Values;
use super::{from_json, to_json};
use crate::fuzz::fuzz;

fn request(path: &str) -> &'static Message {
    method(path).expect("a method of etcd").request
}

fn json_of(message: &'static Message, wire: &[u8]) -> String {
    let mut json = Vec::new();
    to_json::write_message(message, wire, &mut json).expect("well formed");
    String::from_utf8(json).expect("JSON is text")
}

#[test]
fn converts_request() {
    let json = r#" {"key": "YQ==", "rangeEnd":"Yg", "limit": "7", "sort_order":"DESCEND",
        "serializable":true, "min_mod_revision":-3, "unknown": [{"key":"\u00e9"}] } "#;
    let wire =
        from_json::read_message(request("/etcdserverpb.KV/Range"), json.trim().as_bytes()).unwrap();
    let expected = RangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        limit: 7,
        sort_order: 2,
        serializable: true,
        min_mod_revision: -3,
        ..RangeRequest::default()
    };
    assert_eq!(RangeRequest::decode(&wire[..]), Ok(expected));
}

#[test]
fn omits_default_values() {
    let header = Some(ResponseHeader { cluster_id: u64::MAX, revision: -1, ..Default::default() });
    let kv = KeyValue { key: vec![0xfb, 0xff].into(), lease: 5, ..KeyValue::default() };
    let put = Event { kv: Some(kv.clone()), ..Event::default() };
    let delete = Event { r#type: 1, prev_kv: Some(KeyValue::default()), ..Event::default() };
    let response = WatchResponse {
        header,
        cancel_reason: "\"a\"\n\u{1}\u{e9}".to_owned(),
        events: vec![put, delete],
        ..WatchResponse::default()
    };
    let answer = method("/etcdserverpb.Watch/Watch").unwrap().answer;
    let expected = concat!(
        r#"{"header":{"cluster_id":"18446744073709551615","revision":"-1"},"#,
        r#""cancel_reason":"\"a\"\n\u0001é","events":[{"kv":{"key":"+/8=","lease":"5"}},"#,
        r#"{"type":"DELETE","prev_kv":{}}]}"#
    );
    assert_eq!(json_of(answer, &response.encode_to_vec()), expected);
    let grant = LeaseGrantResponse::default().encode_to_vec();
    assert_eq!(json_of(method("/etcdserverpb.Lease/LeaseGrant").unwrap().answer, &grant), "{}");
}

/// No response may have a repeated numeric field, because it would use protobuf's packed encoding, which `to_json` does
/// not support.
#[test]
fn no_response_has_repeated_numbers() {
    fn check(message: &'static Message, depth: usize) {
        for field in message.fields.iter().filter(|_| depth < 6) {
            match field.kind {
                Kind::Message(inner) => check(inner, depth + 1),
                Kind::String | Kind::Bytes => {}
                _ => assert!(!field.is_repeated, "{} of {}", field.name, message.name),
            }
        }
    }
    METHODS.iter().for_each(|method| check(method.answer, 0));
}

#[test]
fn limits_nesting() {
    let nested = |depth: usize| {
        let open = r#"{"success":[{"request_txn":"#.repeat(depth);
        from_json::read_message(
            request("/etcdserverpb.KV/Txn"),
            (open + "{}" + &"}]}".repeat(depth)).as_bytes(),
        )
    };
    assert!(nested(150).is_ok());
    assert_eq!(nested(5000), Err("proto: exceeded max recursion depth".to_owned()));
}

/// Requests of several methods.
fn samples() -> Vec<Vec<u8>> {
    let texts = [
        r#"{"key":"YQ==","range_end":"Yg==","limit":"1","sort_order":"ASCEND","revision":1e2}"#,
        r#"{"compare":[{"key":"YQ","target":"MOD","mod_revision":"0"},{"value":"-_-_"}],
            "success":[{"request_put":{"key":"YQ==","value":"MQ==","prev_kv":true}},
            {"requestTxn":{"failure":[{"request_range":{}}]}}],"nope":[1,{"a":null}]}"#,
        r#"{"create_request":{"key":"YQ==","filters":["NOPUT",1],"watch_id":-5}} {"progress_request":{}}"#,
        r#"{"ID":"7","peerURLs":["http:\/\/a","\ud83d\ude00\u00e9\n"],"isLearner":false}"#,
    ];
    // The first byte selects the method.
    let numbered = [0_u8, 3, 5, 11].into_iter().zip(texts);
    numbered.map(|(number, text)| [&[number], text.as_bytes()].concat()).collect()
}

/// Any input is either refused, or converted to a message that survives a round trip through JSON.
#[test]
fn fuzz_json() {
    fuzz("json", "--lib fuzz_json", &samples(), |input, random| {
        let Some((first, body)) = input.split_first() else { return };
        let method = &METHODS[usize::from(*first) % METHODS.len()];
        let mut values = Values::default();
        let (begin, end) = body.split_at(random.usize(..=body.len()));
        values.push(begin);
        let mut found = Vec::new();
        while let Ok(Some(value)) = values.next() {
            found.push(value);
        }
        values.push(end);
        while let Ok(Some(value)) = values.last() {
            found.push(value);
        }
        for json in found {
            let Ok(wire) = from_json::read_message(method.request, &json) else { continue };
            let json = json_of(method.request, &wire);
            serde_json::from_str::<serde::de::IgnoredAny>(&json).expect("it is JSON");
            let again = from_json::read_message(method.request, json.as_bytes())
                .expect("it was just written");
            assert_eq!(json_of(method.request, &again), json);
            match method.path {
                "/etcdserverpb.KV/Txn" => drop(TxnRequest::decode(&wire[..])),
                "/etcdserverpb.Watch/Watch" => {
                    WatchRequest::decode(&wire[..]).expect("a message");
                }
                _ => {}
            }
        }
    });
}
