//! The metric of the member's notices.

use std::collections::BTreeMap;

use super::text::Family;
use crate::notices::Board;

/// Renders the number of notices of each kind and severity. A kind without a notice has no sample.
pub(super) fn render(board: &Board, text: &mut String) {
    let findings = board.findings();
    let severity = |is_critical| if is_critical { "critical" } else { "warning" };
    let mut counts = BTreeMap::new();
    for finding in &findings {
        *counts.entry((&finding.kind, severity(finding.is_critical))).or_insert(0) += 1;
    }
    let by_kind = Family::gauge("quorate_notices", "The notices that `quoratectl top` shows.");
    by_kind.header(text);
    for ((kind, severity), count) in counts {
        by_kind.sample(text, format_args!("kind=\"{kind}\",severity=\"{severity}\""), count);
    }
}
