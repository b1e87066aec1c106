//! Pub/sub: SUBSCRIBE, PUBLISH, PUBSUB and their variants.

use bytes::Bytes;
use quorate_redis::cost::MatchMeter;
use quorate_redis::reply::{Answer, Data, Error, Reply};
use quorate_redis::{find_subcommand, glob, subcommands_of};
use quorate_state::State;

use crate::registry::is_public;
use crate::service::Subscription;
use crate::session::{Call, SUBSCRIPTIONS_AT_ONCE, ServerMode, Session};

/// Creates the subscription for a name in SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE.
type Kind = fn(Data) -> Subscription;

/// The kind of subscription of `command`, and the command's name in confirmations.
fn kind(command: &str) -> (Kind, &'static str) {
    match command {
        "subscribe" => (Subscription::Channel, "subscribe"),
        "unsubscribe" => (Subscription::Channel, "unsubscribe"),
        "psubscribe" => (Subscription::Pattern, "psubscribe"),
        "punsubscribe" => (Subscription::Pattern, "punsubscribe"),
        "ssubscribe" => (Subscription::Shard, "ssubscribe"),
        _ => (Subscription::Shard, "sunsubscribe"),
    }
}

fn is_sharded(subscription: &Subscription) -> bool {
    matches!(subscription, Subscription::Shard(_))
}

/// Returns the `channels` that match `pattern`, or all channels if there is no pattern.
fn matching<'c>(channels: impl Iterator<Item = &'c Data>, pattern: Option<&Bytes>) -> Answer {
    let mut meter = MatchMeter::default();
    let mut found = Vec::new();
    for name in channels {
        if pattern.map_or(Ok(true), |pattern| glob::fits_name(pattern, name, &mut meter))? {
            found.push(Reply::Bulk(Data::clone(name)));
        }
    }
    Ok(Reply::Array(found))
}

/// The channel of PUBLISH and SPUBLISH; `None` for other commands.
pub(super) fn published_channel(call: &Call) -> Option<Subscription> {
    let is_publish = matches!(call.spec.name, "publish" | "spublish");
    let name = || Data::from(&call.arguments[1][..]);
    is_publish.then(|| Subscription::in_channel(name(), call.spec.name == "spublish"))
}

impl Session {
    /// Counts an added or removed subscription. After every [`SUBSCRIPTIONS_AT_ONCE`] changes, updates the memory
    /// charge and yields to other clients.
    async fn pace(&mut self) {
        self.changed_subscriptions += 1;
        if self.changed_subscriptions.is_multiple_of(SUBSCRIPTIONS_AT_ONCE) {
            self.charge();
            tokio::task::yield_now().await;
        }
    }

    /// Subscribes to the channels or patterns in `arguments`. Each subscription is confirmed by a reply.
    pub(crate) async fn subscribe(&mut self, command: &str, arguments: &[Bytes]) -> Vec<Reply> {
        self.recheck_permissions().await;
        let is_public = self.mode == ServerMode::Sentinel
            || command == "subscribe" && arguments[1..].iter().all(|name| is_public(name));
        if !is_public && let Err(error) = self.api.service.permits(&self.client, 0, arguments).await
        {
            return vec![Reply::Error(error)];
        }
        let pubsub = self.broker();
        let (kind, word) = kind(command);
        let mut replies = Vec::new();
        for name in &arguments[1..] {
            let subscription = kind(Data::from(&name[..]));
            let is_new = self.subscriptions.insert(&subscription);
            if is_new && !self.early_subscriptions.remove(&subscription) {
                pubsub.subscribe(self.subscriber(), subscription.clone());
            }
            replies.push(self.confirmed(word, &subscription, false));
            self.pace().await;
        }
        self.update_info();
        replies
    }

    /// Starts the subscriptions of a transaction's queued SUBSCRIBE and PSUBSCRIBE commands early, before the
    /// transaction is executed. Otherwise the client would miss messages that the transaction publishes, and messages
    /// from other clients that react to the transaction's changes.
    pub(super) async fn subscribe_early(&mut self, calls: &[Call]) {
        let pubsub = self.broker();
        for call in calls.iter().filter(|it| matches!(it.spec.name, "subscribe" | "psubscribe")) {
            let (kind, _) = kind(call.spec.name);
            for name in &call.arguments[1..] {
                let subscription = kind(Data::from(&name[..]));
                if !self.subscriptions.contains(&subscription)
                    && self.early_subscriptions.insert(&subscription)
                {
                    pubsub.subscribe(self.subscriber(), subscription);
                }
                self.pace().await;
            }
        }
    }

    /// Ends the early subscriptions that were never confirmed because their transaction was refused.
    pub(super) async fn end_early_subscriptions(&mut self) {
        loop {
            let Some(subscription) = self.early_subscriptions.iter().next().cloned() else {
                return;
            };
            self.early_subscriptions.remove(&subscription);
            if let Some(subscriber) = &self.subscriber {
                self.broker().unsubscribe(subscriber, &subscription);
            }
            self.pace().await;
        }
    }

