//! A comment beside a heuristic names the test that fails without it. That test must exist.

use std::collections::BTreeMap;

use crate::files_below;
use crate::source::is_word;

/// The tests that the comments of `text` name in a sentence of the form "Without …, `…` fails." For a
/// benchmark, the sentence ends in "is slower".
fn named_tests(text: &str) -> Vec<String> {
    let comments = text.lines().filter_map(|line| line.trim_start().strip_prefix("//"));
    let lines: Vec<&str> = comments.map(|line| line.trim_start_matches(['/', '!', ' '])).collect();
    let name_in = |rest: &str| {
        let (sentence, _) = rest.split_once('.')?;
        let subject = sentence.strip_suffix("` fails").or(sentence.strip_suffix("` is slower"))?;
        let (_, name) = subject.rsplit_once(", `")?;
        name.chars().all(is_word).then(|| name.to_owned())
    };
    lines.join(" ").split("Without ").skip(1).filter_map(name_in).collect()
}

/// Whether `text` defines `name` as a test, or as a scenario of the simulation.
fn defines_test(text: &str, name: &str) -> bool {
    let Some((before, after)) = text.split_once(&format!("fn {name}(")) else { return false };
    let lines_above = before.rsplit('\n').skip(1).map(str::trim_start);
    let mut attributes = lines_above.take_while(|line| line.starts_with("#["));
    after.starts_with("seed: u64) -> Vec<String>")
        || attributes.any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
}

#[test]
fn heuristics_name_tests_that_exist() {
    let mut files = files_below("");
    files.retain(|path, _| path.ends_with(".rs"));
    let mut missing = BTreeMap::new();
    for (path, text) in files.iter().filter(|(_, text)| text.contains("Without")) {
        missing.extend(named_tests(text).into_iter().map(|name| (name, path)));
    }
    assert!(!missing.is_empty(), "no comment names a test");
    for text in files.values() {
        for line in text.lines().filter(|line| line.ends_with('{')) {
            let name = line.split('(').find_map(|part| part.split_once("fn "));
            if let Some((_, name)) = name
                && missing.contains_key(name)
                && defines_test(text, name)
            {
                missing.remove(name);
            }
        }
    }
    assert!(missing.is_empty(), "there are no such tests: {missing:#?}");
}

#[test]
fn a_sentence_may_span_lines() {
    let text = "/// Without it, `one` fails. Without the\n  // pause, `two`\n// is slower. If so, `open` fails.";
    assert_eq!(named_tests(text), ["one", "two"]);
}

#[test]
fn only_tests_and_scenarios_count() {
    let text = "#[test]\n#[ignore]\nfn a() {}\nfn b(seed: u64) -> Vec<String> {}\nfn c() {}\n";
    assert_eq!(
        ["a", "b", "c", "d"].map(|name| defines_test(text, name)),
        [true, true, false, false]
    );
}
