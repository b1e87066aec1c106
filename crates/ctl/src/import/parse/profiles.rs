//! `--profile`: merges the documents that Spring would use.
//!
//! Spring compares names in a relaxed way, so `server.port` overrides `server: {port: …}`. An overridden key keeps its
//! first spelling, so that it is the same in all profiles. A list replaces an earlier one as a whole.
//!
//! Later documents and files override earlier ones, and the files of a profile come last. Otherwise `application.*`
//! comes first, and `.properties` after YAML.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::entries::Entries;
use super::format::FileFormat;
use super::spring::{ON_PLATFORM, ON_PROFILE, PROFILES};
use crate::import::shapes::Shapes;

/// A longer condition is refused, which bounds the recursion.
const EXPRESSION_BYTES_MAX: usize = 1000;

/// The active documents as one.
#[derive(Default)]
pub(crate) struct Merged {
    /// The keys and values by their [`relaxed`] name. Several keys of one document can share that name.
    pub(crate) properties: BTreeMap<String, BTreeMap<Bytes, Bytes>>,
    /// The shapes of all documents.
    pub(crate) shapes: Shapes,
    /// The relaxed names of all lists, including those that are written as `name[0]`.
    lists: BTreeSet<String>,
    pub(crate) warnings: Vec<String>,
    /// Why the result may differ from what the user means.
    pub(crate) doubts: Vec<String>,
}

/// What the command line says about the files.
pub(crate) enum Arguments {
    /// It names one file, which is read whatever its name, because the user has selected it.
    SoleFile,
    /// Spring's order applies to all files.
    Unordered,
    /// With `--overlay`, the position of each file's argument. Spring's order applies within one argument.
    Overlays(Vec<usize>),
}

impl Arguments {
    /// Files of a higher layer override those of a lower one.
    fn layer_of(&self, file_index: usize) -> usize {
        match self {
            Self::Overlays(positions) => positions[file_index],
            Self::SoleFile | Self::Unordered => 0,
        }
    }
}

/// The name with dots as separators, and without what Spring ignores: letter case, `-` and `_`.
fn relaxed(name: &str) -> String {
    name.replace(['/', '['], ".").replace(['-', '_', ']'], "").to_lowercase()
}

/// Whether the relaxed `name` is `property`, or an item of that list.
fn is_value_of(name: &str, property: &str) -> bool {
    let is_index = |rest: &str| rest.strip_prefix('.').is_some_and(|it| it.parse::<u32>().is_ok());
    name.strip_prefix(property).is_some_and(|rest| rest.is_empty() || is_index(rest))
}

/// The items of `property`, which is a list or is separated by commas.
fn items(document: &Entries, property: &str) -> Vec<String> {
    let mut items = Vec::new();
    for (key, entry) in &document.keys {
        if is_value_of(&relaxed(document.name_of(key)), property) {
            let value = str::from_utf8(&entry.value).unwrap_or_default();
            items.extend(
                value.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned),
            );
        }
    }
    items
}

fn conditions(document: &Entries) -> Vec<String> {
    [items(document, ON_PROFILE), items(document, PROFILES)].concat()
}

/// The profile in the name of a file such as `application-prod.yml`, or `app-prod.yml` if `files` also has an `app.*`
/// beside it.
fn profile_of<'f>(file: &'f Path, files: &[(PathBuf, Vec<Entries>)]) -> Option<&'f str> {
    let stem = file.file_stem()?.to_str()?;
    let siblings = files.iter().map(|(other, _)| other).filter(|it| it.parent() == file.parent());
    let bases = siblings.filter_map(|other| other.file_stem()?.to_str()).chain(["application"]);
    bases.filter_map(|base| stem.strip_prefix(base)?.strip_prefix('-')).max_by_key(|it| it.len())
}

/// Whether the file has the defaults of all services.
fn is_shared(file: &Path) -> bool {
    let stem = file.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    stem == "application" || stem.starts_with("application-")
}

