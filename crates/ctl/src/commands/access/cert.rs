//! `cert init`: a certificate authority (CA), and certificates for members, clients and Kubernetes.
//!
//! ```text
//! certs/ca.crt, ca.key             the CA; ca.key signs, and stays on the operator's machine
//!       m1/ca.crt, tls.crt, tls.key    everything that one member or client needs
//! ```
//! The files are named like the entries of a Kubernetes secret of type `kubernetes.io/tls`, so that `kubectl` can
//! create one from each directory.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use quorate_tls::CertificateInfo;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::error::{Error, at};
use crate::flags::parse_uint;
use crate::terminal::paint::counted;

/// Long help of `cert init`.
const INIT_HELP: &str = "\
Creates a certificate authority, and certificates for members, clients and Kubernetes.

Pass the hosts of --quorate-members, or for each member a name and the addresses at which clients and other members \
reach it. If neither members nor clients are named, there is one certificate for this machine. Run it again to add \
members or clients: the CA and all existing certificates are kept. With --renew, those that are named are replaced, \
and the others are listed.

  quoratectl cert init m1.example.com,m2.example.com,m3.example.com
  quoratectl cert init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3,m3.example.com
  quoratectl cert init --kubernetes=default
  quoratectl cert init --client=alice --renew";

/// The subject of the CA. It must never change, because issued certificates name it as their issuer.
const CA_NAME: &str = "Quorate CA";

/// Validity of the CA. Certificates that it signs are valid for a year by default.
const CA_DAYS: u64 = 3650;

/// The extended key usage `serverAuth`, 1.3.6.1.5.5.7.3.1, in DER.
const SERVER_USAGE: &[u8] = b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01";

/// `notBefore` is backdated by this much to allow for clock skew.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);

/// Instructions for installing the member certificates.
const MEMBER_STEPS: &str = "
Copy each member's directory to /etc/quorate/tls on its machine, readable by the user `quorate`. There, set the
following. Any URLs in its settings must use https://.

  ETCD_QUORATE_TLS_DIR=/etc/quorate/tls
";

/// Members of the StatefulSet in `deploy/kubernetes/quorate.yaml`.
const KUBERNETES_MEMBERS: usize = 3;

/// `cert` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    verb: CertVerb,
}

#[derive(Clone, Debug, Subcommand)]
enum CertVerb {
    /// Create a certificate authority, and certificates for members and clients
    #[command(long_about = INIT_HELP)]
    Init(InitArgs),
}

/// Arguments of `cert init`.
#[derive(Args, Clone, Debug)]
struct InitArgs {
    /// Directory of the CA and of all certificates
    #[arg(long, default_value = "certs")]
    dir: PathBuf,
    /// Clients to create certificates for, by default root; with authentication enabled, this is the user name
    #[arg(long, value_delimiter = ',')]
    client: Option<Vec<String>>,
    /// Create the secrets of deploy/kubernetes/quorate.yaml for this namespace
    #[arg(long, value_name = "NAMESPACE")]
    kubernetes: Option<String>,
    /// Days until the certificates expire
    #[arg(long, default_value = "365", value_parser = parse_uint)]
    days: u64,
    /// Replace existing certificates
    #[arg(long)]
    renew: bool,
    /// Members, as HOST[,HOST...] or each as NAME=ADDRESS[,ADDRESS...]
    #[arg(value_name = "MEMBER")]
    members: Vec<String>,
}

/// The names of the two Kubernetes secrets in `deploy/kubernetes`. They hold the certificates of members and of
/// clients.
const KUBERNETES_SERVER: &str = "quorate-server";
const KUBERNETES_CLIENT: &str = "quorate-client";

impl InitArgs {
    /// The clients to create certificates for.
    fn clients(&self) -> impl Iterator<Item = &str> {
        let default = self.client.is_none().then_some("root");
        let named = self.client.iter().flatten().map(|name| &name[..]);
        default.into_iter().chain(named.filter(|name| !name.is_empty()))
    }

