//! Checksums of a data model at several times, with which members compare their data below feature level 7.
//!
//! Members are compared while they keep applying log entries, so each member is at a different log position. To get
//! comparable values, every member saves its checksum at the same times on the cluster's clock. The checksum is a
//! running checksum of all written records, so it needs no scan. It does not cover loading: a member that has loaded
//! its records wrongly is detected only once it writes a different record.

use std::collections::VecDeque;

/// The interval at which the checksum is saved, on the cluster's clock.
const INTERVAL_MS: u64 = 10_000;
/// The number of saved checksums.
const SUMS_MAX: usize = 64;

/// The saved checksums of one data model.
#[derive(Debug, Default)]
pub(crate) struct ModelSums {
    /// Each element is a time on the cluster's clock, and the checksum of everything that was written before that time.
    saved: VecDeque<(u64, u32)>,
    /// The latest multiple of the interval that the clock has passed; `None` if it is not known yet.
    passed_ms: Option<u64>,
}

impl ModelSums {
    /// Saves `sum` if this is the first log entry since the clock passed a multiple of the interval. The sum is saved
    /// with that multiple as its time.
    pub(crate) fn note(&mut self, time_ms: u64, sum: u32) {
        let moment_ms = time_ms / INTERVAL_MS * INTERVAL_MS;
        let before_ms = self.passed_ms.replace(moment_ms);
        // Save nothing on the first call after the member has started, because `sum` may already include log entries
        // after `moment_ms`.
        if before_ms.is_some_and(|before_ms| before_ms < moment_ms) {
            self.saved.push_back((moment_ms, sum));
            if self.saved.len() > SUMS_MAX {
                self.saved.pop_front();
            }
        }
    }

    /// The times with their checksums, oldest first.
    pub(crate) fn saved(&self) -> impl Iterator<Item = (u64, u32)> {
        self.saved.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_dynamodb::{Call, Request};
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, RaiseLevel};
    use quorate_storage::memory::Memory;
    use quorate_zookeeper as zookeeper;

    use crate::{ModelKind, Options, Position, State};

    const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };

    struct Member {
        storage: Arc<Memory>,
        state: State,
    }

    impl Member {
        fn new() -> Member {
            let storage = Arc::new(Memory::new());
            let state = State::open(storage.clone(), OPTIONS).unwrap();
            let mut member = Member { storage, state };
            let raise = RaiseLevel { level: 2, incarnation: 7, ..RaiseLevel::default() };
            member.apply(0, Body::RaiseLevel(raise));
            member
        }

        fn restart(&mut self) {
            self.state = State::open(self.storage.clone(), OPTIONS).unwrap();
        }

        fn apply(&mut self, seconds: u64, body: Body) {
            let index = self.state.applied().map_or(1, |at| at.index + 1);
            let at = Position { index, term: 1, leader: 1 };
            let command: Command = body.into();
            let applied = self.state.run_entry(at, seconds * 1000, [&command]).unwrap();
            assert!(applied[0].outcome.is_ok(), "{applied:?}");
        }

        fn set_znode(&mut self, seconds: u64, data: &[u8]) {
            let write = zookeeper::Write::SetData { path: "/", data: Some(data), version: -1 };
            let caller = zookeeper::Caller::default();
            let command = zookeeper::Command::Write { caller, writes: vec![write] };
            self.apply(seconds, Body::Zookeeper(command.encode().into()));
        }

        fn call_dynamodb(&mut self, seconds: u64, operation: &str, body: &str) {
            let call = Call { operation, body: body.as_bytes(), ..Call::default() };
            let Ok(Request::Write(write)) = Request::parse(&call) else {
                panic!("{operation} writes");
            };
            let (command, _) = write.prepare(self.state.dynamodb()).unwrap();
            self.apply(seconds, Body::Dynamodb(command.encode().into()));
        }

        fn put_item(&mut self, seconds: u64, value: &str) {
            let item = format!(
                r#"{{"TableName":"abc","Item":{{"k":{{"S":"a"}},"v":{{"S":"{value}"}}}}}}"#
            );
            self.call_dynamodb(seconds, "PutItem", &item);
        }

        fn newest(&self, model: ModelKind) -> (u64, u32) {
            self.state.model_sums(model).last().unwrap()
        }
    }

    const TABLE: &str = r#"{"TableName":"abc","BillingMode":"PAY_PER_REQUEST",
        "AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}],
        "KeySchema":[{"AttributeName":"k","KeyType":"HASH"}]}"#;

    #[test]
    fn one_different_znode_or_item_is_detected_and_a_restart_changes_nothing() {
        let [mut first, mut restarted, mut other] = [(); 3].map(|()| Member::new());
        for member in [&mut first, &mut restarted, &mut other] {
            member.set_znode(1, b"same");
            member.call_dynamodb(1, "CreateTable", TABLE);
            member.put_item(1, "same");
        }
        first.set_znode(2, b"data");
        first.put_item(2, "data");
        restarted.set_znode(2, b"data");
        restarted.restart();
        restarted.put_item(2, "data");
        restarted.restart();
        other.set_znode(2, b"date");
        other.put_item(2, "date");
        for member in [&mut first, &mut restarted, &mut other] {
            // After a start, the first interval is incomplete.
            for seconds in [3, 11] {
                member.set_znode(seconds, b"later");
                member.put_item(seconds, "later");
            }
        }
        for model in [ModelKind::ZooKeeper, ModelKind::DynamoDb] {
            let expected = first.newest(model);
            assert_eq!(expected.0, 10_000);
            assert_eq!(restarted.newest(model), expected, "{model:?}");
            let (time_ms, sum) = other.newest(model);
            assert!(time_ms == expected.0 && sum != expected.1, "{model:?}");
        }
    }
}
