//! JSON web tokens that other programs have signed with the cluster's key.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use support::client::{channel, get, http_post, kv, put};
use support::server::{Server, program_under_test};
use tonic::{Code, Request};

const TIMEOUT: Duration = Duration::from_secs(30);

fn signed(revision: u64) -> String {
    let claims = format!(r#"{{"username":"root","revision":{revision}}}"#);
    let parts = [r#"{"alg":"HS256","typ":"JWT"}"#, &claims].map(|it| URL_SAFE_NO_PAD.encode(it));
    let message = parts.join(".");
    let mut mac = Hmac::<Sha256>::new_from_slice(b"secret").unwrap();
    mac.update(message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
}

fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

/// Regression: reads accepted a token whose auth revision was later than the member's auth revision. The test expects
/// the results that etcd 3.7.1 gives.
#[tokio::test]
async fn reads_need_the_revision_of_the_member() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    std::fs::write(&key, "secret").unwrap();
    let token = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let server = Server::start_alone_with(&program_under_test(), &["--bcrypt-cost=4", &token]);
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"secret"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        let path = format!("/v3/auth/{path}");
        assert_eq!(http_post(server.endpoint(), &path, body).await.0, 200, "{path}");
    }
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    // Each change above has incremented the revision, which begins at 1.
    let mut read = Vec::new();
    for revision in 1..9 {
        let token = signed(revision);
        match kv.range(with(&token, get("a"))).await {
            Ok(_) => read.push(revision),
            Err(status) => {
                assert_eq!(status.code(), Code::InvalidArgument);
                assert_eq!(status.message(), "etcdserver: revision of auth store is old");
            }
        }
        let is_old = read.is_empty();
        assert_eq!(kv.put(with(&token, put("a", ""))).await.is_err(), is_old, "{revision}");
    }
    assert_eq!(read.len(), 1, "{read:?}");
}
