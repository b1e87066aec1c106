//! Logins, expired tokens, permissions and TLS.

use std::process::Command;
use std::time::Duration;

use quorate_client::raw::proto::authpb::Permission;
use quorate_client::raw::proto::authpb::permission::Type;
use quorate_client::raw::proto::etcdserverpb::auth_client::AuthClient;
use quorate_client::raw::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};
use quorate_client::raw::tonic::Code;
use quorate_client::{Client, Error, Tls};
use support::certificates::Authority;
use support::program::{output, quoratectl};
use support::server::{MemberAddresses, Server, program_under_test};

use super::setup::{builder, programs, soon};

/// Calls a method of the Auth service through the raw API.
macro_rules! auth {
    ($client:expr, $method:ident, $request:expr) => {{
        let request = $request;
        let repeat = quorate_client::raw::Repeat::Never;
        let call = $client.call(repeat, &request, |session, request| async move {
            AuthClient::new(session.channel).$method(request).await
        });
        call.await.unwrap();
    }};
}

async fn grant_role(root: &Client, name: &str) {
    auth!(root, user_grant_role, AuthUserGrantRoleRequest { user: name.into(), role: name.into() });
}

/// Enables authentication, with a user `app` that may use the prefix `p/`. Returns the clients of `root` and `app`,
/// which both connected before authentication was enabled.
async fn with_users(server: &Server) -> (Client, Client) {
    let root = builder([server.endpoint()]).user("root", "secret").connect().await.unwrap();
    let app = builder([server.endpoint()]).user("app", "secret").connect().await.unwrap();
    for name in ["root", "app"] {
        let password = "secret".into();
        auth!(
            root,
            user_add,
            AuthUserAddRequest { name: name.into(), password, ..Default::default() }
        );
        auth!(root, role_add, AuthRoleAddRequest { name: name.into() });
        grant_role(&root, name).await;
    }
    let perm_type = Type::Readwrite.into();
    let perm = Some(Permission { perm_type, key: "p/".into(), range_end: "p0".into() });
    auth!(root, role_grant_permission, AuthRoleGrantPermissionRequest { name: "app".into(), perm });
    auth!(root, auth_enable, AuthEnableRequest {});
    (root, app)
}

/// Invalidates the tokens of `app`, by setting another hash of the same password.
async fn invalidate_tokens(root: &Client) {
    let hash = bcrypt::hash("secret", 4).unwrap();
    let hashed_password = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, hash);
    let request =
        AuthUserChangePasswordRequest { name: "app".into(), hashed_password, ..Default::default() };
    auth!(root, user_change_password, request);
}

#[tokio::test]
async fn tokens_are_renewed_and_refusals_are_reported() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let (root, app) = with_users(&server).await;
        let first = app.put("p/k", "1").await.unwrap();
        invalidate_tokens(&root).await;
        let mut watch = app.watch("p/k").from_revision(first).await.unwrap();
        assert_eq!(soon(watch.next()).await.unwrap().revision, first);
        invalidate_tokens(&root).await;
        assert_eq!(app.put("p/k", "2").await.unwrap(), first + 1);
        assert_eq!(soon(watch.next()).await.unwrap().revision, first + 1);

        let error = app.put("other", "").await.unwrap_err();
        assert!(matches!(&error, Error::Rpc(it) if it.code() == Code::PermissionDenied), "{error}");
        let error = app.watch("other").from_revision(1).await.unwrap_err();
        assert!(error.to_string().contains("permission denied"), "{error}");
        let error = app.view_text("").await.unwrap_err();
        assert!(error.to_string().contains("permission denied"), "{error}");

        let wrong = builder([server.endpoint()]).user("app", "guess");
        assert!(!format!("{wrong:?}").contains("guess"));
        let error = wrong.connect().await.unwrap_err();
        assert!(matches!(error, Error::Login(_)), "{error}");
    }
}

/// This test does not run against etcd, which checks the permission of a watch only when the watch is created.
#[tokio::test]
async fn a_view_reports_a_revoked_permission_and_recovers() {
    let server = Server::start_alone(&program_under_test());
    let (root, app) = with_users(&server).await;
    let mut view = app.view_text("p/").await.unwrap();
    auth!(
        root,
        user_revoke_role,
        AuthUserRevokeRoleRequest { name: "app".into(), role: "app".into() }
    );
    root.put("p/k", "v").await.unwrap();
    let error = soon(view.changed()).await.unwrap_err();
    assert!(error.to_string().contains("permission denied"), "{error}");
    grant_role(&root, "app").await;
    assert_eq!(soon(view.changed()).await.unwrap().get("k").unwrap(), "v");
}

#[tokio::test]
async fn writes_wait_for_their_rate_limit() {
    let server = Server::start_alone(&program_under_test());
    let (_root, app) = with_users(&server).await;
    let mut limit = Command::new(quoratectl());
    limit.args(["--endpoints", server.endpoint(), "--user=root:secret"]);
    output(limit.args(["user", "limit", "app", "4"]));
    for _ in 0..8 {
        app.put("p/k", "").await.unwrap();
    }
}

#[tokio::test]
async fn tls_verifies_both_sides() {
    let authority = Authority::new();
    authority.issue("server");
    authority.issue("client");
    let flags = authority.flags(
        "--cert-file=@server.crt --key-file=@server.key --trusted-ca-file=@ca.pem --client-cert-auth=true",
    );
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let pem = |name| std::fs::read(authority.file(name)).unwrap();
    let trusting = Tls::new().ca_pem(pem("ca.pem"));
    let from_text = trusting.clone().identity_pem(pem("client.crt"), pem("client.key"));
    let from_files = Tls::new()
        .ca_file(authority.file("ca.pem"))
        .identity_files(authority.file("client.crt"), authority.file("client.key"));
    for program in programs() {
        let mut addresses = MemberAddresses::free("alone");
        addresses.client_url = addresses.client_url.replace("http:", "https:");
        let mut server =
            Server::spawn(&program, &addresses, std::slice::from_ref(&addresses), &flags);
        server.until_ready().await;
        let with = |tls: &Tls| builder([server.endpoint()]).tls(tls.clone());
        with(&from_text).build().unwrap().put("k", "v").await.unwrap();
        assert!(with(&from_files).build().unwrap().delete("k").await.unwrap());
        for tls in [&trusting, &from_text.clone().server_name("elsewhere")] {
            let client = with(tls).timeout(Duration::from_millis(300)).build().unwrap();
            let error = client.put("k", "v").await.unwrap_err();
            assert!(matches!(error, Error::Timeout(_)), "{error}");
        }
    }
}
