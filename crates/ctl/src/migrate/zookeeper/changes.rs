//! Computes the changes that make a znode of the target equal to the same znode of the source.

use super::side::Node;

/// The changes, in the order in which they are made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// Delete the node with everything below it.
    pub(super) deletes: bool,
    pub(super) creates: bool,
    /// How many times to set null data, only to raise the version.
    pub(super) raises: u32,
    pub(super) sets_data: bool,
    pub(super) sets_acl: bool,
}

impl Changes {
    /// Computes the changes for a node. Lowering a version requires recreating the node. The root cannot be deleted, so
    /// its version may stay higher than in the source.
    pub(super) fn between(source: &Node, target: Option<&Node>, is_root: bool) -> Changes {
        let Some(target) = target else { return Changes::creation(source) };
        let missing = i64::from(source.version) - i64::from(target.version);
        let has_data = target.data == source.data;
        let has_acl = target.acl == source.acl;
        if is_root && missing <= 0 {
            return Changes { sets_data: !has_data, sets_acl: !has_acl, ..Changes::default() };
        }
        // If the source's version is lower, or its data differs at the same version, the source node was deleted and
        // created again since it was copied. Recreate the copy, too.
        if missing < 0 || (missing == 0 && !has_data) {
            return Changes { deletes: true, ..Changes::creation(source) };
        }
        Changes { sets_acl: !has_acl, ..Changes::setting(missing) }
    }

    fn creation(source: &Node) -> Changes {
        // A version that has wrapped around to a negative number cannot be reproduced. The copy then has version 0.
        Changes { creates: true, ..Changes::setting(source.version.into()) }
    }

    /// The changes that set the data `times` times. Only the last of these writes sets the real data.
    fn setting(times: i64) -> Changes {
        let raises = u32::try_from(times - 1).unwrap_or(0);
        Changes { raises, sets_data: times > 0, ..Changes::default() }
    }

    pub(super) fn is_any(self) -> bool {
        self != Changes::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_reached_by_setting_data() {
        let node = |version, data: &[u8]| {
            let data = Some(data.to_vec());
            let acl = Vec::new();
            Node { data, acl, version, has_children: false }
        };
        let all = |source: &Node, target: Option<&Node>| Changes::between(source, target, false);
        let creation = Changes { creates: true, ..Changes::default() };
        let set = Changes { sets_data: true, ..Changes::default() };
        assert_eq!(all(&node(0, b"a"), None), creation);
        assert_eq!(all(&node(3, b"a"), None), Changes { raises: 2, creates: true, ..set });
        assert_eq!(all(&node(3, b"a"), Some(&node(3, b"a"))), Changes::default());
        assert_eq!(all(&node(3, b"a"), Some(&node(2, b"a"))), set);
        assert_eq!(all(&node(3, b"a"), Some(&node(0, b"x"))), Changes { raises: 2, ..set });
        let again = Changes { deletes: true, ..creation };
        assert_eq!(all(&node(0, b"a"), Some(&node(1, b"a"))), again);
        assert_eq!(all(&node(0, b"a"), Some(&node(0, b"x"))), again);
        assert_eq!(Changes::between(&node(0, b"a"), Some(&node(1, b"x")), true), set);
        assert_eq!(
            Changes::between(&node(0, b"a"), Some(&node(1, b"a")), true),
            Changes::default()
        );
    }
}