    /// Whether the command names only clients. If so, no member certificate is created for this machine, because a
    /// member certificate would give its holder access to the peer port.
    fn names_only_clients(&self) -> bool {
        let names_clients = self.client.is_some() && self.clients().next().is_some();
        names_clients && self.members.is_empty() && self.kubernetes.is_none()
    }
}

/// One certificate to create.
#[derive(Debug, PartialEq, Eq)]
struct Wanted {
    /// The name of the certificate's directory. It is usually also the certificate's common name.
    name: String,
    /// The subject alternative names; empty for a client.
    hosts: Vec<String>,
}

impl Wanted {
    /// The common name of the certificate. With authentication enabled, a client acts as the user with this name. For
    /// Kubernetes, the name is `root`.
    fn common_name(&self) -> &str {
        if self.name == KUBERNETES_CLIENT { "root" } else { &self.name }
    }
}

/// Runs `cert`.
pub(crate) fn run(args: &CertArgs, out: &mut dyn Write) -> Result<(), Error> {
    let CertVerb::Init(args) = &args.verb;
    crate::local::check(&args.dir)?;
    let wanted = wanted(args)?;
    check_ca_exists(args)?;
    create_dir(&args.dir)?;
    let ca = load_or_create_ca(&args.dir, out)?;
    let ca_path = args.dir.join("ca.crt");
    check_ca_expiry(&ca_path, args.days, out)?;
    let ca_pem = fs::read_to_string(ca_path)?;
    for certificate in &wanted {
        let directory = args.dir.join(&certificate.name);
        warn_of_hosts(certificate, &directory, args.renew);
        if !args.renew && exists(&directory.join("tls.crt"), &directory.join("tls.key"))? {
            writeln!(out, "{} exists and is kept", directory.display())?;
            continue;
        }
        if certificate.hosts.is_empty() && is_for_server(&directory.join("tls.crt"))? {
            let text = format!(
                "{} has the certificate of a member; choose another name for the client",
                directory.display()
            );
            return Err(Error::General(text));
        }
        let (pem, key) = issue(certificate, &ca, args.days).map_err(failed)?;
        create_dir(&directory)?;
        // Write the key first, so that a certificate never exists without its key.
        replace(&directory.join("tls.key"), &key, 0o600)?;
        replace(&directory.join("tls.crt"), &pem, 0o644)?;
        replace(&directory.join("ca.crt"), &ca_pem, 0o644)?;
        let hosts = match certificate.hosts.is_empty() {
            true => "a client".to_owned(),
            false => certificate.hosts.join(", "),
        };
        writeln!(
            out,
            "{}: for {hosts}; expires in {}",
            directory.display(),
            counted(args.days, "day")
        )?;
    }
    if args.renew {
        list_others(&args.dir, &wanted, out)?;
    }
    next_steps(args, out)
}

/// Warns of wildcards, and of hosts for which the certificate in `directory` is not valid although the user may expect
/// it: new ones if it is kept, and old ones if it `is_renewed`.
fn warn_of_hosts(wanted: &Wanted, directory: &Path, is_renewed: bool) {
    let dir = directory.display();
    if let Some(wildcard) = wanted.hosts.iter().find(|host| host.starts_with("*.")) {
        eprintln!(
            "Warning: {dir}: members accept {wildcard} from each other only if their addresses have reverse DNS \
             records in that domain. Otherwise, name each host"
        );
    }
    let existing = CertificateDer::from_pem_file(directory.join("tls.crt")).ok();
    let Some(existing) = existing.and_then(|der| CertificateInfo::read(&der)) else { return };
    let addresses = existing.addresses.iter().map(ToString::to_string);
    let existing: Vec<String> = existing.dns_names.iter().cloned().chain(addresses).collect();
    let (expected, actual) =
        if is_renewed { (&existing, &wanted.hosts) } else { (&wanted.hosts, &existing) };
    let is_missing = |host: &&str| {
        Some(*host) != short_name(&wanted.name)
            && !actual.iter().any(|other| other.eq_ignore_ascii_case(host))
    };
    let missing: Vec<&str> = expected.iter().map(String::as_str).filter(is_missing).collect();
    if missing.is_empty() || wanted.hosts.is_empty() {
        return;
    }
    let missing = missing.join(",");
    if is_renewed {
        eprintln!(
            "Warning: {dir}: the new certificate is not valid for {missing}. If that is still in use, renew it as \
             NAME=ADDRESS,... with all addresses"
        );
    } else {
        eprintln!(
            "Warning: {dir}: the certificate is not valid for {missing}; --renew replaces it"
        );
    }
}

