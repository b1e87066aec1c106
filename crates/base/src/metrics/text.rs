//! Prometheus's text format.

use std::fmt::{Arguments, Display, Write};

/// A metric family: the name, type and description that its samples share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Family {
    pub(super) name: &'static str,
    kind: &'static str,
    /// Not escaped, so it must contain no backslash or line feed.
    help: &'static str,
}

impl Family {
    /// A family of counters, which only increase.
    pub fn counter(name: &'static str, help: &'static str) -> Family {
        Family { name, kind: "counter", help }
    }

    /// A family of gauges, which can also decrease.
    pub fn gauge(name: &'static str, help: &'static str) -> Family {
        Family { name, kind: "gauge", help }
    }

    /// A family of histograms. `help` must contain no backslash or line feed.
    pub fn histogram(name: &'static str, help: &'static str) -> Family {
        Family { name, kind: "histogram", help }
    }

    /// Appends the `HELP` and `TYPE` lines. Call it once, before the samples.
    pub(super) fn header(self, text: &mut String) {
        let Family { name, kind, help } = self;
        push(text, format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// Appends a sample. `labels` are in the text format, without braces.
    pub(super) fn sample(self, text: &mut String, labels: impl Display, value: impl Display) {
        push(text, format_args!("{}{{{labels}}} {value}\n", self.name));
    }

    /// Appends the header and a single sample without labels.
    pub fn single(self, text: &mut String, value: impl Display) {
        self.header(text);
        push(text, format_args!("{} {value}\n", self.name));
    }
}

/// Appends formatted text.
pub(super) fn push(text: &mut String, arguments: Arguments<'_>) {
    text.write_fmt(arguments).expect("writing into a string cannot fail");
}

/// Escapes the value of a label.
pub(super) fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}
