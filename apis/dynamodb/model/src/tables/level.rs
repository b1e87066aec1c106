//! What a server has to know about a command before it proposes the command: whether the cluster's feature level
//! allows it.

use super::command::{Body, Command};
use super::definition::SecondaryIndex;
use crate::error::Error;

impl Command {
    /// Whether the command exists only from feature level 3 on.
    pub fn needs_envelope(&self) -> bool {
        matches!(self.body, Body::DropStreams { .. })
    }

    /// Checks the parameters of a command that is proposed without an envelope, that is, below feature level 3.
    ///
    /// # Errors
    /// When the command uses a feature that release 0.3.0 refuses. Settings that this release ignores are accepted.
    pub fn check_without_envelope(&self) -> Result<(), Error> {
        const INDEX: &str = "An index with several partition or sort key attributes";
        let is_multi_attribute = |index: &SecondaryIndex| index.keys.is_multi_attribute();
        let feature = match &self.body {
            Body::UpdateTable { update, .. } if update.settings.recovery_days.is_some() => {
                "UpdateContinuousBackups"
            }
            Body::CreateTable { indexes, .. } if indexes.iter().any(is_multi_attribute) => INDEX,
            Body::UpdateTable { update, .. } if update.added.iter().any(is_multi_attribute) => {
                INDEX
            }
            _ => return Ok(()),
        };
        Err(Error::validation(format!(
            "{feature} needs feature level 3: all members of the cluster have to run Quorate 0.4 or later"
        )))
    }
}