    /// The number of subscribers of `channel` on this member.
    pub(super) fn receivers_of(&self, channel: &Subscription) -> usize {
        let is_early = |subscription: &_| self.early_subscriptions.contains(subscription);
        self.api.service.pubsub().count_receivers(channel, is_early)
    }

    /// Ends the subscriptions named in `arguments`. If no names are given, ends all subscriptions of the command's
    /// kind.
    pub(crate) async fn unsubscribe(&mut self, command: &str, arguments: &[Bytes]) -> Vec<Reply> {
        let (kind, word) = kind(command);
        let nothing = kind(Data::default());
        let mut names = arguments[1..].iter();
        let mut replies = Vec::new();
        loop {
            let next = match arguments.len() {
                1 => self
                    .subscriptions
                    .starting_at(&nothing)
                    .next()
                    .filter(|it| it.kind() == nothing.kind())
                    .cloned(),
                _ => names.next().map(|name| kind(Data::from(&name[..]))),
            };
            let Some(subscription) = next else { break };
            if self.subscriptions.remove(&subscription)
                && let Some(subscriber) = &self.subscriber
            {
                self.broker().unsubscribe(subscriber, &subscription);
            }
            replies.push(self.confirmed(word, &subscription, false));
            self.pace().await;
        }
        if replies.is_empty() {
            replies.push(self.confirmed(word, &nothing, true));
        }
        self.update_info();
        replies
    }

    /// Confirms a change, with the number of remaining subscriptions. Sharded channels are counted separately.
    fn confirmed(&self, word: &str, subscription: &Subscription, is_nameless: bool) -> Reply {
        let [channels, patterns, sharded] = self.subscriptions.counts();
        let count = if is_sharded(subscription) { sharded } else { channels + patterns };
        let name = Reply::Bulk(Data::clone(subscription.name()));
        let name = if is_nameless { Reply::Null } else { name };
        Reply::Push(vec![Reply::text(word), name, Reply::count(count)])
    }

    /// Sends a message to the subscribers of all members.
    pub(crate) async fn publish(&mut self, call: &Call) -> Reply {
        if let Err(error) = self.api.service.permits(&self.client, 0, &call.arguments).await {
            return Reply::Error(error);
        }
        let Some(channel) = published_channel(call) else { return Reply::Integer(0) };
        let payload = Data::from(&call.arguments[2][..]);
        Reply::count(self.api.service.publish_message(&channel, &payload).await)
    }

    /// Whether the user may subscribe to the channel `name`. PUBSUB hides the channels for which this is false.
    fn may_read_channel(&self, state: &State, name: &[u8], is_sharded: bool) -> bool {
        let command = if is_sharded { "ssubscribe" } else { "subscribe" };
        let arguments = [Bytes::from_static(command.as_bytes()), Bytes::copy_from_slice(name)];
        !is_sharded && is_public(name)
            || state.permits_redis(self.client.caller(), 0, &arguments).is_ok()
    }

    /// PUBSUB, which shows only channels that the user may read.
    pub(crate) async fn pubsub(&mut self, arguments: &[Bytes]) -> Reply {
        let part = match find_subcommand("pubsub", subcommands_of("pubsub"), arguments) {
            Ok(part) => part,
            Err(error) => return Reply::Error(error),
        };
        let subscriptions = self.api.service.all_subscriptions().await;
        let state = self.api.member.reads.state().await;
        let is_sharded = part.starts_with("shard");
        let is_visible = |name: &[u8]| self.may_read_channel(&state, name, is_sharded);
        match part {
            "channels" | "shardchannels" if arguments.len() > 3 => {
                Reply::Error(Error::wrong_number(&format!("pubsub|{part}")))
            }
            "channels" | "shardchannels" => {
                let channels = subscriptions.keys().filter_map(|subscription| match subscription {
                    Subscription::Channel(name) if !is_sharded => Some(name),
                    Subscription::Shard(name) if is_sharded => Some(name),
                    _ => None,
                });
                matching(channels.filter(|name| is_visible(name)), arguments.get(2)).into()
            }
            "numpat" => {
                let is_pattern =
                    |subscription: &&Subscription| matches!(subscription, Subscription::Pattern(_));
                Reply::count(subscriptions.keys().filter(is_pattern).count())
            }
            "help" => Reply::Array(vec![Reply::Status(
                "CHANNELS, NUMSUB, NUMPAT, SHARDCHANNELS, SHARDNUMSUB".into(),
            )]),
            _ => {
                let count = |name: &Bytes| {
                    let channel = Subscription::in_channel(Data::from(&name[..]), is_sharded);
                    // Channels that the user may not read look like channels without subscribers.
                    let count = subscriptions.get(&channel).filter(|_| is_visible(name));
                    let count = count.copied().unwrap_or(0);
                    [Reply::text(name), Reply::count(count)]
                };
                Reply::Array(arguments[2..].iter().flat_map(count).collect())
            }
        }
    }
}
