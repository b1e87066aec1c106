//! Notices about certificates that expire: the member's own, the CAs', and those of clients.

use std::collections::BTreeMap;

use quorate_base::metrics::{Certificates, Validity};
use quorate_base::notices::Finding;

use super::finding::{date, warning};

const KIND: &str = "certificate_expires";

/// The longest time before its end at which a certificate is reported.
const LEAD_SECONDS: i64 = 30 * 86_400;

/// The maximum number of clients that a notice names.
const NAMES_MAX: usize = 5;

/// The certificates that have expired at `now_ms`, or soon will.
pub(super) fn findings(certificates: &Certificates, now_ms: u64) -> Vec<Finding> {
    let now = (now_ms / 1000).cast_signed();
    // Several flags usually name one file.
    let mut by_path = BTreeMap::new();
    for (flag, (path, validity)) in certificates.files() {
        if !is_due(validity, now) {
            continue;
        }
        let (what, remedy) = match flag.ends_with("ca-file") {
            true => (
                "a CA certificate in",
                "See \"A certificate has expired\" in docs/troubleshooting.md",
            ),
            false => (
                "the certificate",
                "Replace the file, which needs no restart. See \"Renew certificates\" in docs/operations.md",
            ),
        };
        let has_expired = validity.end < now;
        let text = format!("{what} {} {}", path.display(), ending(validity, now));
        let finding = Finding {
            subject: format!("{} {has_expired}", path.display()),
            is_critical: has_expired,
            remedy: remedy.to_owned(),
            ..warning(KIND, text)
        };
        by_path.insert(path, finding);
    }
    by_path.into_values().chain(of_clients(certificates, now)).collect()
}

/// One notice for all clients, because there may be many.
fn of_clients(certificates: &Certificates, now: i64) -> Option<Finding> {
    let mut clients = certificates.clients();
    clients.retain(|client| is_due(client.validity, now));
    clients.sort_by_key(|client| client.validity.end);
    let ending = ending(clients.first()?.validity, now);
    let text = match clients.len() {
        1 => format!("a client's certificate {ending}"),
        count => format!("the first of the certificates of {count} clients {ending}"),
    };
    let names = Vec::from_iter(clients.iter().take(NAMES_MAX).map(|it| format!("{:?}", it.name)));
    let more = if clients.len() > NAMES_MAX { " and others" } else { "" };
    Some(Finding {
        text_for_root: format!(": {}{more}", names.join(", ")),
        remedy: "Renew it. The notice ends when the client connects to this member with the new one, or has stayed away \
                 for two days"
            .to_owned(),
        ..warning(KIND, text)
    })
}

/// Whether the end is near. A short-lived certificate is renewed automatically before its last quarter.
fn is_due(Validity { start, end }: Validity, now: i64) -> bool {
    end - now <= LEAD_SECONDS.min((end - start) / 4)
}

fn ending(Validity { end, .. }: Validity, now: i64) -> String {
    format!("{} on {}", if end < now { "has expired" } else { "expires" }, date(end))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const DAY: i64 = 86_400;

    #[test]
    fn certificate_is_due_in_its_last_30_days_or_its_last_quarter() {
        let year = Validity { start: 0, end: 365 * DAY };
        assert!(!is_due(year, 335 * DAY - 1) && is_due(year, 335 * DAY) && is_due(year, 400 * DAY));
        let day = Validity { start: 0, end: DAY };
        assert!(!is_due(day, DAY * 2 / 3) && is_due(day, DAY * 3 / 4));
    }

    #[test]
    fn file_of_several_flags_is_reported_once_and_is_critical_after_its_end() {
        let certificates = Certificates::default();
        for flag in ["cert-file", "peer-cert-file"] {
            certificates.set_file(flag, Path::new("/tls.crt"), Validity { start: 0, end: DAY });
        }
        let at = |seconds: i64| findings(&certificates, seconds.cast_unsigned() * 1000);
        let [before] = at(DAY - 30).try_into().unwrap();
        assert_eq!(before.text, "the certificate /tls.crt expires on 1970-01-02 00:00 UTC");
        assert!(!before.is_critical && at(DAY + 1)[0].is_critical);
    }
}
