//! Changes of the membership on behalf of a client, with their audit records.

use std::sync::Arc;

use quorate_proto::etcdserverpb;
use quorate_proto::quorate::peer::ChangeReply;
use quorate_proto::quorate::peer::change_request::Change as MemberChange;
use quorate_state::Api;
use quorate_tasks as tasks;

use crate::audit::{Fields, Outcome, Record, access_record};
use crate::{Client, Cluster, Error};

impl Cluster {
    /// Like [`Cluster::change_members`], but also records that `client` made the change. Dropping the future cancels
    /// neither the change nor its record. Unless `expected` is empty, the members must have these ids.
    ///
    /// # Errors
    /// See [`Cluster::change_members`].
    pub async fn change_members_as(
        self: &Arc<Self>,
        client: &Client,
        change: MemberChange,
        expected: Vec<u64>,
    ) -> Result<ChangeReply, Error> {
        let recorder = self.audit.recorder(client);
        let mut record = self.member_record(&change);
        record.log_request(&recorder.author);
        let cluster = Arc::clone(self);
        let changed = tasks::spawn("change-members", async move {
            let is_addition = matches!(change, MemberChange::Add(_));
            let result = cluster.change_members_if(change, &expected).await;
            match &result {
                Ok(reply) if is_addition => _ = record.details.id("added-peer-id", reply.added),
                Ok(_) => {}
                // For an ordinary command, this error means failure. For a membership change, the outcome is unknown,
                // because an earlier attempt may have reached a leader.
                Err(error @ Error::TimeoutNoLeader) => {
                    record.outcome = Outcome::Unknown(error.to_string());
                }
                Err(error) => record.outcome = error.into(),
            }
            recorder.record(&record);
            result
        });
        changed.await.unwrap_or(Err(Error::Stopped))
    }

    fn member_record(&self, change: &MemberChange) -> Record {
        let known = |id: u64| -> etcdserverpb::Member {
            self.members().into_iter().find(|member| member.id == id).unwrap_or_default()
        };
        let mut fields = Fields::default();
        fields.id("cluster-id", self.identity.cluster_id.0);
        fields.id("local-member-id", self.identity.member_id.0);
        let (operation, message) = match change {
            MemberChange::Add(add) => {
                fields.texts("added-peer-peer-urls", &add.peer_urls);
                fields.plain("added-peer-is-learner", add.is_learner);
                if add.replaces != 0 {
                    fields.id("replaced-member-id", add.replaces);
                }
                let operation = match add {
                    _ if add.is_replica => "AddReplica",
                    _ if add.replaces != 0 => "Replace",
                    _ => "MemberAdd",
                };
                (operation, "added member")
            }
            MemberChange::Remove(id) => {
                let removed = known(*id);
                fields.id("removed-remote-peer-id", *id);
                fields.texts("removed-remote-peer-urls", &removed.peer_ur_ls);
                fields.plain("removed-remote-peer-is-learner", removed.is_learner);
                ("MemberRemove", "removed member")
            }
            MemberChange::Move(moved) => {
                fields.id("updated-remote-peer-id", moved.id);
                fields.texts("updated-remote-peer-urls", &moved.peer_urls);
                fields.plain("updated-remote-peer-is-learner", known(moved.id).is_learner);
                ("MemberUpdate", "updated member")
            }
            MemberChange::Promote(id) => {
                fields.id("promoted-member-id", *id);
                ("MemberPromote", "promote member")
            }
        };
        access_record(Api::Etcd, operation, message, fields)
    }
}
