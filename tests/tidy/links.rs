//! Checks that relative links in Markdown pages lead to a file that exists, and to a heading that the page has.

use std::collections::{BTreeMap, BTreeSet};

use crate::Finding;

/// Checks the pages among `files`. `exists` also knows directories and binary files.
pub(crate) fn check(
    files: &BTreeMap<String, String>,
    exists: impl Fn(&str) -> bool,
) -> Vec<Finding> {
    let pages = files.iter().filter(|(path, _)| path.ends_with(".md"));
    let headings: BTreeMap<_, _> =
        pages.clone().map(|(path, text)| (path, anchors(text))).collect();
    let mut findings = Vec::new();
    for (path, text) in pages {
        for (number, line) in prose(text) {
            for link in links(line).filter(|link| !link.contains(':')) {
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = if file.is_empty() { path.clone() } else { resolve(path, file) };
                let lacks_anchor =
                    |all: &BTreeSet<String>| !anchor.is_empty() && !all.contains(anchor);
                if !exists(&target) {
                    findings.push(Finding::new(path, number, format!("{link}: no such file")));
                } else if headings.get(&target).is_some_and(lacks_anchor) {
                    findings.push(Finding::new(path, number, format!("{link}: no such heading")));
                }
            }
        }
    }
    findings
}

/// The lines outside of code blocks, after their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The targets of `[text](target "title")` outside of code spans, and of `[label]: target`.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let inline = line.split('`').step_by(2).flat_map(|text| text.split("](").skip(1));
    let defined =
        line.strip_prefix('[').and_then(|rest| rest.split_once(']')?.1.strip_prefix(": "));
    inline.chain(defined).filter_map(|rest| rest.split([')', ' ']).next())
}

/// The path from the root of `file`, which is relative to `page`.
fn resolve(page: &str, file: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in file.split('/').filter(|part| *part != ".") {
        if part != ".." || parts.pop().is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// The anchors that GitHub gives the headings of a page, and those of lines such as `<a id="name"></a>`.
fn anchors(text: &str) -> BTreeSet<String> {
    let explicit =
        prose(text).filter_map(|(_, line)| line.strip_prefix("<a id=\"")?.split_once('"'));
    let mut anchors: BTreeSet<_> = explicit.map(|(name, _)| name.to_owned()).collect();
    for (_, line) in prose(text).filter(|(_, line)| line.starts_with('#')) {
        let title = links(line)
            .fold(line.to_owned(), |title, link| title.replace(&format!("]({link})"), ""));
        let mut name = title.trim_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let (mut anchor, mut repeats) = (name.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

#[test]
fn broken_links_are_found() {
    let count = |text: &str| {
        let other =
            "# Back up, and `restore`\n## Times\n## Times\n## [A](#times) b\n```sh\n# Code\n```\n";
        let files = [("docs/a.md", text), ("b.md", other)];
        let files = BTreeMap::from(files.map(|(path, text)| (path.to_owned(), text.to_owned())));
        check(&files, |path| files.contains_key(path)).len()
    };
    assert_eq!(
        count("[`a`](../b.md#back-up-and-restore) [a](../b.md#times-1) [a](../b.md#a-b)"),
        0
    );
    assert_eq!(count("# Own\n[a](#own) [a](./a.md \"title\") [a](https://example.com/#a)"), 0);
    assert_eq!(count("<a id=\"old\"></a>\n\n# New\n[a](#old)"), 0);
    assert_eq!(count("`f[0](x)`\n```go\nf[0](x)\n```"), 0);
    assert_eq!(count("[a](../b.md#code) [a](../b.md#times-2) [`a`](#times) [a](b.md)"), 4);
    assert_eq!(count("[two\nlines](../b.md#gone)\n\n[label]: ../b.md#gone"), 2);
}