/// The first label of a host name that has several.
fn short_name(host: &str) -> Option<&str> {
    let (first, _) = host.split_once('.')?;
    first.bytes().any(|byte| byte.is_ascii_alphabetic()).then_some(first)
}

/// The arguments for members, with each list of hosts split up.
fn members(args: &InitArgs) -> Vec<&str> {
    let mut members = Vec::new();
    for argument in &args.members {
        match argument.contains(',') && !argument.contains('=') {
            true => members.extend(argument.split(',').map(str::trim).filter(|it| !it.is_empty())),
            false => members.push(argument.as_str()),
        }
    }
    members
}

/// The days until a certificate expires, rounded up; `None` if the file is not a certificate.
fn days_left(certificate: &Path) -> Option<u64> {
    let holder = CertificateInfo::read(&CertificateDer::from_pem_file(certificate).ok()?)?;
    let seconds = holder.not_after.saturating_sub_unsigned(since_epoch().as_secs());
    Some(seconds.max(0).unsigned_abs().div_ceil(24 * 3600))
}

/// Fails if the CA has expired, and warns if it expires within `days`: its certificates stop working with it.
fn check_ca_expiry(certificate: &Path, days: u64, out: &mut dyn Write) -> Result<(), Error> {
    let path = certificate.display();
    match days_left(certificate) {
        Some(0) => {
            let text = format!("the CA {path} has expired; create a new one with another --dir");
            return Err(Error::General(text));
        }
        Some(left) if left < days => {
            let left = counted(left, "day");
            writeln!(
                out,
                "{path}: the CA expires in {left}, and its certificates stop working then"
            )?;
        }
        _ => {}
    }
    Ok(())
}

/// Lists the certificates in `dir` that were not renewed, with the time they have left.
fn list_others(dir: &Path, renewed: &[Wanted], out: &mut dyn Write) -> Result<(), Error> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut directories: Vec<_> =
        entries.map_err(at(dir))?.iter().map(fs::DirEntry::path).collect();
    directories.retain(|path| !renewed.iter().any(|it| path.ends_with(&it.name)));
    directories.sort();
    for directory in directories {
        let certificate = directory.join("tls.crt");
        // Files that are not certificates are skipped.
        let Some(days) = days_left(&certificate) else { continue };
        let end = match days {
            0 => "has expired".to_owned(),
            _ => format!("expires in {}", counted(days, "day")),
        };
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let argument = match &name[..] {
            KUBERNETES_SERVER | KUBERNETES_CLIENT => "--kubernetes=NAMESPACE".to_owned(),
            _ if is_for_server(&certificate)? => format!("{name}=ADDRESS"),
            _ => format!("--client={name}"),
        };
        writeln!(out, "{}: not renewed, {end}; to renew it: {argument}", directory.display())?;
    }
    Ok(())
}

