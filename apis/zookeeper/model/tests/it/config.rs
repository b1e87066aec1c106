//! The list of servers in `/zookeeper/config`.

use quorate_zookeeper::{Caller, Command, Config, Read, Response};

use crate::member::Member;

fn text(member: &Member) -> String {
    let read = Read::GetData { path: "/zookeeper/config", watch: false };
    let Ok(Response::Data { data: Some(data), .. }) = member.tree.read(&Caller::default(), &read)
    else {
        panic!("every client may read the node");
    };
    String::from_utf8(data.into_owned()).expect("the list is text")
}

#[test]
fn servers_are_stored_with_their_zxid_unless_the_command_is_outdated() {
    let mut member = Member::default();
    let servers = "server.1=a:1:0:participant\nserver.2=b:1:0:observer";
    let outdated = Command::SetConfig { servers: "server.1=c:1:0:participant", version: 0 };
    member.entry(&[Command::StartCompactTerm { unix_ms: 1 }]);
    member.entry(&[Command::SetConfig { servers, version: 0 }, outdated]);
    let mut member = member.restarted();
    assert_eq!(text(&member), format!("{servers}\nversion=401"));
    assert_eq!(member.tree.config(), Config { servers, version: 1 });
    member.entry(&[Command::SetConfig { servers: "", version: 1 }]);
    assert_eq!(text(&member), "");
}
