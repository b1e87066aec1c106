//! The behaviour of commands at the cluster's feature level.

/// The rules of a feature level. All members must apply a log entry by the same rules, whichever release they run. So
/// wherever a command computes or stores something differently from an earlier release, the code must check which rules
/// are in effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rules {
    /// The behaviour of release 0.2.0.
    Level1,
    /// The behaviour of release 0.3.0.
    Level2,
    /// The behaviour of release 0.4.0.
    Level3,
    /// The behaviour of release 0.5.0.
    Level4,
    /// The behaviour of release 0.6.0.
    #[default]
    Level5,
}
