//! The server's parser accepts the flags and variables in the Kubernetes manifests and Compose files of `deploy/`.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate::config::Config;
use support::deploy::{has, list, text, variables};
use support::program::output;

/// The configuration that results from flags and environment variables, all of which must be known.
pub(crate) fn parse(flags: &[&str], variables: &[(String, String)]) -> Config {
    let no_file = |_: &Path| Err(std::io::ErrorKind::NotFound.into());
    let parsed =
        Config::from_env(flags.iter().copied(), variables.iter().cloned(), no_file).unwrap();
    assert!(!parsed.warnings.concat().contains("unrecognized"), "{:?}", parsed.warnings);
    parsed.config
}

/// Without this test, a misspelt flag would surface only when a user applies the manifest.
#[test]
fn manifests_are_valid_and_use_existing_flags() {
    let manifest = text("kubernetes/quorate.yaml");
    // Kubernetes substitutes these variables.
    let names = [("$(POD_NAME)", "quorate-0"), ("$(POD_NAMESPACE)", "default")];
    let filled = names.iter().fold(manifest, |text, (name, value)| text.replace(name, value));
    let arguments = list(&filled, "args:");
    assert!(arguments.len() > 10, "{arguments:?}");
    assert!(parse(&arguments, &[]).self_repair, "or empty volumes could form a second cluster");
    if has("kubectl") {
        let folder = tempfile::tempdir().unwrap();
        let names =
            ["quorate.yaml", "backup.yaml", "restore.yaml", "certificates.yaml", "podmonitor.yaml"];
        for name in names {
            fs::write(folder.path().join(name), text(&format!("kubernetes/{name}"))).unwrap();
        }
        let list = format!("resources: [{}]\n", names.join(", "));
        fs::write(folder.path().join("kustomization.yaml"), list).unwrap();
        let built = output(Command::new("kubectl").arg("kustomize").arg(folder.path())).stdout;
        let kinds = String::from_utf8(built).unwrap().matches("\nkind: ").count();
        assert_eq!(kinds, 14, "all objects are there");
    }
}

/// The lines that enable the other APIs are comments, so the previous test does not check them.
#[test]
fn optional_lines_of_the_manifest_enable_all_apis() {
    let manifest = text("kubernetes/quorate.yaml").replace(" # - ", " - ");
    let manifest = manifest.replace("$(POD_NAME)", "quorate-0");
    let config = parse(&list(&manifest, "args:"), &[]);
    for (api, urls) in [
        ("redis", config.redis.listen_urls),
        ("zookeeper", config.zookeeper.listen_urls),
        ("dynamodb", config.dynamodb.listen_urls),
    ] {
        assert!(urls[0].is_secure(), "{api}");
        assert!(
            manifest.contains(&format!("- {{name: {api}, port: {}}}", urls[0].port())),
            "{api}"
        );
    }
}

#[test]
fn second_compose_file_enables_all_apis_and_publishes_their_ports() {
    let apis = text("compose-apis.yaml");
    // Compose merges the variables of both files. `variables` treats those before the first service as shared.
    let shared = apis.split("\nservices:").next().unwrap().replace('"', "");
    let services = variables(&(shared + &text("compose.yaml")));
    let config = parse(&[], &services["quorate-1"]);
    assert!(!config.redis.is_protected && !config.dynamodb.is_protected);
    assert_eq!(apis.matches("environment: *apis\n").count(), 3);
    for urls in
        [config.redis.listen_urls, config.zookeeper.listen_urls, config.dynamodb.listen_urls]
    {
        assert_eq!(apis.matches(&format!(":{}\"", urls[0].port())).count(), 3, "{urls:?}");
    }
}
