//! Parses projections, and refuses paths that overlap.

use super::parser::{Grammar, Parser, Placeholders, Rank};
use super::tree::{Path, Projection, Step};
use crate::error::Error;

const OVERLAP: Rank = (3, 0);
const GRAMMAR: Grammar =
    Grammar { keywords: &[], reserved: (0, 0), undefined_name: (1, 0), undefined_value: (2, 0) };

/// Parses `ProjectionExpression`. Returns its paths, too.
///
/// # Errors
/// When the expression is invalid.
pub(crate) fn parse<'a>(
    expression: &'a str,
    placeholders: &mut Placeholders<'a>,
) -> Result<(Projection, Vec<Path>), Error> {
    let parameter = ("ProjectionExpression", expression);
    let paths = Parser::parse(parameter, placeholders, GRAMMAR, |parser| {
        let mut paths = vec![parser.path()?];
        while parser.lexer.takes(",") {
            paths.push(parser.path()?);
        }
        if let Some(fault) = find_overlap(&paths) {
            parser.note(OVERLAP, fault.message);
        }
        Ok(paths)
    })?;
    Ok((Projection::new(&paths), paths))
}

/// Two paths that cannot be used in one expression.
pub(crate) struct Overlap {
    /// Whether one path treats a value as a list and the other treats it as a map.
    pub(crate) is_conflict: bool,
    pub(crate) message: String,
}

/// Finds two paths that overlap, which means that one is a prefix of the other. If no paths overlap, finds two paths
/// that conflict, which means that one treats a value as a list and the other treats it as a map.
pub(crate) fn find_overlap<'a>(paths: impl IntoIterator<Item = &'a Path>) -> Option<Overlap> {
    let mut sorted: Vec<(usize, &Path)> = paths.into_iter().enumerate().collect();
    sorted.sort_by_key(|(_, path)| *path);
    // A path sorts before all paths that extend it, and list indexes sort before names. So it is enough to compare
    // adjacent paths.
    let fault = |pair: &[(usize, &Path)]| {
        let one = pair[0];
        let two = pair[1];
        let common = one.1.steps.iter().zip(&two.1.steps).take_while(|(a, b)| a == b).count();
        let next = (one.1.steps.get(common), two.1.steps.get(common));
        let is_conflict = match next {
            (None, _) => false,
            (Some(Step::Index(_)), Some(Step::Name(_))) => true,
            _ => return None,
        };
        let (one, two) = if one.0 < two.0 { (one.1, two.1) } else { (two.1, one.1) };
        let verb = if is_conflict { "conflict" } else { "overlap" };
        let message = format!(
            "Two document paths {verb} with each other; must remove or rewrite one of these paths; path one: {}, path two: {}",
            one.shown(),
            two.shown()
        );
        Some(Overlap { is_conflict, message })
    };
    sorted.windows(2).filter_map(fault).min_by_key(|fault| fault.is_conflict)
}
