//! Lists the public interface of a crate from its sources, because rustdoc's JSON output needs a nightly compiler.
//!
//! Each line is a path that users can name, and one declaration. Private modules, bodies and the names of parameters do
//! not appear. Types are compared as they are spelled. Auto traits such as `Send`, and the output of macros other than
//! `derive`, are not listed. Neither are re-exports with `#[doc(hidden)]`, which only `quoratectl` may use.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use syn::punctuated::Punctuated;
use syn::{
    Attribute, FnArg, Ident, ImplItem, Item, ItemEnum, ItemImpl, ItemStruct, Signature, Token,
    TraitItem, Type, UseTree, Visibility, parse_quote,
};

/// The public interface of the crate whose `lib.rs` is in `dir`.
pub(super) fn list(dir: &Path) -> BTreeSet<String> {
    let mut sources = Crate::default();
    sources.add_module("crate", dir, parse(&dir.join("lib.rs")));
    let mut lines = BTreeSet::new();
    sources.list_module("crate", "", &mut lines);
    lines
}

fn parse(file: &Path) -> Vec<Item> {
    syn::parse_file(&fs::read_to_string(file).unwrap()).unwrap().items
}

fn is_doc_hidden(attribute: &Attribute) -> bool {
    attribute.path().is_ident("doc")
        && attribute.parse_args::<Ident>().is_ok_and(|it| it == "hidden")
}

/// The items of a crate. Paths begin with `crate`.
#[derive(Default)]
struct Crate {
    /// The definitions, by their paths.
    items: BTreeMap<String, Item>,
    /// For the path of each imported name, the importing module and the path as written there.
    imports: BTreeMap<String, (String, String)>,
    /// The `pub` names of each module.
    exports: BTreeMap<String, Vec<String>>,
    /// Each `impl` block, after its module.
    impls: Vec<(String, ItemImpl)>,
}

impl Crate {
    /// Adds a module, and its submodules from `dir`.
    fn add_module(&mut self, module: &str, dir: &Path, items: Vec<Item>) {
        for item in items {
            let (visibility, name) = match &item {
                Item::Const(item) => (&item.vis, &item.ident),
                Item::Enum(item) => (&item.vis, &item.ident),
                Item::Fn(item) => (&item.vis, &item.sig.ident),
                Item::Mod(item) => (&item.vis, &item.ident),
                Item::Static(item) => (&item.vis, &item.ident),
                Item::Struct(item) => (&item.vis, &item.ident),
                Item::Trait(item) => (&item.vis, &item.ident),
                Item::Type(item) => (&item.vis, &item.ident),
                Item::Use(item) if item.attrs.iter().any(is_doc_hidden) => continue,
                Item::Use(item) => {
                    self.add_import(module, &item.vis, "", &item.tree);
                    continue;
                }
                Item::Impl(item) => {
                    self.impls.push((module.to_owned(), item.clone()));
                    continue;
                }
                _ => continue,
            };
            let path = self.add_name(module, visibility, name.to_string());
            if let Item::Mod(inner) = &item {
                let dir = dir.join(name.to_string());
                let items = match &inner.content {
                    Some((_, items)) => items.clone(),
                    None if dir.join("mod.rs").exists() => parse(&dir.join("mod.rs")),
                    None => parse(&dir.with_extension("rs")),
                };
                self.add_module(&path, &dir, items);
            }
            self.items.insert(path, item);
        }
    }

    /// Returns the path of `name`.
    fn add_name(&mut self, module: &str, visibility: &Visibility, name: String) -> String {
        let path = format!("{module}::{name}");
        if is_public(visibility) {
            self.exports.entry(module.to_owned()).or_default().push(name);
        }
        path
    }

