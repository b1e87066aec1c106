//! A write whose cancellation arrives together with it is not proposed.

use std::time::Duration;

use prost::Message;
use rustix::process::Signal;
use support::client::{channel, get, kv, put};
use support::redis::Redis;
use support::server::{Server, program_under_test};
use support::wait::until_true;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const CANCEL: u32 = 8;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The frames of a complete Put call.
fn put_call(stream: u32, key: &str) -> Vec<u8> {
    // HPACK for the method POST, the scheme http, the path and the content type.
    let headers = b"\x83\x86\x04\x14/etcdserverpb.KV/Put\x0f\x10\x10application/grpc";
    let message = put(key, "value").encode_to_vec();
    let body = [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat();
    [frame(HEADERS, END_HEADERS, stream, headers), frame(DATA, END_STREAM, stream, &body)].concat()
}

/// Regression: a put that had timed out on a paused member overwrote a newer value when the member continued.
#[tokio::test]
async fn paused_member_drops_canceled_puts_but_runs_complete_redis_commands() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let member = Server::start_alone_with(&program_under_test(), &flags);
    let mut kv = kv(channel(member.endpoint(), Duration::from_secs(60)));
    let mut exists = async |key: &str| kv.range(get(key)).await.unwrap().into_inner().count == 1;
    let mut connect = async |key: &str| {
        let address = member.endpoint().trim_start_matches("http://");
        let mut socket = TcpStream::connect(address).await.unwrap();
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let start = [preface, frame(SETTINGS, 0, 0, &[]), put_call(1, key)];
        socket.write_all(&start.concat()).await.unwrap();
        until_true("the connection works", async || exists(key).await).await;
        socket
    };
    let mut resetting = connect("first").await;
    let mut closing = connect("second").await;
    let mut redis = Redis::to(&member).await;

    member.signal(Signal::STOP);
    let threads = format!("/proc/{}/task", member.process_id());
    let is_paused = async || {
        std::fs::read_dir(&threads).unwrap().all(|thread| {
            let stat = std::fs::read_to_string(thread.unwrap().path().join("stat"));
            stat.is_ok_and(|stat| stat.contains(") T "))
        })
    };
    until_true("all threads are paused", is_paused).await;
    closing.write_all(&put_call(3, "closed")).await.unwrap();
    closing.shutdown().await.unwrap();
    let reset = frame(RST_STREAM, 0, 3, &CANCEL.to_be_bytes());
    let calls = [put_call(3, "reset"), put_call(5, "kept"), reset];
    resetting.write_all(&calls.concat()).await.unwrap();
    redis.send("set key value\r\n").await;
    drop(redis);
    member.signal(Signal::CONT);

    let mut redis = Redis::to(&member).await;
    until_true("the SET has run", async || redis.call("get key").await == "value").await;
    until_true("the last put has run", async || exists("kept").await).await;
    assert_eq!([exists("reset").await, exists("closed").await], [false; 2]);
}
