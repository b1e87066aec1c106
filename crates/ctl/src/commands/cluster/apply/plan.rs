//! The steps that make the members equal to a list of hosts. These are pure functions of what the members have reported.
//!
//! The order keeps the number of tolerated failures as high as possible. A replacement never changes the number of
//! voters, and replacing one that is down raises the tolerance. So hosts first replace the leaving voters that are down,
//! and then those that run. Only the rest is added or removed, one at a time, and again those that are down come first.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use quorate_dial::hosts;
use quorate_proto::quorate::operate::RosterMember;
use quorate_proto::quorate::operate::roster_member::Role;

use crate::commands::cluster::contact::{Found, host_of, own_entry};
use crate::terminal::paint::readable;

/// A host of the list, and what responds there.
#[derive(Debug, Clone)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) found: Found,
    /// Set if a member of the cluster has responded there.
    pub(super) responder: Option<Responder>,
}

#[derive(Debug, Clone)]
pub(super) struct Responder {
    pub(super) id: u64,
    /// The peer URLs that its settings give it.
    pub(super) peer_urls: Vec<String>,
}

/// A host that becomes a member.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct NewVoter {
    pub(super) host: String,
    pub(super) peer_urls: Vec<String>,
}

/// One change of the members.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    /// Waits for the changes that an earlier command, or self-repair, has begun at these hosts.
    Finish(Vec<String>),
    Replace(RosterMember, NewVoter),
    Add(NewVoter),
    Promote(RosterMember),
    Remove(RosterMember),
    /// Stores the peer URLs that the member's settings have.
    Update(RosterMember, Vec<String>),
}

/// Why there is no plan.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// It may pass, as when a machine is still booting.
    Temporary(String),
    Lasting(String),
}

/// How far a step has come.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    NotBegun,
    Underway,
    Done,
    /// The members have changed in another way.
    Overtaken,
}

/// What operators call `member`, with its control characters escaped.
pub(super) fn label(member: &RosterMember) -> String {
    readable(name_of(member).as_bytes())
}

/// The name of `member`, or its host until it has started.
pub(super) fn name_of(member: &RosterMember) -> String {
    let host = || member.peer_urls.first().map(|url| host_of(url)).unwrap_or_default();
    if member.name.is_empty() { host() } else { member.name.clone() }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let old = |member: &RosterMember| {
            let state = match member.role() {
                Role::Joining => " (is still joining)",
                _ if member.is_present => "",
                _ => " (does not respond)",
            };
            format!("{}{state}", label(member))
        };
        match self {
            Step::Finish(hosts) => write!(f, "wait until {} has joined", hosts.join(" and ")),
            Step::Replace(member, new) => write!(f, "replace {} with {}", old(member), new.host),
            Step::Add(new) => write!(f, "add {}", new.host),
            Step::Promote(member) => write!(f, "promote the learner {}", label(member)),
            Step::Remove(member) => write!(f, "remove {}", old(member)),
            Step::Update(member, urls) => {
                write!(
                    f,
                    "change the peer URL of {} to {}",
                    label(member),
                    readable(urls.join(",").as_bytes())
                )
            }
        }
    }
}

impl Step {
    /// Whether a member loses its place.
    pub(super) fn removes(&self) -> bool {
        matches!(self, Step::Replace(..) | Step::Remove(_))
    }

    /// The hosts that join in this step.
    pub(super) fn joining_hosts(&self) -> &[String] {
        match self {
            Step::Finish(hosts) => hosts,
            Step::Replace(_, new) | Step::Add(new) => std::slice::from_ref(&new.host),
            Step::Promote(_) | Step::Remove(_) | Step::Update(..) => &[],
        }
    }