/// The `requested` profiles, with those that unconditional documents of the `plain` files include or group under them.
fn activate(plain: &[&(PathBuf, Vec<Entries>)], requested: &[String]) -> Vec<String> {
    let documents = plain.iter().flat_map(|(_, documents)| documents);
    let documents = Vec::from_iter(documents.filter(|it| conditions(it).is_empty()));
    let listed =
        |property: &str| Vec::from_iter(documents.iter().flat_map(|it| items(it, property)));
    let mut pending = [&listed("spring.profiles.include"), requested].concat();
    pending.reverse();
    let mut active = Vec::new();
    while let Some(profile) = pending.pop() {
        if !active.contains(&profile) {
            let group = listed(&relaxed(&format!("spring.profiles.group.{profile}")));
            pending.extend(group.into_iter().rev());
            active.push(profile);
        }
    }
    active
}

/// Merges the documents of `files` that apply with the `requested` profiles. Files with a profile in their name come
/// last, in the order of the profiles. Otherwise `application.*` comes first, and `.properties` after YAML.
pub(crate) fn merge(
    files: &[(PathBuf, Vec<Entries>)],
    requested: &[String],
    arguments: &Arguments,
) -> Result<Merged, String> {
    let is_sole_argument = matches!(arguments, Arguments::SoleFile);
    let is_plain = |file: &Path| is_sole_argument || profile_of(file, files).is_none();
    let plain = Vec::from_iter(files.iter().filter(|(file, _)| is_plain(file)));
    let active = activate(&plain, requested);
    let mut merged = Merged::default();
    let mut expressions = Expressions { active: &active, named: BTreeSet::new() };
    let mut selected = Vec::new();
    for (index, (file, documents)) in files.iter().enumerate() {
        let path = file.display();
        let profile = profile_of(file, files);
        expressions.named.extend(profile.map(str::to_owned));
        let rank = active.iter().position(|it| Some(it.as_str()) == profile).map_or(0, |at| at + 1);
        if let (Some(profile), 0, false) = (profile, rank, is_sole_argument) {
            merged
                .warnings
                .push(format!("{path}: left out, because it is for the profile {profile}"));
            continue;
        }
        for document in documents {
            let applies = expressions.any_holds(&conditions(document));
            if !applies.map_err(|text| format!("{path}: invalid profile expression {text:?}"))? {
                continue;
            }
            if items(document, ON_PLATFORM).iter().any(|it| !it.eq_ignore_ascii_case("none")) {
                merged.doubts.push(format!("{path}: documents for a cloud platform are left out"));
                continue;
            }
            merged.warnings.extend(document.warnings().map(|warning| format!("{path}: {warning}")));
            merged.doubts.extend(document.doubts().map(|doubt| format!("{path}: {doubt}")));
            let is_properties = FileFormat::Properties.selects(file);
            let order = (arguments.layer_of(index), rank, !is_shared(file), is_properties);
            selected.push((order, document));
        }
    }
    selected.sort_by_key(|(rank, _)| *rank);
    selected.into_iter().for_each(|(_, document)| merged.add(document));
    let is_unknown = |profile: &&String| {
        let group = relaxed(&format!("spring.profiles.group.{profile}"));
        *profile != "default"
            && !expressions.named.contains(*profile)
            && !merged.properties.keys().any(|name| is_value_of(name, &group))
    };
    let unknown = Vec::from_iter(requested.iter().filter(is_unknown));
    if mixes_services(files, arguments) {
        // Such files are probably no Spring application's, so a second doubt about the profile would only confuse.
        merged.doubts.push(
            "files of several services are merged. If later arguments should override earlier ones, use --overlay, \
             which needs no --profile"
                .to_owned(),
        );
    } else {
        let doubt = |profile| format!("no document or file is for the profile {profile}");
        merged.doubts.extend(unknown.into_iter().map(doubt));
    }
    if requested == ["default"] && merged.properties.contains_key("spring.profiles.active") {
        merged.doubts.push(
            "spring.profiles.active has no effect; name its profiles in --profile".to_owned(),
        );
    }
    Ok(merged)
}

/// Whether one layer has the files of several services.
fn mixes_services(files: &[(PathBuf, Vec<Entries>)], arguments: &Arguments) -> bool {
    let mut services = BTreeMap::new();
    let paths = files.iter().map(|(file, _)| file).enumerate();
    paths.filter(|(_, file)| !is_shared(file) && profile_of(file, files).is_none()).any(
        |(index, file)| {
            *services.entry(arguments.layer_of(index)).or_insert(file.file_stem())
                != file.file_stem()
        },
    )
}

