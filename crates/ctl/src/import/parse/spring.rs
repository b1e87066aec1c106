//! Spring's profile documents. They apply only under a condition, so they must not be merged with the other documents
//! of their file.

use super::entries::Problem;
use super::tree::{Node, Value};

/// The properties that make a document conditional, in [`canonical`] form. Spring Boot used the last one before 2.4.
const CONDITIONS: [&str; 3] = [ON_PROFILE, ON_PLATFORM, PROFILES];
pub(super) const ON_PROFILE: &str = "spring.config.activate.onprofile";
pub(super) const ON_PLATFORM: &str = "spring.config.activate.oncloudplatform";
pub(super) const PROFILES: &str = "spring.profiles";

/// Whether the line separates two documents of a `.properties` file.
pub(super) fn is_separator(line: &str) -> bool {
    matches!(line.trim_end(), "#---" | "!---")
}

/// Refuses a file with several documents if one of them is conditional.
pub(super) fn check_documents(documents: &[Node]) -> Result<(), Problem> {
    if documents.len() < 2 {
        return Ok(());
    }
    documents.iter().try_for_each(|document| check_fields("", document))
}

fn check_fields(path: &str, node: &Node) -> Result<(), Problem> {
    let Value::Mapping(fields) = &node.value else { return Ok(()) };
    for field in fields.iter() {
        let name = format!("{path}{}", canonical(&field.name));
        if !field.node.is_mapping() {
            check_property(field.line, &name)?;
        } else if CONDITIONS.iter().any(|condition| condition.starts_with(&name)) {
            check_fields(&format!("{name}."), &field.node)?;
        }
    }
    Ok(())
}

/// Refuses a property that makes its document conditional.
pub(super) fn check_property(line: usize, name: &str) -> Result<(), Problem> {
    if !CONDITIONS.contains(&canonical(name).as_str()) {
        return Ok(());
    }
    let reason = "this document is a Spring profile, and would be merged with the others; select profiles with \
                  --profile=NAME, or none with --profile=default";
    Err(Problem::new(line, reason))
}

/// The name without an index, and without what Spring ignores: letter case, `-` and `_`.
fn canonical(name: &str) -> String {
    name.trim_end_matches("[0]").replace(['-', '_'], "").to_lowercase()
}