    /// Compares the members `now` with those `before` the step. It does not matter who has made the step.
    pub(super) fn progress(&self, before: &[RosterMember], now: &[RosterMember]) -> Progress {
        let ids = |members: &[RosterMember]| BTreeSet::from_iter(members.iter().map(|it| it.id));
        let old_ids = ids(before);
        let ids = ids(now);
        let added = Vec::from_iter(now.iter().filter(|it| !old_ids.contains(&it.id)));
        let gone = Vec::from_iter(old_ids.difference(&ids).copied());
        let is_unchanged = added.is_empty() && gone.is_empty();
        let current = |member: &RosterMember| now.iter().find(|it| it.id == member.id);
        let done_if = |is_done, otherwise| if is_done { Progress::Done } else { otherwise };
        let joining = |new: &NewVoter, old: Option<u64>| match added[..] {
            [] if is_unchanged => Progress::NotBegun,
            [member]
                if member.peer_urls == new.peer_urls
                    && gone.is_empty()
                    && member.replaces == old.unwrap_or(0) =>
            {
                done_if(!is_joining(member), Progress::Underway)
            }
            [member]
                if member.peer_urls == new.peer_urls && old.is_some_and(|old| gone == [old]) =>
            {
                Progress::Done
            }
            _ => Progress::Overtaken,
        };
        match self {
            Step::Finish(_)
                if added.is_empty()
                    && gone.iter().all(|id| before.iter().any(|it| it.replaces == *id)) =>
            {
                done_if(!now.iter().any(is_joining), Progress::Underway)
            }
            Step::Replace(old, new) => joining(new, Some(old.id)),
            Step::Add(new) => joining(new, None),
            Step::Remove(member) if added.is_empty() && gone == [member.id] => Progress::Done,
            Step::Remove(_) if is_unchanged => Progress::NotBegun,
            Step::Promote(member) if is_unchanged => done_if(
                current(member).is_some_and(|it| it.role() == Role::Voter),
                Progress::NotBegun,
            ),
            Step::Update(member, urls) if is_unchanged => {
                done_if(current(member).is_some_and(|it| it.peer_urls == *urls), Progress::NotBegun)
            }
            Step::Finish(_) | Step::Remove(_) | Step::Promote(_) | Step::Update(..) => {
                Progress::Overtaken
            }
        }
    }
}

/// Whether the change that has added `member` is still under way.
fn is_joining(member: &RosterMember) -> bool {
    member.role() == Role::Joining || member.replaces != 0
}

/// Refuses to remove a running voter while one of `staying` is down, which would cost more than the list suggests.
pub(super) fn check_removal<'m>(
    removed: &RosterMember,
    staying: impl IntoIterator<Item = &'m RosterMember>,
) -> Result<(), Obstacle> {
    let is_down = |member: &&RosterMember| member.role() == Role::Voter && !member.is_present;
    match staying.into_iter().find(is_down) {
        Some(down) if removed.role() == Role::Voter && removed.is_present => {
            Err(Obstacle::Temporary(format!(
                "{} runs and would be removed, but {} does not respond. Start it, or leave it out of the list",
                label(removed),
                label(down)
            )))
        }
        _ => Ok(()),
    }
}

/// The member of the cluster that `host` stands for, if any.
fn member_at<'m>(
    host: &Host,
    members: &'m [RosterMember],
) -> Result<Option<&'m RosterMember>, Obstacle> {
    // During a self-repair, two members have the same URLs. The new one stays.
    let is_former = |member: &RosterMember| {
        members.iter().any(|it| it.replaces == member.id && it.peer_urls == member.peer_urls)
    };
    let candidates = || members.iter().filter(|member| !is_former(member));
    let reported = match (&host.responder, &host.found) {
        (Some(responder), _) => candidates().find(|member| member.id == responder.id),
        (None, Found::Waiting(waiting)) => {
            candidates().find(|member| member.peer_urls == own_entry(waiting).peer_ur_ls)
        }
        (None, _) => None,
    };
    // A machine from an image may still have the host name of a member.
    if let Some(member) = reported.filter(|member| host.responder.is_none() && !is_joining(member))
    {
        let is_address = |host: &str| host.parse::<IpAddr>().is_ok();
        let may_be_host = |url: &String| {
            let own = host_of(url);
            hosts::is_same(&own, &host.name)
                || (is_address(&own) != is_address(&host.name) && !member.is_present)
        };
        if !member.peer_urls.iter().any(may_be_host) {
            let text = format!(
                "{} takes itself for {}; check its host name and its settings",
                host.name,
                label(member)
            );
            return Err(Obstacle::Temporary(text));
        }
    }
    let named = |is_match: fn(&str, &str) -> bool| {
        Vec::from_iter(candidates().filter(|member| {
            let urls = member.peer_urls.iter().map(|url| host_of(url));
            // A name says nothing about a machine that waits: it may be the successor at another address.
            let name = (!matches!(host.found, Found::Waiting(_))).then(|| member.name.clone());
            urls.chain(name).any(|it| is_match(&it, &host.name))
        }))
    };
    let equal = named(hosts::is_equal);
    let matches = if equal.is_empty() { named(hosts::is_same) } else { equal };
    match (reported, &matches[..]) {
        (Some(member), _) | (None, &[member]) => Ok(Some(member)),
        (None, []) => Ok(None),
        (None, _) => Err(Obstacle::Lasting(format!("{} stands for several members", host.name))),
    }
}

