//! Transactions, whose commands are executed completely or not at all.

use super::{Keyspace, Steps, Transaction};
use crate::Rules;
use crate::reply::Error;

impl Keyspace {
    /// Begins a transaction. Unless this fails, [`Keyspace::end_transaction`] has to follow.
    ///
    /// # Errors
    /// If `needs_memory` is set, and the memory limit is reached.
    pub(crate) fn open_transaction(
        &mut self,
        needs_memory: bool,
        is_deferrable: bool,
    ) -> Result<(), Error> {
        self.save();
        if needs_memory {
            self.work(0).make_room();
            if self.is_out_of_memory {
                self.release();
                return Err(Error::OUT_OF_MEMORY);
            }
        }
        self.begin_task(is_deferrable);
        let changes = self.changes();
        self.transaction = Some(Transaction { changes, steps: Steps::default(), refusal: None });
        Ok(())
    }

    /// Whether the transaction has reached a limit. If so, its remaining commands must not be executed.
    pub fn is_transaction_refused(&self) -> bool {
        self.transaction
            .as_ref()
            .is_some_and(|it| it.refusal.is_some() || self.exceeded().is_some())
    }

    /// Ends the transaction.
    ///
    /// # Errors
    /// If it has reached a limit. Its changes are undone.
    pub fn end_transaction(&mut self) -> Result<(), Error> {
        let Transaction { changes, refusal, .. } = self.transaction.take().expect("one has begun");
        let refusal = self.end_task().err().map(|limit| limit.error("transaction")).or(refusal);
        // At feature level 2, a refused transaction is not rolled back if its commands have changed no key. Its other
        // effects, such as changed settings and evictions, then remain.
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