/// The certificates that the arguments describe.
fn wanted(args: &InitArgs) -> Result<Vec<Wanted>, Error> {
    let mut wanted = Vec::new();
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    for member in members(args) {
        let (name, hosts) = member.split_once('=').unwrap_or((member, member));
        check_name(name)?;
        let hosts = hosts.split(',').filter(|host| !host.trim().is_empty());
        let mut hosts = hosts.map(host).collect::<Result<Vec<String>, Error>>()?;
        if !member.contains('=') {
            let short = hosts.first().and_then(|listed| host(short_name(listed)?).ok());
            hosts.extend(short);
        }
        // Add the member's name, which is often its host name, and the loopback addresses.
        hosts.extend(host(name).ok().into_iter().chain(local.clone()));
        let mut seen = BTreeSet::new();
        hosts.retain(|host| seen.insert(host.clone()));
        wanted.push(Wanted { name: name.to_owned(), hosts });
    }
    if let Some(namespace) = &args.kubernetes {
        host(&format!("{namespace}.svc"))?;
        wanted.push(Wanted {
            name: KUBERNETES_SERVER.to_owned(),
            hosts: kubernetes_hosts(namespace).chain(local.clone()).collect(),
        });
        wanted.push(Wanted { name: KUBERNETES_CLIENT.to_owned(), hosts: Vec::new() });
    } else if args.members.is_empty() && !args.names_only_clients() {
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let hosts = local.into_iter().chain(host(&machine).ok()).collect();
        wanted.push(Wanted { name: machine, hosts });
    }
    wanted.extend(args.clients().map(|name| Wanted { name: name.to_owned(), hosts: Vec::new() }));
    let mut names = BTreeSet::new();
    for Wanted { name, .. } in &wanted {
        check_name(name)?;
        if !names.insert(name) {
            let text = format!(
                "{name:?} is the name of two certificates; clients are named with --client"
            );
            return Err(Error::BadArgs(text));
        }
    }
    Ok(wanted)
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.is_empty() || name.starts_with('.') || name.contains('/') {
        return Err(Error::BadArgs(format!("{name:?} cannot be the name of a directory")));
    }
    Ok(())
}

/// Extracts the host name or address from `text`, which may be a URL or have a port. Certificates contain only the
/// host.
fn host(text: &str) -> Result<String, Error> {
    let invalid = || {
        let text =
            format!("{text:?} is not a host name or an IP address, which a certificate needs");
        Err(Error::BadArgs(text))
    };
    let address = text.trim();
    let address = match address.split_once("://") {
        Some(("http" | "https", rest)) => rest.strip_suffix('/').unwrap_or(rest),
        Some(_) => return invalid(),
        None => address,
    };
    if let Ok(address) = address.parse::<SocketAddr>() {
        return Ok(address.ip().to_string());
    }
    let bare = address.strip_prefix('[').and_then(|address| address.strip_suffix(']'));
    if let Ok(address) = bare.unwrap_or(address).parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = match address.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => address,
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    let mut labels = name.strip_prefix("*.").unwrap_or(name).split('.');
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    // Also reject a name whose last label is a number: it is a mistyped IP address.
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    if !labels.clone().all(is_label) || labels.next_back().is_none_or(is_number) {
        return invalid();
    }
    Ok(name.to_owned())
}

/// The DNS names of the services in `deploy/kubernetes/quorate.yaml`. To verify a peer, a member resolves the names in
/// the peer's certificate, and compares the results with the address of the connection. So a wildcard name is not
/// enough, because it cannot be resolved.
fn kubernetes_hosts(namespace: &str) -> impl Iterator<Item = String> {
    let members = (0..KUBERNETES_MEMBERS).map(|member| format!("quorate-{member}.quorate"));
    members.chain(["quorate-client".to_owned()]).flat_map(move |host| {
        let qualified = format!("{host}.{namespace}");
        let service = format!("{qualified}.svc");
        let cluster = format!("{service}.cluster.local");
        [host, qualified, service, cluster]
    })
}

/// Refuses to create a CA where there must be one already. No member or client would accept its certificates.
fn check_ca_exists(args: &InitArgs) -> Result<(), Error> {
    let ca = args.dir.join("ca.crt");
    if exists(&ca, &args.dir.join("ca.key"))? {
        return Ok(());
    }
    // A directory that cannot be read is reported later.
    let entries = fs::read_dir(&args.dir).into_iter().flatten().flatten();
    let issued = entries.map(|entry| entry.path().join("tls.crt")).find(|path| path.exists());
    let reason = match issued {
        Some(path) => format!("{} was signed by an earlier CA", path.display()),
        None if args.renew => "--renew needs the CA that the cluster trusts".to_owned(),
        None => return Ok(()),
    };
    Err(Error::General(format!(
        "there is no {}, and {reason}. Name the CA's directory with --dir. To create a new CA, which nothing trusts \
         yet, use an empty directory without --renew",
        ca.display()
    )))
}

