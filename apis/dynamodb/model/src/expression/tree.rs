//! Parsed expressions. Placeholders have already been replaced by their names and values, and all checks that do not
//! need an item have passed.

use std::collections::BTreeMap;

use crate::value::{Kind, Value};

/// For each item, every operand of a filter counts as this many searched bytes. This charge bounds the work of a
/// filter even if the items are small.
pub(crate) const OPERAND_BYTES: usize = 16;

/// A step of a path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// An element of a list.
    Index(u32),
    /// A member of a map.
    Name(String),
}

/// A document path; the first step names an attribute.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Path {
    pub(crate) steps: Vec<Step>,
}

impl Path {
    /// An attribute as a whole.
    pub(crate) fn attribute(name: &str) -> Path {
        Path { steps: vec![Step::Name(name.to_owned())] }
    }

    /// The attribute in which the path begins.
    pub(crate) fn head(&self) -> &str {
        match self.steps.first() {
            Some(Step::Name(name)) => name,
            _ => "",
        }
    }

    /// Whether the path refers to a value nested inside an attribute.
    pub(crate) fn is_nested(&self) -> bool {
        self.steps.len() > 1
    }

    /// Formats the path for error messages.
    pub(crate) fn shown(&self) -> String {
        let steps = self.steps.iter().map(|step| match step {
            Step::Index(index) => format!("[{index}]"),
            Step::Name(name) => name.clone(),
        });
        format!("[{}]", steps.collect::<Vec<_>>().join(", "))
    }
}

/// What a condition compares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operand {
    Path(Path),
    Value(Value),
    /// The size of the value at a path.
    Size(Path),
}

/// How two operands are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparator {
    pub(crate) const ALL: [Comparator; 6] = [
        Comparator::Equal,
        Comparator::NotEqual,
        Comparator::Less,
        Comparator::LessOrEqual,
        Comparator::Greater,
        Comparator::GreaterOrEqual,
    ];

    /// The operator as it is written in expressions.
    pub(crate) fn sign(self) -> &'static str {
        match self {
            Comparator::Equal => "=",
            Comparator::NotEqual => "<>",
            Comparator::Less => "<",
            Comparator::LessOrEqual => "<=",
            Comparator::Greater => ">",
            Comparator::GreaterOrEqual => ">=",
        }
    }

    /// The same comparison with its operands swapped.
    pub(crate) fn swapped(self) -> Comparator {
        match self {
            Comparator::Less => Comparator::Greater,
            Comparator::LessOrEqual => Comparator::GreaterOrEqual,
            Comparator::Greater => Comparator::Less,
            Comparator::GreaterOrEqual => Comparator::LessOrEqual,
            Comparator::Equal | Comparator::NotEqual => self,
        }
    }
}

/// A condition or a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    And(Vec<Condition>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    Compare(Comparator, Operand, Operand),
    /// Whether the first operand lies between the second and the third, inclusive.
    Between(Operand, Operand, Operand),
    In(Operand, Vec<Operand>),
    Exists(Path),
    NotExists(Path),
    /// Whether the value at a path has this type.
    Type(Path, Kind),
    BeginsWith(Operand, Operand),
    Contains(Operand, Operand),
}

impl Condition {
    /// Calls `visit` with each path.
    pub(crate) fn visit_paths<'a>(&'a self, visit: &mut impl FnMut(&'a Path)) {
        match self {
            Condition::And(all) | Condition::Or(all) => {
                all.iter().for_each(|condition| condition.visit_paths(visit));
            }
            Condition::Not(condition) => condition.visit_paths(visit),
            Condition::Exists(path) | Condition::NotExists(path) | Condition::Type(path, _) => {
                visit(path);
            }
            Condition::Compare(_, a, b)
            | Condition::BeginsWith(a, b)
            | Condition::Contains(a, b) => [a, b].into_iter().for_each(|o| o.visit_paths(visit)),
            Condition::Between(a, b, c) => {
                [a, b, c].into_iter().for_each(|operand| operand.visit_paths(visit));
            }
            Condition::In(operand, list) => {
                operand.visit_paths(visit);
                list.iter().for_each(|operand| operand.visit_paths(visit));
            }
        }
    }
}

impl Condition {
    /// The work for evaluating the condition on one item, apart from searching the item, as a number of searched bytes.
    /// Each operand counts as [`OPERAND_BYTES`], and a value also with its length.
    pub(crate) fn operand_bytes(&self) -> usize {
        let of = |operand: &Operand| match operand {
            Operand::Value(value) => OPERAND_BYTES + value.encoded_len(),
            Operand::Path(_) | Operand::Size(_) => OPERAND_BYTES,
        };
        match self {
            Condition::And(all) | Condition::Or(all) => {
                all.iter().map(Condition::operand_bytes).sum()
            }
            Condition::Not(condition) => condition.operand_bytes(),
            Condition::Exists(_) | Condition::NotExists(_) | Condition::Type(..) => OPERAND_BYTES,
            Condition::Compare(_, a, b)
            | Condition::BeginsWith(a, b)
            | Condition::Contains(a, b) => of(a) + of(b),
            Condition::Between(a, b, c) => of(a) + of(b) + of(c),
            Condition::In(a, list) => of(a) + list.iter().map(of).sum::<usize>(),
        }
    }
}