/// The new member at `host`, which must be waiting.
fn new_voter(host: &Host) -> Result<NewVoter, Obstacle> {
    let name = &host.name;
    let waiting = match &host.found {
        Found::Waiting(waiting) => waiting,
        Found::Silent(reason) => {
            return Err(Obstacle::Temporary(format!(
                "{name} is no member, and does not respond ({reason}). Start Quorate there. If it was a member before, \
                 first run `quoratectl member reset` there"
            )));
        }
        Found::Running => {
            return Err(Obstacle::Temporary(format!(
                "{name} is no member of this cluster, but has the data of one. If that is not needed, stop Quorate there, \
                 run `quoratectl member reset`, and start it again"
            )));
        }
    };
    if !waiting.join_obstacle.is_empty() {
        let obstacle = &waiting.join_obstacle;
        return Err(Obstacle::Lasting(format!(
            "{name} cannot join, because {obstacle}. See `quoratectl member reset --help`"
        )));
    }
    let peer_urls = own_entry(waiting).peer_ur_ls;
    if !waiting.is_listed && peer_urls.iter().any(|url| !hosts::is_equal(&host_of(url), name)) {
        let guess = peer_urls.join(",");
        return Err(Obstacle::Temporary(format!(
            "{name} is missing from its own --quorate-members, and would advertise {guess}. Add it to that list"
        )));
    }
    Ok(NewVoter { host: name.clone(), peer_urls })
}

/// The hosts of a list, divided into the members that stay and the new ones.
#[derive(Default)]
struct Division<'a> {
    kept: Vec<(&'a Host, &'a RosterMember)>,
    new: Vec<NewVoter>,
}

impl<'a> Division<'a> {
    fn of(list: &'a [Host], members: &'a [RosterMember]) -> Result<Division<'a>, Obstacle> {
        let mut division = Division::default();
        let mut hosts_by_urls = BTreeMap::new();
        for host in list {
            let urls = match member_at(host, members)? {
                Some(member) => {
                    division.kept.push((host, member));
                    member.peer_urls.clone()
                }
                None => {
                    let new = new_voter(host)?;
                    division.new.push(new.clone());
                    new.peer_urls
                }
            };
            if let Some(other) = hosts_by_urls.insert(urls, &host.name) {
                return Err(Obstacle::Lasting(format!(
                    "{other} and {} are the same member",
                    host.name
                )));
            }
        }
        Ok(division)
    }

    fn keeps(&self, id: u64) -> bool {
        self.kept.iter().any(|(_, member)| member.id == id)
    }

    /// The hosts whose members are still joining. Fails if one of them will not finish as the list requires.
    fn joining(&self) -> Result<Vec<String>, Obstacle> {
        let joining = self.kept.iter().filter(|(_, member)| is_joining(member));
        let check = |(host, member): &(&Host, &RosterMember)| match &host.found {
            _ if self.keeps(member.replaces) => Err(Obstacle::Lasting(format!(
                "{0} is about to replace another host of the list. Leave that one out, or run `quoratectl member remove {0}`",
                host.name
            ))),
            Found::Silent(reason) if !member.is_present => Err(Obstacle::Temporary(format!(
                "{} was added earlier, but does not respond ({reason}). Start it, or leave it out of the list",
                host.name
            ))),
            _ => Ok(host.name.clone()),
        };
        joining.map(check).collect()
    }

    /// Members that run with settings for their listed host, but are stored under other URLs.
    fn updates(&self) -> impl Iterator<Item = Step> {
        self.kept.iter().filter(|(_, member)| member.role() != Role::Replica).filter_map(
            |(host, member)| {
                let urls = &host.responder.as_ref()?.peer_urls;
                let is_at_host = |urls: &[String]| {
                    urls.iter().any(|url| hosts::is_same(&host_of(url), &host.name))
                };
                (is_at_host(urls) && !is_at_host(&member.peer_urls))
                    .then(|| Step::Update((*member).clone(), urls.clone()))
            },
        )
    }
}