/// Reads the CA in `dir`, or creates it.
fn load_or_create_ca(dir: &Path, out: &mut dyn Write) -> Result<Issuer<'static, KeyPair>, Error> {
    let certificate = dir.join("ca.crt");
    let key = dir.join("ca.key");
    let parameters = ca_parameters()?;
    if exists(&certificate, &key)? {
        let der = CertificateDer::from_pem_file(&certificate).map_err(failed)?;
        if !der.windows(CA_NAME.len()).any(|part| part == CA_NAME.as_bytes()) {
            let text = format!("{} was not created by `cert init`", certificate.display());
            return Err(Error::General(text));
        }
        let pem = fs::read_to_string(&key).map_err(|error| {
            let key = key.display();
            Error::General(format!("{key}: {error}; only the CA's key can sign certificates"))
        })?;
        return Ok(Issuer::new(parameters, KeyPair::from_pem(&pem).map_err(failed)?));
    }
    let pair = new_key().map_err(failed)?;
    let pem = parameters.self_signed(&pair).map_err(failed)?.pem();
    replace(&key, &pair.serialize_pem(), 0o600)?;
    replace(&certificate, &pem, 0o644)?;
    writeln!(out, "{}: the new CA; keep ca.key private", certificate.display())?;
    Ok(Issuer::new(parameters, pair))
}

fn ca_parameters() -> Result<CertificateParams, Error> {
    let mut parameters = CertificateParams::new(Vec::new()).map_err(failed)?;
    parameters.distinguished_name = common_name(CA_NAME);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut parameters, CA_DAYS);
    Ok(parameters)
}

/// Whether the certificate exists. Fails if only the key exists, because creating a new pair would overwrite that key.
fn exists(certificate: &Path, key: &Path) -> Result<bool, Error> {
    let is_there = |path: &Path| {
        path.try_exists().map_err(|error| Error::General(format!("{}: {error}", path.display())))
    };
    if is_there(certificate)? {
        return Ok(true);
    }
    if is_there(key)? {
        let text = format!(
            "{} exists, but {} does not: restore the certificate, or move the key elsewhere to create both",
            key.display(),
            certificate.display()
        );
        return Err(Error::General(text));
    }
    Ok(false)
}

/// Whether there is a certificate with the extended key usage `serverAuth`.
fn is_for_server(certificate: &Path) -> Result<bool, Error> {
    if !certificate.exists() {
        return Ok(false);
    }
    let der = CertificateDer::from_pem_file(certificate).map_err(failed)?;
    Ok(der.windows(SERVER_USAGE.len()).any(|part| part == SERVER_USAGE))
}

