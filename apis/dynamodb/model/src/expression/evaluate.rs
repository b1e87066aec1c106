//! Evaluates conditions and projections on items.
//!
//! A comparison is false if an attribute is absent or the types differ. The exception is `<>`, which is true in those
//! cases.

use std::collections::BTreeMap;

use memchr::memmem;

use super::tree::{Comparator, Condition, Operand, Path, Projection, Step};
use crate::number::Number;
use crate::value::item::Item;
use crate::value::{Kind, Value, ValueRef, put_attribute};

/// If the item size and the number of paths both reach these thresholds, a single pass over the item finds the values
/// of all paths.
const ONE_PASS_BYTES: usize = 1024;
const ONE_PASS_PATHS: usize = 8;

/// The values of an item at the paths of an expression.
///
/// If there are many paths and the item is large, all values are found in a single pass over the item. A separate
/// search per path would be slower, because it would start at the beginning of the item each time.
pub(crate) struct Values<'a> {
    item: Option<Item<'a>>,
    /// The values by path, if one pass has found them all.
    found: Option<BTreeMap<Vec<Step>, ValueRef<'a>>>,
}

impl<'a> Values<'a> {
    /// Prepares to look up values in an item. `paths` must return all paths that [`Values::get`] will be called with.
    /// An absent item has no values.
    pub(crate) fn new<'b>(
        item: Option<&Item<'a>>,
        paths: impl FnOnce() -> Vec<&'b Path>,
    ) -> Values<'a> {
        let item = item.copied();
        let large = item.filter(|item| item.others.payload.len() >= ONE_PASS_BYTES);
        let found = large.and_then(|item| {
            let paths = paths();
            let mut found = BTreeMap::new();
            (paths.len() >= ONE_PASS_PATHS).then(|| {
                find_all(&Projection::new(paths), attributes(item), &mut Vec::new(), &mut found);
                found
            })
        });
        Values { item, found }
    }

    /// The value at `path`.
    pub(crate) fn get(&self, path: &Path) -> Option<ValueRef<'a>> {
        if let Some(found) = &self.found {
            return found.get(&path.steps).copied();
        }
        let (head, rest) = path.steps.split_first()?;
        let Step::Name(head) = head else { return None };
        rest.iter().try_fold(self.item?.get(head)?, child)
    }
}

fn child<'a>(value: ValueRef<'a>, step: &Step) -> Option<ValueRef<'a>> {
    match step {
        Step::Index(index) => value.elements().nth(*index as usize),
        Step::Name(name) => value.get(name),
    }
}

/// Returns a function that looks up elements of a list or members of a map, in a single pass over `value`. The function
/// must be called with steps in ascending order.
fn children<'a>(value: ValueRef<'a>) -> impl FnMut(&Step) -> Option<ValueRef<'a>> {
    let mut elements = value.elements();
    let mut passed = 0;
    let mut entries = value.entries().peekable();
    move |step| match step {
        Step::Index(index) => {
            let index = *index as usize;
            let skipped = index.checked_sub(std::mem::replace(&mut passed, index + 1))?;
            elements.nth(skipped)
        }
        Step::Name(name) => {
            while entries.next_if(|(other, _)| *other < name.as_str()).is_some() {}
            entries.next_if(|(other, _)| other == name).map(|(_, value)| value)
        }
    }
}

/// Like [`children`], for the attributes of an item.
fn attributes<'a>(item: Item<'a>) -> impl FnMut(&Step) -> Option<ValueRef<'a>> {
    let mut others = children(item.others);
    move |step| {
        let Step::Name(name) = step else { return None };
        item.get_with(name, |_| others(step))
    }
}

/// Adds to `found` the values at all paths of `projection` and at their prefixes. The paths are relative to `prefix`,
/// and `child` looks up their first step.
fn find_all<'a>(
    projection: &Projection,
    mut child: impl FnMut(&Step) -> Option<ValueRef<'a>>,
    prefix: &mut Vec<Step>,
    found: &mut BTreeMap<Vec<Step>, ValueRef<'a>>,
) {
    for (step, rest) in &projection.steps {
        let Some(value) = child(step) else { continue };
        prefix.push(step.clone());
        found.insert(prefix.clone(), value);
        if !rest.steps.is_empty() {
            find_all(rest, children(value), prefix, found);
        }
        prefix.pop();
    }
}

/// The result of `size`: the number of UTF-16 code units of a string, the number of bytes of a binary value, or the
/// number of members of a collection.
pub(crate) fn size(value: ValueRef<'_>) -> Option<u64> {
    let size = match value.kind {
        Kind::S => std::str::from_utf8(value.payload).ok()?.encode_utf16().count(),
        Kind::B => value.payload.len(),
        Kind::Ss | Kind::Ns | Kind::Bs => value.members().count(),
        Kind::L => value.elements().count(),
        Kind::M => value.entries().count(),
        Kind::N | Kind::Bool | Kind::Null => return None,
    };
    Some(size as u64)
}

/// The value of an operand.
enum OperandValue<'a> {
    Borrowed(ValueRef<'a>),
    Computed(Value),
}

impl OperandValue<'_> {
    fn view(&self) -> ValueRef<'_> {
        match self {
            OperandValue::Borrowed(value) => *value,
            OperandValue::Computed(value) => value.view(),
        }
    }
}