impl Merged {
    /// Adds a document, which overrides the earlier ones.
    fn add(&mut self, document: &Entries) {
        let name_of = |key: &Bytes| relaxed(document.name_of(key));
        let indexed =
            document.keys.keys().filter_map(|key| document.name_of(key).split_once("[0]"));
        let indexed = indexed.map(|(list, _)| relaxed(list));
        let list_of = |stem: &Bytes| name_of(stem).trim_end_matches('.').to_owned();
        let lists = BTreeSet::from_iter(document.shapes.lists.iter().map(list_of).chain(indexed));
        for name in lists.iter().cloned().chain(document.nulls.iter().map(name_of)) {
            self.properties.remove(&name);
            self.remove_list(&name);
        }
        let mut own = BTreeMap::<String, BTreeMap<Bytes, Bytes>>::new();
        for (key, entry) in &document.keys {
            own.entry(name_of(key)).or_default().insert(key.clone(), entry.value.clone());
        }
        own.retain(|name, _| {
            ![ON_PROFILE, ON_PLATFORM, PROFILES].iter().any(|it| is_value_of(name, it))
        });
        for (name, mut pairs) in own {
            self.remove_list(&name);
            let earlier = self.properties.entry(name).or_default();
            if earlier.len() == 1 && pairs.len() == 1 {
                earlier.values_mut().zip(pairs.into_values()).for_each(|(old, new)| *old = new);
            } else {
                earlier.append(&mut pairs);
            }
        }
        self.shapes.extend(&document.shapes);
        self.lists.extend(lists);
    }

    /// Removes the items of `name`, if that is a list.
    fn remove_list(&mut self, name: &str) {
        if self.lists.remove(name) {
            // `/` is the character after the dot.
            let items = format!("{name}.")..format!("{name}/");
            self.properties.extract_if(items, |_, _| true).for_each(drop);
        }
    }
}

/// Evaluates conditions such as `prod & !(eu | us)`.
struct Expressions<'a> {
    active: &'a [String],
    /// All profiles that have been mentioned.
    named: BTreeSet<String>,
}

impl Expressions<'_> {
    /// Whether there is no condition, or one holds. The error is a malformed one.
    fn any_holds(&mut self, conditions: &[String]) -> Result<bool, String> {
        let mut holds = conditions.is_empty();
        for condition in conditions {
            let mut rest = condition.as_str();
            let value =
                (rest.len() <= EXPRESSION_BYTES_MAX).then(|| self.chain(&mut rest)).flatten();
            holds |= value.filter(|_| rest.is_empty()).ok_or(condition)?;
        }
        Ok(holds)
    }

    /// Reads operands with one operator between them. As in Spring, mixing `&` and `|` needs parentheses.
    fn chain(&mut self, rest: &mut &str) -> Option<bool> {
        let mut value = self.operand(rest)?;
        let operator = if rest.starts_with('&') { '&' } else { '|' };
        while skip(rest, operator) {
            let next = self.operand(rest)?;
            value = if operator == '&' { value && next } else { value || next };
        }
        Some(value)
    }

    fn operand(&mut self, rest: &mut &str) -> Option<bool> {
        if skip(rest, '!') {
            return self.operand(rest).map(|value| !value);
        }
        if skip(rest, '(') {
            return self.chain(rest).filter(|_| skip(rest, ')'));
        }
        let (name, tail) =
            rest.split_at(rest.find(['!', '&', '|', '(', ')']).unwrap_or(rest.len()));
        *rest = tail;
        let name = name.trim_end();
        self.named.insert(name.to_owned());
        (!name.is_empty()).then(|| self.active.iter().any(|profile| profile == name))
    }
}

/// Skips `punctuation` and the spaces after it, if it comes next.
fn skip(rest: &mut &str, punctuation: char) -> bool {
    rest.strip_prefix(punctuation).map(|tail| *rest = tail.trim_start()).is_some()
}