/// The steps that turn the `members`, as their leader sees them, into the hosts of `list`. Read replicas stay as they are.
pub(super) fn plan(list: &[Host], members: &[RosterMember]) -> Result<Vec<Step>, Obstacle> {
    let division = Division::of(list, members)?;
    let kept = || division.kept.iter().map(|(_, member)| *member);
    if division.new.is_empty() && kept().all(|member| member.role() == Role::Replica) {
        return Err(Obstacle::Lasting("the list has only read replicas".to_owned()));
    }
    let is_being_replaced = |id: u64| kept().any(|member| member.replaces == id);
    let leaving = members.iter().filter(|it| {
        it.role() != Role::Replica && !division.keeps(it.id) && !is_being_replaced(it.id)
    });
    let (mut voters, others): (Vec<_>, Vec<_>) = leaving.partition(|it| it.role() == Role::Voter);
    voters.sort_by_key(|member| (member.is_present, label(member)));

    let mut steps = Vec::from_iter(others.into_iter().cloned().map(Step::Remove));
    let joining = division.joining()?;
    if !joining.is_empty() {
        steps.push(Step::Finish(joining));
    }
    let pairs = voters.iter().zip(&division.new);
    let paired = pairs.len();
    steps.extend(pairs.map(|(old, new)| Step::Replace((*old).clone(), new.clone())));
    let (down, running): (Vec<&RosterMember>, Vec<_>) =
        voters[paired..].iter().partition(|it| !it.is_present);
    running.iter().try_for_each(|member| check_removal(member, kept()))?;
    steps.extend(down.into_iter().cloned().map(Step::Remove));
    steps
        .extend(kept().filter(|member| member.role() == Role::Learner).cloned().map(Step::Promote));
    steps.extend(division.new[paired..].iter().cloned().map(Step::Add));
    steps.extend(running.into_iter().cloned().map(Step::Remove));
    steps.extend(division.updates());
    Ok(steps)
}