impl Operand {
    fn visit_paths<'a>(&'a self, visit: &mut impl FnMut(&'a Path)) {
        match self {
            Operand::Path(path) | Operand::Size(path) => visit(path),
            Operand::Value(_) => {}
        }
    }
}

/// The right-hand side of SET.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Term {
    Path(Path),
    Value(Value),
    /// The value at the path if it exists, otherwise the value of the term.
    IfNotExists(Path, Box<Term>),
    ListAppend(Box<Term>, Box<Term>),
    Add(Box<Term>, Box<Term>),
    Subtract(Box<Term>, Box<Term>),
}

/// An update.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) sets: Vec<(Path, Term)>,
    pub(crate) removes: Vec<Path>,
    /// Adds to a number or a set. The legacy `AttributeUpdates` can also add to a list.
    pub(crate) adds: Vec<(Path, Value)>,
    /// Removes members of a set.
    pub(crate) deletes: Vec<(Path, Value)>,
}

impl Update {
    /// All paths that are written.
    pub(crate) fn targets(&self) -> impl Iterator<Item = &Path> {
        let sets = self.sets.iter().map(|(path, _)| path);
        let values = self.adds.iter().chain(&self.deletes).map(|(path, _)| path);
        sets.chain(&self.removes).chain(values)
    }

    /// All paths that are written or read.
    pub(crate) fn paths(&self) -> Vec<&Path> {
        self.targets().chain(self.sources()).collect()
    }

    /// All paths that are read.
    pub(crate) fn sources(&self) -> Vec<&Path> {
        let values = self.adds.iter().chain(&self.deletes);
        let mut paths: Vec<&Path> = values.map(|(path, _)| path).collect();
        self.sets.iter().for_each(|(_, term)| term.visit_paths(&mut |path| paths.push(path)));
        paths
    }

    /// The attributes whose new type is known regardless of the item.
    pub(crate) fn known_kinds(&self) -> impl Iterator<Item = (&str, Kind)> {
        let sets = self.sets.iter().filter_map(|(path, term)| Some((path, term.kind()?)));
        let adds = self.adds.iter().map(|(path, value)| (path, value.view().kind));
        let whole = sets.chain(adds).filter(|(path, _)| !path.is_nested());
        whole.map(|(path, kind)| (path.head(), kind))
    }

    /// Whether the update removes attributes or members of sets.
    pub(crate) fn removes_any(&self) -> bool {
        !self.removes.is_empty() || !self.deletes.is_empty()
    }

    /// Whether the update only removes data.
    pub(crate) fn only_removes(&self) -> bool {
        self.removes_any() && self.sets.is_empty() && self.adds.is_empty()
    }

    /// Whether applying the update twice may differ from applying it once.
    pub(crate) fn accumulates(&self) -> bool {
        // Writes to list elements are not idempotent: a repeated SET could append another element, and a repeated
        // REMOVE would remove the next element.
        let is_element = |path: &Path| matches!(path.steps.last(), Some(Step::Index(_)));
        let is_counter = |value: &Value| matches!(value.view().kind, Kind::N | Kind::L);
        self.adds.iter().any(|(_, value)| is_counter(value))
            || self.removes.iter().any(is_element)
            || self.sets.iter().any(|(path, term)| is_element(path) || term.accumulates())
    }
}

impl Term {
    fn visit_paths<'a>(&'a self, visit: &mut impl FnMut(&'a Path)) {
        match self {
            Term::Path(path) => visit(path),
            Term::Value(_) => {}
            Term::IfNotExists(path, term) => {
                visit(path);
                term.visit_paths(visit);
            }
            Term::ListAppend(a, b) | Term::Add(a, b) | Term::Subtract(a, b) => {
                [a, b].into_iter().for_each(|term| term.visit_paths(visit));
            }
        }
    }

    /// The type of the result, if it does not depend on the item.
    fn kind(&self) -> Option<Kind> {
        match self {
            Term::Path(_) | Term::IfNotExists(..) => None,
            Term::Value(value) => Some(value.view().kind),
            Term::ListAppend(..) => Some(Kind::L),
            Term::Add(..) | Term::Subtract(..) => Some(Kind::N),
        }
    }

    fn accumulates(&self) -> bool {
        match self {
            // These terms read the item, which may have changed by the time the update is applied again.
            Term::Path(_) | Term::ListAppend(..) | Term::Add(..) | Term::Subtract(..) => true,
            Term::Value(_) => false,
            Term::IfNotExists(_, term) => term.accumulates(),
        }
    }
}

/// The paths that a projection keeps, as a tree of steps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Projection {
    pub(crate) steps: BTreeMap<Step, Projection>,
}

impl Projection {
    /// Keeps the values at `paths`.
    pub(crate) fn new<'a>(paths: impl IntoIterator<Item = &'a Path>) -> Projection {
        let mut projection = Projection::default();
        for path in paths {
            let mut at = &mut projection;
            for step in &path.steps {
                at = at.steps.entry(step.clone()).or_default();
            }
        }
        projection
    }
}
