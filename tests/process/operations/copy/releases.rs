//! What is sent to a source, and whether it can be fenced, depends on its oldest member.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use support::client::{http_get, sample};

use super::*;

/// Starts a proxy for `member` that serves `page` as `/version`, and returns its URL. It runs until the test exits.
fn with_version_page(member: &str, page: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let target = member.trim_start_matches("http://").to_owned();
    let response = format!("HTTP/1.0 200 OK\r\n\r\n{page}");
    quorate_tasks::spawn_thread("proxy", move || {
        for client in listener.incoming().flatten() {
            let target = target.clone();
            let response = response.clone();
            quorate_tasks::spawn_thread("proxy", move || drop(serve(client, &target, &response)));
        }
    });
    url
}

fn serve(mut client: TcpStream, target: &str, version_response: &str) -> io::Result<()> {
    let mut start = [0; 12];
    client.read_exact(&mut start)?;
    if &start == b"GET /version" {
        client.write_all(version_response.as_bytes())?;
        client.shutdown(Shutdown::Write)?;
        // Closing with unread input would reset the connection.
        return io::copy(&mut client, &mut io::sink()).map(drop);
    }
    let mut server = TcpStream::connect(target)?;
    server.write_all(&start)?;
    let forward = |mut from: TcpStream, mut to: TcpStream| {
        to.set_nodelay(true).ok();
        io::copy(&mut from, &mut to).ok();
        to.shutdown(Shutdown::Write).ok();
    };
    let from = client.try_clone()?;
    let to = server.try_clone()?;
    quorate_tasks::spawn_thread("proxy", move || forward(from, to));
    forward(server, client);
    Ok(())
}

/// The page of an upgraded member in a cluster whose oldest one runs `release`.
fn page_with_oldest(release: &str) -> String {
    format!(r#"{{"etcdserver":"3.7.1","etcdcluster":"{release}.0"}}"#)
}

/// Regression: a member of etcd 3.5 sent AuthStatus through the log, and the members of 3.4 crashed on it for good.
#[tokio::test]
#[ignore = "slow"]
async fn source_with_a_member_of_etcd_3_4_is_not_asked_for_its_auth_status() {
    let trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let migrate = |verb: &str, page: &str| {
        let from = with_version_page(&trial.from(), page);
        try_ctl(&trial.to(), &format!("migrate {verb} --from={from}"))
    };
    let calls = async || {
        let page = http_get(&trial.from(), "/metrics").await;
        let name = r#"grpc_server_started_total{grpc_method="AuthStatus",grpc_service="etcdserverpb.Auth",grpc_type="unary"}"#;
        sample(&page, name).unwrap() as u64
    };
    migrate("follow --once", &page_with_oldest("3.4")).unwrap();
    migrate("compare", &page_with_oldest("3.4")).unwrap();
    assert_eq!(calls().await, 0);
    migrate("compare", &page_with_oldest("3.5")).unwrap();
    assert_eq!(calls().await, 1);
    // Without the page, it suffices that the member is two releases ahead of 3.4.
    migrate("compare", "").unwrap();
    assert_eq!(calls().await, 2);

    ctl(&trial.from(), "user add ana:x");
    let error = migrate("compare", &page_with_oldest("3.4")).unwrap_err();
    assert!(error.contains(r#"user "ana" was added"#), "{error}");
    assert_eq!(calls().await, 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn fence_depends_on_the_oldest_member() {
    let Some(etcd) = etcd("ETCD_SERVER") else { return };
    let trial = Trial::of(Cluster::start_with(&etcd, 1, &["--quota-backend-bytes=1000000"]), &[]);
    for (oldest, expected) in [
        ("3.3", "is etcd 3.3, which cannot be fenced"),
        ("3.5", "close to its quota"),
        ("3.6", "--yes is needed"),
    ] {
        let from = with_version_page(&trial.from(), &page_with_oldest(oldest));
        let error = try_ctl(&trial.to(), &format!("migrate switch --from={from}")).unwrap_err();
        assert!(error.contains(expected), "{oldest}: {error}");
    }
}
