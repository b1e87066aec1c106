//! Commands for all keys leave the reports of rollouts alone.

use std::fs;

use support::ctl::{command, ctl, stdout};
use support::server::{Server, program_under_test};

use super::history::ctl_all;

const RECORD: &str = "quorate-reports:/app/#web/record";

#[test]
fn export_omits_reports_and_its_import_keeps_them() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl_all(at, &["put /app/a blue", &format!("put {RECORD} old")]);
    let exported = stdout(command(at).args(["export", ""]));
    assert_eq!(exported, "/app/a: blue\n");
    assert!(ctl(at, "export quorate-reports:").contains(RECORD));

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.yaml");
    fs::write(&file, exported).unwrap();
    ctl(at, "put zone extra");
    ctl(at, &format!("import {} --prune= --yes", file.display()));
    let keys = ctl(at, "get / --from-key --keys-only");
    assert_eq!(Vec::from_iter(keys.split_whitespace()), ["/app/a", RECORD]);
}

#[test]
fn rollback_of_all_keys_is_one_revision_without_reports() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    // Revision 4 has the first three.
    ctl_all(at, &["put /app/a old", "put zone old", &format!("put {RECORD} old")]);
    ctl_all(at, &["put /app/a new", "del zone", "put zebra new", &format!("put {RECORD} new")]);
    let mut rollback = command(at);
    let text = stdout(rollback.args(["rollback", "", "--to=4", "--yes"]));
    assert!(text.contains("Applied 3 changes as revision 9") && !text.contains(RECORD), "{text}");
    let values = || ctl(at, "get / --from-key --print-value-only");
    assert_eq!(values(), "old\nnew\nold\n");
    ctl(at, "rollback quorate-reports: --to=4 --yes");
    assert_eq!(values(), "old\nold\nold\n");
}