/// The number of voters once the `members` equal `list`.
pub(super) fn voter_count(list: &[Host], members: &[RosterMember]) -> Result<usize, Obstacle> {
    let Division { kept, new } = Division::of(list, members)?;
    Ok(new.len() + kept.iter().filter(|(_, member)| member.role() != Role::Replica).count())
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::Member;
    use quorate_proto::quorate::operate::WaitingMember;

    use super::*;

    fn urls(number: u64) -> Vec<String> {
        vec![format!("https://m{number}:2380")]
    }

    /// Parses members such as `1 2down 3replica 4>2`, where 4 is about to replace 2.
    fn members(text: &str) -> Vec<RosterMember> {
        let member = |word: &str| {
            let (id, rest) = word.split_at(1);
            let id = id.parse().unwrap();
            let role = match rest {
                "" | "down" => Role::Voter,
                "replica" => Role::Replica,
                "learner" => Role::Learner,
                _ => Role::Joining,
            };
            let replaces = rest.strip_prefix('>').map_or(0, |old| old.parse().unwrap());
            let name = format!("m{id}");
            let peer_urls = urls(id);
            let is_present = rest != "down";
            RosterMember {
                id,
                name,
                peer_urls,
                role: role.into(),
                replaces,
                is_present,
                client_urls: Vec::new(),
            }
        };
        text.split(' ').map(member).collect()
    }

    fn waiting(number: u64) -> Found {
        let own = Member { id: 7, peer_ur_ls: urls(number), ..Member::default() };
        Found::Waiting(WaitingMember {
            member_id: 7,
            members: vec![own],
            is_listed: true,
            ..Default::default()
        })
    }

    /// The hosts with the digits of `list`. Those that are no members wait, except for m9.
    fn hosts(list: &str, members: &[RosterMember]) -> Vec<Host> {
        let host = |digit: char| {
            let id = u64::from(digit.to_digit(10).unwrap());
            let (found, responder) = match members.iter().find(|member| member.id == id) {
                Some(member) if member.is_present => {
                    (Found::Running, Some(Responder { id, peer_urls: urls(id) }))
                }
                None if id != 9 => (waiting(id), None),
                _ => (Found::Silent("refused".to_owned()), None),
            };
            Host { name: format!("m{id}"), found, responder }
        };
        list.chars().map(host).collect()
    }

    fn planned(current: &str, list: &str) -> String {
        let members = members(current);
        match plan(&hosts(list, &members), &members) {
            Ok(steps) => Vec::from_iter(steps.iter().map(Step::to_string))
                .join("; ")
                .replace(" (does not respond)", ""),
            Err(Obstacle::Temporary(text) | Obstacle::Lasting(text)) => text,
        }
    }

    #[test]
    fn members_that_are_down_go_first_and_replicas_stay() {
        for (current, list, expected) in [
            ("1 2 3", "321", ""),
            ("1 2down 3 4replica 5replica", "1234", ""),
            ("1 2 3", "12345", "add m4; add m5"),
            ("1 2 3down", "456", "replace m3 with m4; replace m1 with m5; replace m2 with m6"),
            ("1 2 3 4down 5down", "126", "replace m4 with m6; remove m5; remove m3"),
            ("1 2 3 4learner", "124", "promote the learner m4; remove m3"),
            ("1 2 3 4>2", "1356", "remove m4 (is still joining); replace m2 with m5; add m6"),
            ("1 2 3 4>2", "1345", "wait until m4 has joined; add m5"),
        ] {
            assert_eq!(planned(current, list), expected, "{current} to {list}");
        }
    }

    #[test]
    fn replicas_do_not_count_as_voters() {
        let members = members("1 2 3replica 4learner");
        for (list, expected) in [("1", 1), ("123", 2), ("1345", 3)] {
            assert_eq!(voter_count(&hosts(list, &members), &members), Ok(expected), "{list}");
        }
    }

    #[test]
    fn control_characters_of_a_name_are_escaped() {
        let member = RosterMember { name: "a\x1b[2J\n2. b".to_owned(), ..members("1").remove(0) };
        assert_eq!(Step::Remove(member).to_string(), r"remove a\x1b[2J\n2. b");
    }

    #[test]
    fn unsafe_lists_have_no_plan() {
        for (current, list, expected) in [
            ("1 2 3", "12349", "m9 is no member, and does not respond"),
            ("1down 2 3 4 5", "123", "m4 runs and would be removed, but m1 does not respond"),
            ("1 2 3 4>2", "1234", "m4 is about to replace another host"),
            ("1 2replica", "2", "only read replicas"),
        ] {
            assert!(planned(current, list).contains(expected), "{}", planned(current, list));
        }
    }

    #[test]
    fn member_is_recognized_under_another_host() {
        let mut members = members("1 2down");
        members[0].peer_urls = vec!["https://10.0.0.1:2380".to_owned()];
        let mut list = hosts("12", &members);
        list[1].name = "m2.example.com".to_owned();
        assert_eq!(plan(&list, &members).unwrap(), [Step::Update(members[0].clone(), urls(1))]);
        list.push(Host { name: "alias".to_owned(), ..list[0].clone() });
        assert_eq!(
            plan(&list, &members),
            Err(Obstacle::Lasting("m1 and alias are the same member".to_owned()))
        );
    }

    #[test]
    fn waiting_machine_with_the_name_of_another_member_is_not_that_member() {
        let members = members("1 2 3");
        let mut list = hosts("124", &members);
        list[2].found = waiting(3);
        let text = "m4 takes itself for m3; check its host name and its settings";
        assert_eq!(plan(&list, &members), Err(Obstacle::Temporary(text.to_owned())));
    }

    #[test]
    fn only_the_planned_change_counts_as_progress() {
        let before = members("1 2 3");
        let new = NewVoter { host: "m4".to_owned(), peer_urls: urls(4) };
        let replace = Step::Replace(before[1].clone(), new.clone());
        let add = Step::Add(new);
        let remove = Step::Remove(before[1].clone());
        for (step, now, expected) in [
            (&replace, "1 2 3", Progress::NotBegun),
            (&replace, "1 2 3 4>2", Progress::Underway),
            (&replace, "1 3 4", Progress::Done),
            (&replace, "1 2 3 4>3", Progress::Overtaken),
            (&replace, "1 2 3 4", Progress::Overtaken),
            (&add, "1 2 3 4joining", Progress::Underway),
            (&add, "1 2 3 4", Progress::Done),
            (&add, "1 3 4", Progress::Overtaken),
            (&add, "1 2 3 5joining", Progress::Overtaken),
            (&remove, "1 3", Progress::Done),
            (&remove, "1 2", Progress::Overtaken),
        ] {
            assert_eq!(step.progress(&before, &members(now)), expected, "{step}: {now}");
        }
    }
}
