//! Changes to access control and to the membership are logged by default. The messages and fields match etcd 3.7.1.

use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{
    CreateAccessKeyRequest, DeleteAccessKeyRequest, SetRateLimitRequest,
};
use serde_json::{Value, json};
use support::client::channel;
use support::server::{MemberAddresses, Server, program_under_test};

use super::{DEADLINE, SECRET, assert_has, enable_auth, post, with_token};

fn start() -> Server {
    Server::start_alone(&program_under_test())
}

/// Waits for the first line with `message`, and checks its fields.
async fn assert_logged(member: &Server, message: &str, by_user: &str, fields: Value) {
    let line = member.until_line(&format!("\"msg\":\"{message}\""), DEADLINE).await;
    let line: Value = serde_json::from_str(&line).unwrap();
    assert_has(&line, &fields);
    assert_has(&line, &json!({"by-user": by_user, "by-address": "127.0.0.1"}));
}

#[tokio::test]
async fn changes_of_users_and_roles_are_logged_with_their_author() {
    let member = start();
    let token = enable_auth(&member).await;
    let root = async |path: &str, body| post(&member, &token, &format!("auth/{path}"), body).await;
    let by_root = async |message, fields| assert_logged(&member, message, "root", fields).await;
    assert_logged(&member, "added a user", "", json!({"user-name": "root"})).await;
    let granted = json!({"user-name": "root", "user-roles": ["root"], "added-role-name": "root"});
    assert_logged(&member, "granted a role to a user", "", granted).await;
    assert_logged(&member, "enabled authentication", "", json!({"level": "info"})).await;

    root("role/add", json!({"name": "app"})).await;
    by_root("created a role", json!({"role-name": "app"})).await;
    let perm = json!({"permType": "WRITE", "key": "YQ==", "range_end": "Yg=="});
    root("role/grant", json!({"name": "app", "perm": perm})).await;
    let fields =
        json!({"user-name": "app", "permission-name": "WRITE", "key": "a", "range-end": "b"});
    by_root("granted/updated a permission to a user", fields).await;
    root("role/revoke", json!({"role": "app", "key": "YQ==", "range_end": "Yg=="})).await;
    let fields = json!({"role-name": "app", "key": "a", "range-end": "b"});
    by_root("revoked a permission on range", fields).await;

    let eve = "eve\"\n{";
    root("user/add", json!({"name": eve, "password": "old"})).await;
    root("user/grant", json!({"user": eve, "role": "app"})).await;
    root("user/changepw", json!({"name": eve, "password": SECRET})).await;
    by_root("changed a password of a user", json!({"user-name": eve, "user-roles": ["app"]})).await;
    let login =
        post(&member, "", "auth/authenticate", json!({"name": eve, "password": SECRET})).await;
    post(&member, login["token"].as_str().unwrap(), "auth/disable", json!({})).await;
    let fields = json!({"operation": "AuthDisable", "error": "etcdserver: permission denied"});
    assert_logged(&member, "refused a request to change access", eve, fields).await;
    assert_eq!(member.line("disabled authentication"), None);

    root("user/grant", json!({"user": eve, "role": "root"})).await;
    root("user/revoke", json!({"name": eve, "role": "app"})).await;
    let fields = json!({
        "old-user-roles": ["app", "root"], "new-user-roles": ["root"], "revoked-role-name": "app",
    });
    by_root("revoked a role from a user", fields).await;
    root("user/delete", json!({"name": eve})).await;
    by_root("deleted a user", json!({"user-name": eve, "user-roles": ["root"]})).await;
    root("role/delete", json!({"role": "app"})).await;
    by_root("deleted a role", json!({"role-name": "app"})).await;
    root("disable", json!({})).await;
    by_root("disabled authentication", json!({})).await;
    // The last two strings are the start of a bcrypt hash, in plain text and in base64.
    for secret in [SECRET, &token, "$04$", "JDJ"] {
        assert_eq!(member.line(secret), None);
    }
}

#[tokio::test]
async fn changes_of_access_keys_and_rate_limits_are_logged() {
    let member = start();
    let token = enable_auth(&member).await;
    let by_root = async |message, fields| assert_logged(&member, message, "root", fields).await;
    let mut operate = OperateClient::new(channel(member.endpoint(), DEADLINE));
    let create = with_token(&token, CreateAccessKeyRequest { user: "root".into() });
    let key = operate.create_access_key(create).await.unwrap().into_inner();
    let fields = json!({"user-name": "root", "access-key-id": key.id});
    by_root("created an access key", fields.clone()).await;
    let delete = |id: &str| with_token(&token, DeleteAccessKeyRequest { id: id.into() });
    operate.delete_access_key(delete(&key.secret)).await.unwrap_err();
    operate.delete_access_key(delete(&key.id)).await.unwrap();
    by_root("deleted an access key", fields).await;
    assert_eq!(member.line(&key.secret), None);

    let limit = SetRateLimitRequest { user: "root".into(), writes_per_second: 500 };
    operate.set_rate_limit(with_token(&token, limit)).await.unwrap();
    let fields = json!({"user-name": "root", "writes-per-second": 500});
    by_root("changed the rate limit of a user", fields).await;
}

#[tokio::test]
async fn changes_of_members_are_logged() {
    let member = start();
    let token = enable_auth(&member).await;
    let root = async |path: &str, body| {
        post(&member, &token, &format!("cluster/member/{path}"), body).await
    };
    let by_root = async |message, fields| assert_logged(&member, message, "root", fields).await;
    let [first, second] = ["a", "b"].map(|name| [MemberAddresses::free(name).peer_url]);
    let added = root("add", json!({"peerURLs": first, "isLearner": true})).await;
    let id = added["member"]["ID"].as_str().unwrap();
    let hex = format!("{:x}", id.parse::<u64>().unwrap());
    let fields =
        json!({"added-peer-id": hex, "added-peer-peer-urls": first, "added-peer-is-learner": true});
    by_root("added member", fields).await;
    root("update", json!({"ID": id, "peerURLs": second})).await;
    let fields = json!({"updated-remote-peer-id": hex, "updated-remote-peer-urls": second});
    by_root("updated member", fields).await;
    root("promote", json!({"ID": id})).await;
    let fields = json!({"operation": "MemberPromote", "promoted-member-id": hex});
    by_root("refused a request to change access", fields).await;
    root("remove", json!({"ID": id})).await;
    let fields = json!({"removed-remote-peer-id": hex, "removed-remote-peer-urls": second});
    by_root("removed member", fields).await;
}