fn find<'a>(values: &Values<'a>, operand: &'a Operand) -> Option<OperandValue<'a>> {
    match operand {
        Operand::Value(value) => Some(OperandValue::Borrowed(value.view())),
        Operand::Path(path) => values.get(path).map(OperandValue::Borrowed),
        Operand::Size(path) => {
            let size = size(values.get(path)?)?;
            Some(OperandValue::Computed(Value::from(Number::from(size))))
        }
    }
}

/// Whether `item` meets `condition`; `None` stands for an absent item.
pub(crate) fn holds(condition: &Condition, item: Option<&Item<'_>>) -> bool {
    let paths = || {
        let mut paths = Vec::new();
        condition.visit_paths(&mut |path| paths.push(path));
        paths
    };
    is_met(condition, &Values::new(item, paths))
}

fn is_met(condition: &Condition, values: &Values<'_>) -> bool {
    let both = |a, b, test: fn(ValueRef<'_>, ValueRef<'_>) -> bool| {
        let (Some(a), Some(b)) = (find(values, a), find(values, b)) else { return false };
        test(a.view(), b.view())
    };
    match condition {
        Condition::And(all) => all.iter().all(|condition| is_met(condition, values)),
        Condition::Or(any) => any.iter().any(|condition| is_met(condition, values)),
        Condition::Not(condition) => !is_met(condition, values),
        Condition::Compare(Comparator::NotEqual, a, b) => !both(a, b, |a, b| a == b),
        Condition::Compare(comparator, a, b) => match comparator {
            Comparator::Equal | Comparator::NotEqual => both(a, b, |a, b| a == b),
            Comparator::Less => both(a, b, |a, b| has_order(a, b) && a.payload < b.payload),
            Comparator::LessOrEqual => both(a, b, is_ascending),
            Comparator::Greater => both(a, b, |a, b| has_order(a, b) && a.payload > b.payload),
            Comparator::GreaterOrEqual => both(a, b, |a, b| is_ascending(b, a)),
        },
        Condition::Between(a, low, high) => {
            both(low, a, is_ascending) && both(a, high, is_ascending)
        }
        Condition::In(a, list) => find(values, a).is_some_and(|a| {
            list.iter().any(|b| find(values, b).is_some_and(|b| a.view() == b.view()))
        }),
        Condition::Exists(path) => values.get(path).is_some(),
        Condition::NotExists(path) => values.get(path).is_none(),
        Condition::Type(path, kind) => values.get(path).is_some_and(|value| value.kind == *kind),
        Condition::BeginsWith(a, b) => both(a, b, |a, b| {
            a.kind == b.kind
                && matches!(a.kind, Kind::S | Kind::B)
                && a.payload.starts_with(b.payload)
        }),
        Condition::Contains(a, b) => both(a, b, contains),
    }
}

fn has_order(a: ValueRef<'_>, b: ValueRef<'_>) -> bool {
    a.kind == b.kind && a.kind.is_ordered()
}

fn is_ascending(a: ValueRef<'_>, b: ValueRef<'_>) -> bool {
    has_order(a, b) && a.payload <= b.payload
}

/// Whether `part` is a substring or a member of `whole`.
fn contains(whole: ValueRef<'_>, part: ValueRef<'_>) -> bool {
    match whole.kind {
        Kind::S | Kind::B if whole.kind == part.kind => {
            // Compare the lengths first: `find` reads all of `part`, however short `whole` is.
            part.payload.len() <= whole.payload.len()
                && memmem::find(whole.payload, part.payload).is_some()
        }
        Kind::L => whole.elements().any(|element| element == part),
        kind if kind.member() == Some(part.kind) => {
            whole.members().any(|member| member == part.payload)
        }
        _ => false,
    }
}

/// The attributes of `item` that `projection` keeps, as the payload of a map.
pub(crate) fn project(item: &Item<'_>, projection: &Projection) -> Vec<u8> {
    let mut out = Vec::new();
    let mut attribute = attributes(*item);
    for (step, rest) in &projection.steps {
        if let Step::Name(name) = step
            && let Some(value) = attribute(step)
        {
            put_projected(value, rest, |value| put_attribute(&mut out, name, value));
        }
    }
    out
}

/// Calls `put` with the parts of `value` that `projection` selects. Does not call `put` if nothing is selected.
fn put_projected(value: ValueRef<'_>, projection: &Projection, put: impl FnOnce(ValueRef<'_>)) {
    if projection.steps.is_empty() {
        return put(value);
    }
    let mut payload = Vec::new();
    let mut child = children(value);
    for (step, rest) in &projection.steps {
        let Some(found) = child(step) else { continue };
        let mut put_child = |found: ValueRef<'_>| match step {
            Step::Index(_) => found.put(&mut payload),
            Step::Name(name) => put_attribute(&mut payload, name, found),
        };
        // Without `dyn`, each level of the recursion would have a new closure type, and the compiler would instantiate
        // this function endlessly.
        let put_child: &mut dyn FnMut(ValueRef<'_>) = &mut put_child;
        put_projected(found, rest, put_child);
    }
    if !payload.is_empty() {
        put(ValueRef { kind: value.kind, payload: &payload });
    }
}
