//! Describes membership changes, for the log messages of every member.

use std::collections::BTreeSet;

use crate::types::StoredMembership;

/// The difference between two memberships, in words. `published` returns the name of a member that has started.
pub(crate) fn differences(
    before: &StoredMembership,
    after: &StoredMembership,
    published: impl Fn(u64) -> Option<String>,
) -> Vec<String> {
    let node = |id: u64| [after, before].into_iter().find_map(|members| members.get_node(&id));
    let name = |id: u64| {
        let name = published(id).or_else(|| Some(node(id)?.name.clone()));
        match name.filter(|name| !name.is_empty()) {
            Some(name) => format!("{name} ({id:x})"),
            None => format!("{id:x}"),
        }
    };
    let is_in = |membership: &StoredMembership, id| membership.get_node(&id).is_some();
    let old_voters: BTreeSet<u64> = before.voter_ids().collect();
    if old_voters.is_empty() {
        // Report nothing for the first membership: its members form the cluster together, and none of them is added.
        return Vec::new();
    }
    let mut differences = Vec::new();
    for (&id, member) in after.nodes() {
        let has_vote = !old_voters.contains(&id) && after.voter_ids().any(|voter| voter == id);
        let replaced = Some(member.replaces).filter(|old| is_in(before, *old)).map(name);
        let difference = match (has_vote, replaced) {
            (true, Some(old)) => format!("{} replaces {old}", name(id)),
            (true, None) => format!("{} votes now", name(id)),
            (false, _) if is_in(before, id) => continue,
            (false, Some(old)) => format!("{} was added to replace {old}", name(id)),
            (false, None) => format!("{} was added", name(id)),
        };
        differences.push(difference);
    }
    let removed = before.nodes().map(|(id, _)| *id).filter(|id| !is_in(after, *id));
    differences.extend(removed.map(|id| format!("{} was removed", name(id))));
    differences
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::codec::MembershipConfig;
    use crate::types::MemberNode;

    fn membership(voters: &[&[u64]], nodes: &[(u64, u64)]) -> StoredMembership {
        let node = |(id, replaces): &(u64, u64)| {
            let name = if *id < 4 { format!("m{id}") } else { String::new() };
            (*id, MemberNode { name, replaces: *replaces, ..MemberNode::default() })
        };
        let voters = voters.iter().map(|ids| ids.iter().copied().collect()).collect();
        let nodes: BTreeMap<u64, MemberNode> = nodes.iter().map(node).collect();
        StoredMembership::new(None, MembershipConfig::new(voters, nodes).unwrap())
    }

    #[test]
    fn a_replacement_is_told_by_name() {
        let steps = [
            StoredMembership::default(),
            membership(&[&[1, 2, 3]], &[(1, 0), (2, 0), (3, 0)]),
            membership(&[&[1, 2, 3]], &[(1, 0), (2, 0), (3, 0), (4, 2)]),
            membership(&[&[1, 2, 3], &[1, 3, 4]], &[(1, 0), (2, 0), (3, 0), (4, 2)]),
            membership(&[&[1, 3, 4]], &[(1, 0), (3, 0), (4, 2)]),
            membership(&[&[1, 3, 4]], &[(1, 0), (3, 0), (4, 2), (5, 0)]),
        ];
        let told = steps.windows(2).map(|pair| {
            // The new member publishes its name when it starts.
            let published = |id| (id == 4 && pair[1].voter_ids().count() != 3).then(|| "m4".into());
            differences(&pair[0], &pair[1], published).join(", ")
        });
        let expected = [
            "",
            "4 was added to replace m2 (2)",
            "m4 (4) replaces m2 (2)",
            "m2 (2) was removed",
            "5 was added",
        ];
        assert_eq!(told.collect::<Vec<_>>(), expected);
    }
}
