//! Client certificates on the ZooKeeper port.

use support::certificates::{Authority, connect};
use support::server::{Server, program_under_test};
use support::zookeeper::{address, new_session};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Regression: a client got no `x509` identity if its certificate had no common name, because such a certificate names
/// no etcd user.
#[tokio::test]
async fn certificate_without_a_common_name_gives_an_identity() {
    const WHO_AM_I: [u8; 12] = [0, 0, 0, 8, 0, 0, 0, 1, 0, 0, 0, 107];
    let ca = Authority::new();
    ca.issue("member");
    ca.issue("");
    let flags = ca.flags(
        "--quorate-zookeeper-urls=zookeepers://127.0.0.1:0 --cert-file=@member.crt --key-file=@member.key \
         --trusted-ca-file=@ca.pem --client-cert-auth",
    );
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let member = Server::start_alone_with(&program_under_test(), &flags);
    let endpoint = format!("https://{}", address(&member).await);
    let mut socket = connect(&endpoint, ca.client(Some(""))).await.unwrap();
    let mut first = Vec::new();
    new_session(30_000).encode(&mut first);
    let mut reply = Vec::new();
    for request in [&first[..], &WHO_AM_I] {
        socket.write_all(request).await.unwrap();
        socket.flush().await.unwrap();
        reply = vec![0; socket.read_u32().await.unwrap() as usize];
        socket.read_exact(&mut reply).await.unwrap();
    }
    let identities = reply.escape_ascii().to_string();
    assert!(identities.contains("x509"), "{identities}");
}
