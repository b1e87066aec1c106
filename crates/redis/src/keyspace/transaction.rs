//! Transactions, whose commands are executed completely or not at all.

use bytes::Bytes;

use super::steps::Steps;
use super::{ChangeCounts, Keyspace};
use crate::Rules;
use crate::command::needs_memory;
use crate::reply::Error;

/// A transaction, which began below the memory limit and may exceed it slightly.
#[derive(Debug)]
pub(crate) struct Transaction {
    /// The result of [`Keyspace::changes`] before its first command.
    changes: ChangeCounts,
    /// From level 3 on: the steps that its commands have used.
    pub(super) steps: Steps,
    /// The limit that it has reached.
    refusal: Option<Error>,
}

impl Keyspace {
    /// Begins a transaction with these commands. Unless this fails, [`Keyspace::end_transaction`] has to follow.
    ///
    /// # Errors
    /// If one of them needs memory, and the memory limit is reached.
    pub fn begin_transaction<'c>(
        &mut self,
        commands: impl IntoIterator<Item = &'c [Bytes]>,
    ) -> Result<(), Error> {
        self.save();
        if commands.into_iter().any(needs_memory) {
            self.work(0).make_room();
            if self.is_out_of_memory {
                self.release();
                return Err(Error::OUT_OF_MEMORY);
            }
        }
        let changes = self.changes();
        self.transaction = Some(Transaction { changes, steps: Steps::default(), refusal: None });
        Ok(())
    }

    /// Whether the transaction has reached a limit. If so, its remaining commands must not be executed.
    pub fn is_transaction_refused(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.refusal.is_some())
    }

    /// Ends the transaction.
    ///
    /// # Errors
    /// If it has reached a limit. Its changes are undone.
    pub fn end_transaction(&mut self) -> Result<(), Error> {
        let Transaction { changes, refusal, .. } = self.transaction.take().expect("one has begun");
        // At level 2, a transaction that has changed no key keeps its other effects, such as settings and evictions.
        if refusal.is_some() && (self.rules >= Rules::Level3 || changes != self.changes()) {
            self.roll_back();
        } else {
            self.release();
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Records that the transaction, if there is one, has reached a limit.
    pub(crate) fn refuse_transaction(&mut self, refusal: Error) {
        if let Some(transaction) = &mut self.transaction {
            transaction.refusal.get_or_insert(refusal);
        }
    }
}