/// Signs a certificate; returns it and its key as PEM.
fn issue(
    wanted: &Wanted,
    ca: &Issuer<'_, KeyPair>,
    days: u64,
) -> Result<(String, String), rcgen::Error> {
    let mut parameters = CertificateParams::new(wanted.hosts.clone())?;
    parameters.distinguished_name = common_name(wanted.common_name());
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    // A member needs both usages: members are clients of each other, and refuse clients without `clientAuth`.
    if !wanted.hosts.is_empty() {
        parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    parameters.use_authority_key_identifier_extension = true;
    set_validity(&mut parameters, days);
    let key = new_key()?;
    let certificate = parameters.signed_by(&key, ca)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

fn since_epoch() -> Duration {
    #[expect(clippy::disallowed_methods, reason = "certificates are valid by the calendar")]
    let now = SystemTime::now();
    now.duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn set_validity(parameters: &mut CertificateParams, days: u64) {
    let now = since_epoch();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    // Cap the lifetime, because X.509 dates cannot exceed the year 9999.
    let lifetime = Duration::from_secs(days.min(1_000_000) * 24 * 3600);
    parameters.not_before = epoch + now.saturating_sub(CLOCK_TOLERANCE);
    parameters.not_after = epoch + now + lifetime;
}

fn next_steps(args: &InitArgs, out: &mut dyn Write) -> Result<(), Error> {
    let dir = args.dir.display();
    if let Some(namespace) = &args.kubernetes {
        let kubectl = format!("kubectl --namespace={namespace}");
        // Renewals go through `kubectl apply`, because `create` fails for an existing secret.
        let update = match args.renew {
            true => format!(" --dry-run=client -o yaml | {kubectl} apply -f -"),
            false => String::new(),
        };
        writeln!(out, "\nCreate the secrets, and then the members:\n")?;
        for secret in [KUBERNETES_SERVER, KUBERNETES_CLIENT] {
            let create = format!("create secret generic {secret} --from-file={dir}/{secret}");
            writeln!(out, "  {kubectl} {create}{update}")?;
        }
        writeln!(out, "  {kubectl} apply -f deploy/kubernetes/quorate.yaml")?;
        if !args.renew {
            writeln!(
                out,
                "\nA new cluster then needs `member init`; see the header of that file."
            )?;
        }
        return Ok(());
    }
    if !args.names_only_clients() {
        out.write_all(MEMBER_STEPS.as_bytes())?;
    }
    if let Some(client) = args.clients().next() {
        writeln!(out, "\nClients: quoratectl --tls-dir={dir}/{client}")?;
    }
    Ok(())
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::General(format!("cannot create the certificate: {error}"))
}

fn create_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(at(dir))
}

/// Deletes and recreates the file, so that it gets the permissions `mode` instead of keeping its old permissions.
fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(at(path))
}

/// A key on the curve P-256. With P-384, a handshake takes three times as much CPU.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use clap::Parser;

    use super::*;
    use crate::{Cli, Verb};

    fn init(dir: &Path, more: &[&str]) -> Result<String, String> {
        let dir = format!("--dir={}", dir.display());
        let line = ["quoratectl", "cert", "init", &dir].into_iter().chain(more.iter().copied());
        let Verb::Cert(args) = Cli::try_parse_from(line).unwrap().verb else { panic!("not cert") };
        let mut out = Vec::new();
        run(&args, &mut out).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn second_run_adds_members_and_keeps_existing_files() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        init(dir.path(), &["m1=10.0.0.1"]).unwrap();
        let ca = read("ca.crt");
        let first = read("m1/tls.crt");
        let mode = dir.path().join("m1/tls.key").metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let text = init(dir.path(), &["m1=10.0.0.1", "m2=10.0.0.2"]).unwrap();
        assert!(text.contains("m1 exists and is kept"), "{text}");
        assert_eq!((ca, first.clone()), (read("ca.crt"), read("m1/tls.crt")));
        assert_eq!(read("m2/ca.crt"), read("ca.crt"));
        init(dir.path(), &["m1=10.0.0.1", "--renew"]).unwrap();
        assert_ne!(first, read("m1/tls.crt"));
        fs::remove_file(dir.path().join("ca.key")).unwrap();
        assert!(init(dir.path(), &["m3=10.0.0.3"]).unwrap_err().contains("ca.key"));
    }

    #[test]
    fn list_of_hosts_gets_one_certificate_each() {
        let dir = tempfile::tempdir().unwrap();
        let text = init(dir.path(), &["m1.example.com, m2,10.0.0.3,", "m4=a.b,c"]).unwrap();
        for line in [
            "/m1.example.com: for m1.example.com, m1, localhost,",
            "/m2: for m2, localhost,",
            "/10.0.0.3: for 10.0.0.3, localhost,",
            "/m4: for a.b, c, m4, localhost,",
            "/root: for a client",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
        let text = init(dir.path(), &["m1.example.com,m2,m5"]).unwrap();
        assert_eq!(text.matches("exists and is kept").count(), 3, "{text}");
        assert!(text.contains("/m5: for m5,"), "{text}");
    }

    #[test]
    fn certificate_with_a_list_as_its_name_is_renewed_by_that_name() {
        let dir = tempfile::tempdir().unwrap();
        init(dir.path(), &["a,b=a,b"]).unwrap();
        assert!(
            init(dir.path(), &["a,b", "--renew"]).unwrap().contains("to renew it: a,b=ADDRESS")
        );
        assert!(init(dir.path(), &["a,b=a,b", "--renew"]).unwrap().contains("/a,b: for a, b,"));
    }

    #[test]
    fn new_keys_are_p256_and_a_p384_ca_keeps_signing() {
        let dir = tempfile::tempdir().unwrap();
        let algorithm = |name: &str| {
            KeyPair::from_pem(&fs::read_to_string(dir.path().join(name)).unwrap())
                .unwrap()
                .algorithm()
        };
        init(dir.path(), &["m1=10.0.0.1"]).unwrap();
        assert_eq!(algorithm("ca.key"), &rcgen::PKCS_ECDSA_P256_SHA256);
        let old = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        fs::write(dir.path().join("ca.key"), old.serialize_pem()).unwrap();
        fs::write(
            dir.path().join("ca.crt"),
            ca_parameters().unwrap().self_signed(&old).unwrap().pem(),
        )
        .unwrap();
        init(dir.path(), &["m2=10.0.0.2"]).unwrap();
        assert_eq!(algorithm("m2/tls.key"), &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn keys_without_certificate_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read(dir.path().join(name)).unwrap();
        init(dir.path(), &["m1=10.0.0.1"]).unwrap();
        for name in ["m1/tls", "ca"] {
            let key = format!("{name}.key");
            let certificate = format!("{name}.crt");
            let before = read(&key);
            fs::remove_file(dir.path().join(&certificate)).unwrap();
            let error = init(dir.path(), &["m1=10.0.0.1"]).unwrap_err();
            assert!(error.contains(&certificate) && error.contains("move the key"), "{error}");
            assert_eq!(read(&key), before, "{key}");
            // Remove the key, or the next iteration would fail on it again.
            fs::remove_file(dir.path().join(&key)).unwrap();
        }
    }

    /// Regression: a renewal in the wrong directory created a CA, and the members then refused all clients.
    #[test]
    fn only_a_first_run_creates_a_ca() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("certs");
        let error = init(&dir, &["m1,m2", "--renew"]).unwrap_err();
        assert!(error.contains("--renew needs the CA") && !dir.exists(), "{error}");
        init(&dir, &["m1,m2"]).unwrap();
        for name in ["ca.crt", "ca.key"] {
            fs::remove_file(dir.join(name)).unwrap();
        }
        let error = init(&dir, &["m1,m2,m3"]).unwrap_err();
        assert!(error.contains("signed by an earlier CA"), "{error}");
        assert!(!dir.join("ca.key").exists() && !dir.join("m3").exists());
    }

    #[test]
    fn no_client_replaces_a_member() {
        let dir = tempfile::tempdir().unwrap();
        let error = init(dir.path(), &["m1=10.0.0.1", "--client=m1", "--renew"]).unwrap_err();
        assert!(error.contains("name of two certificates"), "{error}");
        init(dir.path(), &["m1=10.0.0.1"]).unwrap();
        let error = init(dir.path(), &["m2=10.0.0.2", "--client=m1", "--renew"]).unwrap_err();
        assert!(error.contains("certificate of a member"), "{error}");
        init(dir.path(), &["m1=10.0.0.1", "--client=root", "--renew"]).unwrap();
    }

    /// Regression: a command that named only clients also created a member certificate for this machine, which gave
    /// access to the peer port.
    #[test]
    fn clients_need_no_certificate_of_a_member() {
        let dir = tempfile::tempdir().unwrap();
        let text = init(dir.path(), &["--client=ann,bob"]).unwrap();
        assert!(!text.contains("ETCD_QUORATE_TLS_DIR"), "{text}");
        let entries = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<_> = entries.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        assert_eq!(names, ["ann", "bob", "ca.crt", "ca.key"]);
        assert!(init(dir.path(), &[]).unwrap().contains("ETCD_QUORATE_TLS_DIR"));
    }

    /// Regression: client certificates expired unnoticed, because the output of a renewal did not list the certificates
    /// that were not renewed.
    #[test]
    fn renewal_lists_the_other_certificates() {
        let dir = tempfile::tempdir().unwrap();
        init(dir.path(), &["m1=10.0.0.1", "m2=10.0.0.2"]).unwrap();
        init(dir.path(), &["--client=ann", "--days=7"]).unwrap();
        let text = init(dir.path(), &["m1=10.0.0.1", "--renew"]).unwrap();
        let others: Vec<_> = text.lines().filter(|line| line.contains("not renewed")).collect();
        let [ann, m2] = others[..] else { panic!("{text}") };
        assert!(ann.ends_with("ann: not renewed, expires in 7 days; to renew it: --client=ann"));
        assert!(m2.ends_with("to renew it: m2=ADDRESS"), "{m2}");
    }

    #[test]
    fn renewal_reports_the_expiry_of_the_ca() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!init(dir.path(), &[]).unwrap().contains("the CA expires"));
        let key =
            KeyPair::from_pem(&fs::read_to_string(dir.path().join("ca.key")).unwrap()).unwrap();
        let renew_with_ca_of = |days| {
            let mut ca = ca_parameters().unwrap();
            set_validity(&mut ca, days);
            fs::write(dir.path().join("ca.crt"), ca.self_signed(&key).unwrap().pem()).unwrap();
            init(dir.path(), &["--renew"])
        };
        assert!(renew_with_ca_of(7).unwrap().contains("the CA expires in 7 days"));
        assert!(renew_with_ca_of(0).unwrap_err().contains("has expired"));
    }

    #[test]
    fn hosts_are_names_and_addresses() {
        for (text, expected) in [
            ("10.0.0.2:2379", "10.0.0.2"),
            ("[::1]", "::1"),
            ("[::1]:2379", "::1"),
            ("0:0::1", "::1"),
            (" m1.example.com. ", "m1.example.com"),
            ("https://m1.example.com:2379/", "m1.example.com"),
            ("http://10.0.0.1", "10.0.0.1"),
            ("*.example.com", "*.example.com"),
            ("etcd_1", "etcd_1"),
        ] {
            assert_eq!(host(text).unwrap(), expected, "{text}");
        }
        for text in [
            "",
            "a b",
            "10.0.0",
            "10.0.0.256",
            "10.0.0.01",
            "fe80::1%eth0",
            "a..b",
            "h/path",
            "ftp://h",
            "h:port",
            "grün",
            "m1=10.0.0.1",
        ] {
            assert!(host(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names_outside_of_the_directory_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["../m1=10.0.0.1", "=10.0.0.1", "a/b"] {
            assert!(
                init(dir.path(), &[name]).unwrap_err().contains("name of a directory"),
                "{name}"
            );
        }
    }

    #[test]
    fn secrets_are_created_in_the_namespace() {
        let dir = tempfile::tempdir().unwrap();
        let text = init(dir.path(), &["--kubernetes=prod"]).unwrap();
        assert_eq!(text.matches("kubectl --namespace=prod ").count(), 3, "{text}");
    }

    #[test]
    fn kubernetes_names_have_every_suffix() {
        let hosts: Vec<String> = kubernetes_hosts("prod").collect();
        for host in [
            "quorate-2.quorate",
            "quorate-0.quorate.prod.svc.cluster.local",
            "quorate-client.prod.svc",
        ] {
            assert!(hosts.iter().any(|name| name == host), "{host}");
        }
    }
}
