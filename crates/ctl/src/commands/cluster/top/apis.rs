//! Which members serve which of the optional APIs.

use crate::client::metrics::MetricsPage;
use crate::print::aligned;

const COLUMNS: [&str; 3] = ["API", "SERVED BY", "NOT SERVED BY"];

/// The optional APIs with their request counters. A member exports such a counter only if it serves the API.
const OPTIONAL: [(&str, &str); 3] = [
    ("redis", "quorate_redis_commands_total"),
    ("zookeeper", "quorate_zookeeper_requests_total"),
    ("dynamodb", "quorate_dynamodb_requests_total"),
];

/// The APIs that a member serves, including etcd's.
pub(super) fn served(page: &MetricsPage) -> Vec<&'static str> {
    let optional = OPTIONAL.iter().filter(|(_, counter)| page.sum(counter).is_some());
    ["etcd"].into_iter().chain(optional.map(|(api, _)| *api)).collect()
}

/// The number of requests to the optional APIs since the member started.
pub(super) fn requests(page: &MetricsPage) -> f64 {
    OPTIONAL.iter().filter_map(|(_, counter)| page.sum(counter)).sum()
}

/// The headings, and a line for each optional API that any of `members` serves. Empty if there is no such API. Each
/// member is given as its name and its APIs.
pub(super) fn table(members: &[(&str, &[&str])]) -> Vec<String> {
    let row = |(api, _): &(&str, &str)| {
        let names = |is_served: bool| {
            let found = members.iter().filter(|(_, apis)| apis.contains(api) == is_served);
            found.map(|(name, _)| *name).collect::<Vec<_>>().join(",")
        };
        let (serving, lacking) = (names(true), names(false));
        let lacking = if lacking.is_empty() { "-".to_owned() } else { lacking };
        (!serving.is_empty()).then(|| vec![(*api).to_owned(), serving, lacking])
    };
    let rows: Vec<_> = OPTIONAL.iter().filter_map(row).collect();
    if rows.is_empty() { Vec::new() } else { aligned(&COLUMNS, &rows, &[0, 1, 2]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_that_lacks_an_api_of_the_others_is_named() {
        let all = ["etcd", "redis", "dynamodb"];
        let lines = table(&[("m1", &all), ("m3", &all), ("m4", &all[..2])]);
        let lines: Vec<_> = lines.iter().map(|line| line.trim_end()).collect();
        let expected = [
            "API       SERVED BY  NOT SERVED BY",
            "redis     m1,m3,m4   -",
            "dynamodb  m1,m3      m4",
        ];
        assert_eq!(lines, expected);
        assert!(table(&[("m1", &all[..1])]).is_empty());
    }
}
