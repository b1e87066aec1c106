//! `--overlay`: the keys of a later argument override those of the earlier ones.
//!
//! Mappings are merged. A list, null or `{}` replaces all that is at and below its name, and so does a value of another
//! kind than the earlier one. Keys that are merely spelled as paths, such as `a` and `a/b`, have no kind and both stay.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::plan::{Span, is_item};
use super::shapes::Shapes;
use crate::error::Error;

/// The keys of one or more arguments.
#[derive(Default)]
pub(super) struct Layer {
    pub(super) keys: BTreeMap<Bytes, Bytes>,
    pub(super) shapes: Shapes,
}

/// The error for a key that two files have.
pub(super) fn duplicate(text: String) -> Error {
    let hint = "With --overlay, each argument overrides the ones before it.";
    Error::Hinted { text, hint: hint.to_owned() }
}

impl Layer {
    /// Adds `later`, and removes what it replaces.
    pub(super) fn cover_with(&mut self, mut later: Layer) {
        let is_value = |name: &Bytes| self.keys.contains_key(name);
        let values =
            later.keys.keys().filter(|key| self.shapes.is_list(key) || self.shapes.is_mapping(key));
        let mappings =
            later.shapes.mappings.iter().filter(|name| is_value(name) || self.shapes.is_list(name));
        let numbered = later.shapes.numbered.iter().filter(|name| is_value(name));
        let replaced = values.chain(mappings).chain(numbered).chain(&later.shapes.complete);
        for name in Vec::from_iter(replaced) {
            self.remove(&Span::of_key(name), |_| true);
            self.remove(&Span::below(name), |_| true);
            self.remove_list(&[name, &b"["[..]].concat());
        }
        for stem in &later.shapes.lists {
            self.remove_list(stem);
            if let Some(name) = stem.strip_suffix(b"[") {
                self.remove(&Span::of_key(name), |_| true);
            }
        }
        self.keys.append(&mut later.keys);
        self.shapes.extend(&later.shapes);
    }

    fn remove_list(&mut self, stem: &[u8]) {
        self.remove(&Span::numbered(stem), |key| is_item(stem, key));
        self.shapes.lists.remove(stem);
    }

    /// Removes the keys and shapes in `span` that are `selected`.
    fn remove(&mut self, span: &Span, selected: impl Fn(&[u8]) -> bool) {
        self.keys.extract_if(span.range(), |key, _| selected(key)).for_each(drop);
        let Shapes { lists, complete, mappings, numbered } = &mut self.shapes;
        for names in [lists, complete, mappings, numbered] {
            names.extract_if(span.range(), |name| selected(name)).for_each(drop);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::import::parse::parse;
    use crate::terminal::paint::readable;

    fn merged(file: &str, texts: &[&str]) -> Layer {
        let mut all = Layer::default();
        for text in texts {
            let entries = parse(text, Path::new(file), None, b"").unwrap();
            let keys = entries.keys.into_iter().map(|(key, entry)| (key, entry.value)).collect();
            all.cover_with(Layer { keys, shapes: entries.shapes });
        }
        all
    }

    #[test]
    fn mappings_are_merged_and_all_else_is_replaced() {
        for (file, base, later, expected) in [
            ("a.yaml", "db: {host: a, port: 1}", "db: {host: b}", "db/host=b db/port=1"),
            ("a.yaml", "{h: [a, {b: c}], hh: x}", "h: [d]", "h/0=d hh=x"),
            ("a.yaml", "h: [a, b]", "h/1: c", "h/0=a h/1=c"),
            ("a.yaml", "h: [a, b]", "h: {1: c}", "h/0=a h/1=c"),
            ("a.yaml", "h: [a, b]", "h: c", "h=c"),
            ("a.yaml", "h: [a, b]", "h: {c: d}", "h/c=d"),
            ("a.yaml", "h: a", "h: {c: d}", "h/c=d"),
            ("a.yaml", "h: a", "h: {80: d}", "h/80=d"),
            ("a.yaml", "h: {80: d}", "h: a", "h=a"),
            ("a.yaml", "h: {c: d}", "h: a", "h=a"),
            ("a.yaml", "h: {c: d}", "h: [a]", "h/0=a"),
            ("a.yaml", "{h: {c: d}, i: 1, j: 2}", "{h: null, i: {}}", "j=2"),
            ("a.yaml", "h: null", "h: {c: d}", "h/c=d"),
            ("a.yaml", "{/a: 1, /a/b: 2}", "/a: 3", "/a=3 /a/b=2"),
            ("a.toml", "h = [1, 2]\ni = 3", "h = [4]", "h/0=4 i=3"),
            ("a.properties", "h[0]=a\nh[1].b=c\ni=1", "h[0]=d", "h[0]=d i=1"),
            ("a.properties", "h[0]=a\nh[1]=b", "h=c,d", "h=c,d"),
            ("a.properties", "h=c,d", "h[0]=a", "h[0]=a"),
            ("a.env", "A=1\nB=2", "A=", "A= B=2"),
        ] {
            let keys = merged(file, &[base, later]).keys;
            let pairs = keys.iter().map(|(key, value)| readable(key) + "=" + &readable(value));
            assert_eq!(Vec::from_iter(pairs).join(" "), expected, "{base} < {later}");
        }
    }

    /// A list in the shapes would delete stored keys.
    #[test]
    fn replaced_lists_are_forgotten() {
        let layer = merged("a.yaml", &["{a: {b: [1]}, c: [2], d: [3]}", "{a: x, c: {e: y}}"]);
        assert_eq!(Vec::from_iter(layer.shapes.lists), ["d/"]);
    }
}