    fn add_import(&mut self, module: &str, visibility: &Visibility, prefix: &str, tree: &UseTree) {
        let (source, name) = match tree {
            UseTree::Name(leaf) => (&leaf.ident, &leaf.ident),
            UseTree::Rename(leaf) => (&leaf.ident, &leaf.rename),
            UseTree::Path(path) => {
                let prefix = format!("{prefix}{}::", path.ident);
                return self.add_import(module, visibility, &prefix, &path.tree);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_import(module, visibility, prefix, tree);
                }
                return;
            }
            UseTree::Glob(_) => {
                assert!(!is_public(visibility), "{module}: name the exports of {prefix}*");
                return;
            }
        };
        let path = self.add_name(module, visibility, name.to_string());
        self.imports.insert(path, (module.to_owned(), format!("{prefix}{source}")));
    }

    /// The path of the definition that `written` refers to in `module`. It may be in another crate.
    fn resolve(&self, module: &str, written: &str) -> String {
        let mut path = module.to_owned();
        for segment in written.split("::") {
            let inner = format!("{path}::{segment}");
            path = match (segment, self.imports.get(&inner)) {
                ("crate", _) => segment.to_owned(),
                ("self", _) => path,
                ("super", _) => path.rsplit_once("::").unwrap().0.to_owned(),
                _ if self.items.contains_key(&inner) => inner,
                (_, Some((from, source))) if source != segment => self.resolve(from, source),
                _ => return written.to_owned(),
            };
        }
        path
    }

    /// Adds the exports of `module`, which users reach as `prefix`.
    fn list_module(&self, module: &str, prefix: &str, lines: &mut BTreeSet<String>) {
        for name in self.exports.get(module).into_iter().flatten() {
            let path = self.resolve(module, name);
            let mut parts = match self.items.get(&path) {
                Some(Item::Mod(_)) => {
                    self.list_module(&path, &format!("{prefix}{name}::"), lines);
                    continue;
                }
                Some(item) => describe(item.clone()),
                None => vec![format!("use {path}")],
            };
            for (module, block) in &self.impls {
                if self.items.contains_key(&path) && self.is_about(module, block, &path) {
                    parts.extend(describe_impl(block.clone()));
                }
            }
            lines.extend(parts.iter().map(|part| format!("{prefix}{name}: {part}")));
        }
    }

    /// Whether the type or the trait of `block`, which is in `module`, is defined at `path`.
    fn is_about(&self, module: &str, block: &ItemImpl, path: &str) -> bool {
        let is_same = |written: &syn::Path| {
            let names: Vec<_> =
                written.segments.iter().map(|part| part.ident.to_string()).collect();
            self.resolve(module, &names.join("::")) == path
        };
        let own = match &*block.self_ty {
            Type::Reference(reference) => &*reference.elem,
            other => other,
        };
        matches!(own, Type::Path(own) if is_same(&own.path))
            || block.trait_.as_ref().is_some_and(|(name, _)| is_same(name))
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Prints `item` on one line.
fn print(item: Item) -> String {
    let text = prettyplease::unparse(&parse_quote!(#item));
    let mut line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let wrapped =
        [("( ", "("), (", )", ")"), ("< ", "<"), (", >", ">"), (", }", " }"), (", {", " {")];
    for (from, to) in wrapped.into_iter().chain([(" {}", ""), ("pub ", ""), ("_: ", "")]) {
        line = line.replace(from, to);
    }
    line.trim_end_matches(';').to_owned()
}

/// Removes all attributes but `non_exhaustive`, and returns a line for each derived trait.
fn strip(attributes: &mut Vec<Attribute>) -> Vec<String> {
    let mut lines = Vec::new();
    for derive in attributes.iter().filter(|attribute| attribute.path().is_ident("derive")) {
        let traits = derive.parse_args_with(Punctuated::<syn::Path, Token![,]>::parse_terminated);
        for name in traits.unwrap() {
            lines.push(format!("derive {}", name.segments.last().unwrap().ident));
        }
    }
    attributes.retain(|attribute| attribute.path().is_ident("non_exhaustive"));
    lines
}

fn without_names(mut signature: Signature) -> Signature {
    for input in &mut signature.inputs {
        match input {
            FnArg::Typed(input) => *input.pat = parse_quote!(_),
            FnArg::Receiver(own) => own.mutability = None,
        }
    }
    signature
}

fn describe(item: Item) -> Vec<String> {
    let declaration = match item {
        Item::Struct(item) => return describe_struct(item),
        Item::Enum(item) => return describe_enum(item),
        Item::Const(syn::ItemConst { ident, ty, .. }) => parse_quote!(const #ident: #ty = _;),
        Item::Static(syn::ItemStatic { ident, ty, .. }) => parse_quote!(static #ident: #ty = _;),
        Item::Type(item) => Item::Type(syn::ItemType { attrs: Vec::new(), ..item }),
        Item::Fn(item) => {
            let signature = without_names(item.sig);
            parse_quote!(#signature {})
        }
        Item::Trait(mut item) => {
            item.attrs.clear();
            for member in &mut item.items {
                if let TraitItem::Fn(method) = member {
                    method.attrs.clear();
                    method.sig = without_names(method.sig.clone());
                    method.default.iter_mut().for_each(|body| body.stmts.clear());
                }
            }
            Item::Trait(item)
        }
        _ => unreachable!("no other definitions are collected"),
    };
    vec![print(declaration)]
}

/// A struct that users can construct is one line, because a new field would break their code.
fn describe_struct(mut item: ItemStruct) -> Vec<String> {
    let mut lines = strip(&mut item.attrs);
    item.fields.iter_mut().for_each(|field| field.attrs.clear());
    if item.attrs.is_empty() && item.fields.iter().all(|field| is_public(&field.vis)) {
        lines.push(print(Item::Struct(item)));
        return lines;
    }
    for (at, field) in item.fields.iter().enumerate().filter(|(_, field)| is_public(&field.vis)) {
        let name = field.ident.as_ref().map_or(at.to_string(), ToString::to_string);
        let ty = &field.ty;
        lines.push(
            print(parse_quote!(type T = #ty;)).replace("type T =", &format!("field {name}:")),
        );
    }
    lines.push(print(Item::Struct(ItemStruct { fields: syn::Fields::Unit, ..item })) + " { .. }");
    lines
}

/// An exhaustive enum is one line, because a new variant would break the code of users.
fn describe_enum(mut item: ItemEnum) -> Vec<String> {
    let mut lines = strip(&mut item.attrs);
    for variant in &mut item.variants {
        strip(&mut variant.attrs);
        variant.fields.iter_mut().for_each(|field| field.attrs.clear());
    }
    if !item.attrs.is_empty() {
        let name = &item.ident;
        for variant in std::mem::take(&mut item.variants) {
            lines.push(print(parse_quote!(enum #name { #variant })));
        }
    }
    lines.push(print(Item::Enum(item)));
    lines
}

/// One line for the implementation of a trait, otherwise one for each public member.
fn describe_impl(mut block: ItemImpl) -> Vec<String> {
    block.attrs.clear();
    if block.trait_.is_some() {
        block.items.retain(|member| matches!(member, ImplItem::Type(_)));
        return vec![print(Item::Impl(block))];
    }
    let members = std::mem::take(&mut block.items).into_iter().filter_map(|member| match member {
        ImplItem::Fn(method) if is_public(&method.vis) => Some(parse_quote!(#method)),
        ImplItem::Const(constant) if is_public(&constant.vis) => Some(parse_quote!(#constant)),
        _ => None,
    });
    let header = print(Item::Impl(block));
    members.flat_map(describe).map(|member| format!("{header} {{ {member} }}")).collect()
}

#[test]
fn only_what_users_can_name_is_listed() {
    let source = "
        mod a {
            #[derive(Clone)]
            pub struct Open { pub shown: u8, hidden: u8 }
            pub struct Unreachable;
        }
        mod b {
            use crate::Renamed;
            impl Renamed {
                pub async fn get(mut self, key: &str) -> u8 { 1 }
                pub(crate) fn hidden() {}
            }
        }
        pub mod c {
            struct Open;
            impl Open { pub fn hidden() {} }
            pub enum Closed { A, B(u8) }
            pub use tonic;
        }
        pub use a::Open as Renamed;";
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("lib.rs"), source).unwrap();
    let expected = [
        "Renamed: derive Clone",
        "Renamed: field shown: u8",
        "Renamed: impl Renamed { async fn get(self, &str) -> u8 }",
        "Renamed: struct Open { .. }",
        "c::Closed: enum Closed { A, B(u8) }",
        "c::tonic: use tonic",
    ];
    assert_eq!(Vec::from_iter(list(dir.path())), expected);
}
