//! Responses in JSON.

use http::{Response, StatusCode};
use quorate_grpc::Body;
use serde::Serialize;

use crate::api::http::{forbid_sniffing, with};

pub(super) fn text(content: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(content).expect("numbers and texts are JSON")
}

pub(super) fn json(text: Vec<u8>) -> Response<Body> {
    let mut response = with(StatusCode::OK, "application/json", text);
    forbid_sniffing(&mut response);
    response
}
