// This file is made by generator/fresh.rs.
static MVCCPB_KEYVALUE: Message = Message { name: "mvccpb.KeyValue", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "create_revision", json_name: "createRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "mod_revision", json_name: "modRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "value", json_name: "value", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 6, name: "lease", json_name: "lease", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static MVCCPB_EVENT: Message = Message { name: "mvccpb.Event", fields: &[
    Field { number: 1, name: "type", json_name: "type", kind: Kind::Enum(&[("PUT", 0), ("DELETE", 1)]), is_repeated: false, oneof: "" },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_repeated: false, oneof: "" },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_repeated: false, oneof: "" },
] };
static AUTHPB_USERADDOPTIONS: Message = Message { name: "authpb.UserAddOptions", fields: &[
    Field { number: 1, name: "no_password", json_name: "noPassword", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static AUTHPB_USER: Message = Message { name: "authpb.User", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "roles", json_name: "roles", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 4, name: "options", json_name: "options", kind: Kind::Message(&AUTHPB_USERADDOPTIONS), is_repeated: false, oneof: "" },
] };
static AUTHPB_PERMISSION: Message = Message { name: "authpb.Permission", fields: &[
    Field { number: 1, name: "permType", json_name: "permType", kind: Kind::Enum(&[("READ", 0), ("WRITE", 1), ("READWRITE", 2)]), is_repeated: false, oneof: "" },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static AUTHPB_ROLE: Message = Message { name: "authpb.Role", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "keyPermission", json_name: "keyPermission", kind: Kind::Message(&AUTHPB_PERMISSION), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_RESPONSEHEADER: Message = Message { name: "etcdserverpb.ResponseHeader", fields: &[
    Field { number: 1, name: "cluster_id", json_name: "clusterId", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "member_id", json_name: "memberId", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "raft_term", json_name: "raftTerm", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_RANGEREQUEST: Message = Message { name: "etcdserverpb.RangeRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "limit", json_name: "limit", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "sort_order", json_name: "sortOrder", kind: Kind::Enum(&[("NONE", 0), ("ASCEND", 1), ("DESCEND", 2)]), is_repeated: false, oneof: "" },
    Field { number: 6, name: "sort_target", json_name: "sortTarget", kind: Kind::Enum(&[("KEY", 0), ("VERSION", 1), ("CREATE", 2), ("MOD", 3), ("VALUE", 4)]), is_repeated: false, oneof: "" },
    Field { number: 7, name: "serializable", json_name: "serializable", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 8, name: "keys_only", json_name: "keysOnly", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 9, name: "count_only", json_name: "countOnly", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 10, name: "min_mod_revision", json_name: "minModRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 11, name: "max_mod_revision", json_name: "maxModRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 12, name: "min_create_revision", json_name: "minCreateRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 13, name: "max_create_revision", json_name: "maxCreateRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_RANGERESPONSE: Message = Message { name: "etcdserverpb.RangeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "kvs", json_name: "kvs", kind: Kind::Message(&MVCCPB_KEYVALUE), is_repeated: true, oneof: "" },
    Field { number: 3, name: "more", json_name: "more", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "count", json_name: "count", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_PUTREQUEST: Message = Message { name: "etcdserverpb.PutRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "lease", json_name: "lease", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 5, name: "ignore_value", json_name: "ignoreValue", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 6, name: "ignore_lease", json_name: "ignoreLease", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_PUTRESPONSE: Message = Message { name: "etcdserverpb.PutResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_DELETERANGEREQUEST: Message = Message { name: "etcdserverpb.DeleteRangeRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_DELETERANGERESPONSE: Message = Message { name: "etcdserverpb.DeleteRangeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "deleted", json_name: "deleted", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "prev_kvs", json_name: "prevKvs", kind: Kind::Message(&MVCCPB_KEYVALUE), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_REQUESTOP: Message = Message { name: "etcdserverpb.RequestOp", fields: &[
    Field { number: 1, name: "request_range", json_name: "requestRange", kind: Kind::Message(&ETCDSERVERPB_RANGEREQUEST), is_repeated: false, oneof: "etcdserverpb.RequestOp.request" },
    Field { number: 2, name: "request_put", json_name: "requestPut", kind: Kind::Message(&ETCDSERVERPB_PUTREQUEST), is_repeated: false, oneof: "etcdserverpb.RequestOp.request" },
    Field { number: 3, name: "request_delete_range", json_name: "requestDeleteRange", kind: Kind::Message(&ETCDSERVERPB_DELETERANGEREQUEST), is_repeated: false, oneof: "etcdserverpb.RequestOp.request" },
    Field { number: 4, name: "request_txn", json_name: "requestTxn", kind: Kind::Message(&ETCDSERVERPB_TXNREQUEST), is_repeated: false, oneof: "etcdserverpb.RequestOp.request" },
] };
static ETCDSERVERPB_RESPONSEOP: Message = Message { name: "etcdserverpb.ResponseOp", fields: &[
    Field { number: 1, name: "response_range", json_name: "responseRange", kind: Kind::Message(&ETCDSERVERPB_RANGERESPONSE), is_repeated: false, oneof: "etcdserverpb.ResponseOp.response" },
    Field { number: 2, name: "response_put", json_name: "responsePut", kind: Kind::Message(&ETCDSERVERPB_PUTRESPONSE), is_repeated: false, oneof: "etcdserverpb.ResponseOp.response" },
    Field { number: 3, name: "response_delete_range", json_name: "responseDeleteRange", kind: Kind::Message(&ETCDSERVERPB_DELETERANGERESPONSE), is_repeated: false, oneof: "etcdserverpb.ResponseOp.response" },
    Field { number: 4, name: "response_txn", json_name: "responseTxn", kind: Kind::Message(&ETCDSERVERPB_TXNRESPONSE), is_repeated: false, oneof: "etcdserverpb.ResponseOp.response" },
] };
static ETCDSERVERPB_COMPARE: Message = Message { name: "etcdserverpb.Compare", fields: &[
    Field { number: 1, name: "result", json_name: "result", kind: Kind::Enum(&[("EQUAL", 0), ("GREATER", 1), ("LESS", 2), ("NOT_EQUAL", 3)]), is_repeated: false, oneof: "" },
    Field { number: 2, name: "target", json_name: "target", kind: Kind::Enum(&[("VERSION", 0), ("CREATE", 1), ("MOD", 2), ("VALUE", 3), ("LEASE", 4)]), is_repeated: false, oneof: "" },
    Field { number: 3, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Int64, is_repeated: false, oneof: "etcdserverpb.Compare.target_union" },
    Field { number: 5, name: "create_revision", json_name: "createRevision", kind: Kind::Int64, is_repeated: false, oneof: "etcdserverpb.Compare.target_union" },
    Field { number: 6, name: "mod_revision", json_name: "modRevision", kind: Kind::Int64, is_repeated: false, oneof: "etcdserverpb.Compare.target_union" },
    Field { number: 7, name: "value", json_name: "value", kind: Kind::Bytes, is_repeated: false, oneof: "etcdserverpb.Compare.target_union" },
    Field { number: 8, name: "lease", json_name: "lease", kind: Kind::Int64, is_repeated: false, oneof: "etcdserverpb.Compare.target_union" },
    Field { number: 64, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_TXNREQUEST: Message = Message { name: "etcdserverpb.TxnRequest", fields: &[
    Field { number: 1, name: "compare", json_name: "compare", kind: Kind::Message(&ETCDSERVERPB_COMPARE), is_repeated: true, oneof: "" },
    Field { number: 2, name: "success", json_name: "success", kind: Kind::Message(&ETCDSERVERPB_REQUESTOP), is_repeated: true, oneof: "" },
    Field { number: 3, name: "failure", json_name: "failure", kind: Kind::Message(&ETCDSERVERPB_REQUESTOP), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_TXNRESPONSE: Message = Message { name: "etcdserverpb.TxnResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "succeeded", json_name: "succeeded", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 3, name: "responses", json_name: "responses", kind: Kind::Message(&ETCDSERVERPB_RESPONSEOP), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_COMPACTIONREQUEST: Message = Message { name: "etcdserverpb.CompactionRequest", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "physical", json_name: "physical", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_COMPACTIONRESPONSE: Message = Message { name: "etcdserverpb.CompactionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_HASHREQUEST: Message = Message { name: "etcdserverpb.HashRequest", fields: &[
] };
static ETCDSERVERPB_HASHKVREQUEST: Message = Message { name: "etcdserverpb.HashKVRequest", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_HASHKVRESPONSE: Message = Message { name: "etcdserverpb.HashKVResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Uint32, is_repeated: false, oneof: "" },
    Field { number: 3, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "hash_revision", json_name: "hashRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_HASHRESPONSE: Message = Message { name: "etcdserverpb.HashResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Uint32, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_SNAPSHOTREQUEST: Message = Message { name: "etcdserverpb.SnapshotRequest", fields: &[
] };
static ETCDSERVERPB_SNAPSHOTRESPONSE: Message = Message { name: "etcdserverpb.SnapshotResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "remaining_bytes", json_name: "remainingBytes", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "blob", json_name: "blob", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_WATCHREQUEST: Message = Message { name: "etcdserverpb.WatchRequest", fields: &[
    Field { number: 1, name: "create_request", json_name: "createRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHCREATEREQUEST), is_repeated: false, oneof: "etcdserverpb.WatchRequest.request_union" },
    Field { number: 2, name: "cancel_request", json_name: "cancelRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHCANCELREQUEST), is_repeated: false, oneof: "etcdserverpb.WatchRequest.request_union" },
    Field { number: 3, name: "progress_request", json_name: "progressRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHPROGRESSREQUEST), is_repeated: false, oneof: "etcdserverpb.WatchRequest.request_union" },
] };
static ETCDSERVERPB_WATCHCREATEREQUEST: Message = Message { name: "etcdserverpb.WatchCreateRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "start_revision", json_name: "startRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "progress_notify", json_name: "progressNotify", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 5, name: "filters", json_name: "filters", kind: Kind::Enum(&[("NOPUT", 0), ("NODELETE", 1)]), is_repeated: true, oneof: "" },
    Field { number: 6, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 7, name: "watch_id", json_name: "watchId", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 8, name: "fragment", json_name: "fragment", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_WATCHCANCELREQUEST: Message = Message { name: "etcdserverpb.WatchCancelRequest", fields: &[
    Field { number: 1, name: "watch_id", json_name: "watchId", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_WATCHPROGRESSREQUEST: Message = Message { name: "etcdserverpb.WatchProgressRequest", fields: &[
] };
static ETCDSERVERPB_WATCHRESPONSE: Message = Message { name: "etcdserverpb.WatchResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "watch_id", json_name: "watchId", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "created", json_name: "created", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "canceled", json_name: "canceled", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 5, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 6, name: "cancel_reason", json_name: "cancelReason", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 7, name: "fragment", json_name: "fragment", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 11, name: "events", json_name: "events", kind: Kind::Message(&MVCCPB_EVENT), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_LEASEGRANTREQUEST: Message = Message { name: "etcdserverpb.LeaseGrantRequest", fields: &[
    Field { number: 1, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASEGRANTRESPONSE: Message = Message { name: "etcdserverpb.LeaseGrantResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "error", json_name: "error", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASEREVOKEREQUEST: Message = Message { name: "etcdserverpb.LeaseRevokeRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASEREVOKERESPONSE: Message = Message { name: "etcdserverpb.LeaseRevokeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASECHECKPOINT: Message = Message { name: "etcdserverpb.LeaseCheckpoint", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "remaining_TTL", json_name: "remainingTTL", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASECHECKPOINTREQUEST: Message = Message { name: "etcdserverpb.LeaseCheckpointRequest", fields: &[
    Field { number: 1, name: "checkpoints", json_name: "checkpoints", kind: Kind::Message(&ETCDSERVERPB_LEASECHECKPOINT), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_LEASECHECKPOINTRESPONSE: Message = Message { name: "etcdserverpb.LeaseCheckpointResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASEKEEPALIVEREQUEST: Message = Message { name: "etcdserverpb.LeaseKeepAliveRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASEKEEPALIVERESPONSE: Message = Message { name: "etcdserverpb.LeaseKeepAliveResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASETIMETOLIVEREQUEST: Message = Message { name: "etcdserverpb.LeaseTimeToLiveRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "keys", json_name: "keys", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASETIMETOLIVERESPONSE: Message = Message { name: "etcdserverpb.LeaseTimeToLiveResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "grantedTTL", json_name: "grantedTTL", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "keys", json_name: "keys", kind: Kind::Bytes, is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_LEASELEASESREQUEST: Message = Message { name: "etcdserverpb.LeaseLeasesRequest", fields: &[
] };
static ETCDSERVERPB_LEASESTATUS: Message = Message { name: "etcdserverpb.LeaseStatus", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_LEASELEASESRESPONSE: Message = Message { name: "etcdserverpb.LeaseLeasesResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "leases", json_name: "leases", kind: Kind::Message(&ETCDSERVERPB_LEASESTATUS), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_MEMBER: Message = Message { name: "etcdserverpb.Member", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 4, name: "clientURLs", json_name: "clientURLs", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 5, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_MEMBERADDREQUEST: Message = Message { name: "etcdserverpb.MemberAddRequest", fields: &[
    Field { number: 1, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 2, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_MEMBERADDRESPONSE: Message = Message { name: "etcdserverpb.MemberAddResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "member", json_name: "member", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_repeated: false, oneof: "" },
    Field { number: 3, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_MEMBERREMOVEREQUEST: Message = Message { name: "etcdserverpb.MemberRemoveRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_MEMBERREMOVERESPONSE: Message = Message { name: "etcdserverpb.MemberRemoveResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_MEMBERUPDATEREQUEST: Message = Message { name: "etcdserverpb.MemberUpdateRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_MEMBERUPDATERESPONSE: Message = Message { name: "etcdserverpb.MemberUpdateResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_MEMBERLISTREQUEST: Message = Message { name: "etcdserverpb.MemberListRequest", fields: &[
    Field { number: 1, name: "linearizable", json_name: "linearizable", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_MEMBERLISTRESPONSE: Message = Message { name: "etcdserverpb.MemberListResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_MEMBERPROMOTEREQUEST: Message = Message { name: "etcdserverpb.MemberPromoteRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_MEMBERPROMOTERESPONSE: Message = Message { name: "etcdserverpb.MemberPromoteResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_DEFRAGMENTREQUEST: Message = Message { name: "etcdserverpb.DefragmentRequest", fields: &[
] };
static ETCDSERVERPB_DEFRAGMENTRESPONSE: Message = Message { name: "etcdserverpb.DefragmentResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_MOVELEADERREQUEST: Message = Message { name: "etcdserverpb.MoveLeaderRequest", fields: &[
    Field { number: 1, name: "targetID", json_name: "targetID", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_MOVELEADERRESPONSE: Message = Message { name: "etcdserverpb.MoveLeaderResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_ALARMREQUEST: Message = Message { name: "etcdserverpb.AlarmRequest", fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(&[("GET", 0), ("ACTIVATE", 1), ("DEACTIVATE", 2)]), is_repeated: false, oneof: "" },
    Field { number: 2, name: "memberID", json_name: "memberID", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "alarm", json_name: "alarm", kind: Kind::Enum(&[("NONE", 0), ("NOSPACE", 1), ("CORRUPT", 2)]), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_ALARMMEMBER: Message = Message { name: "etcdserverpb.AlarmMember", fields: &[
    Field { number: 1, name: "memberID", json_name: "memberID", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "alarm", json_name: "alarm", kind: Kind::Enum(&[("NONE", 0), ("NOSPACE", 1), ("CORRUPT", 2)]), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_ALARMRESPONSE: Message = Message { name: "etcdserverpb.AlarmResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "alarms", json_name: "alarms", kind: Kind::Message(&ETCDSERVERPB_ALARMMEMBER), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_DOWNGRADEREQUEST: Message = Message { name: "etcdserverpb.DowngradeRequest", fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(&[("VALIDATE", 0), ("ENABLE", 1), ("CANCEL", 2)]), is_repeated: false, oneof: "" },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_DOWNGRADERESPONSE: Message = Message { name: "etcdserverpb.DowngradeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_DOWNGRADEVERSIONTESTREQUEST: Message = Message { name: "etcdserverpb.DowngradeVersionTestRequest", fields: &[
    Field { number: 1, name: "ver", json_name: "ver", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_STATUSREQUEST: Message = Message { name: "etcdserverpb.StatusRequest", fields: &[
] };
static ETCDSERVERPB_STATUSRESPONSE: Message = Message { name: "etcdserverpb.StatusResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "dbSize", json_name: "dbSize", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "leader", json_name: "leader", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "raftIndex", json_name: "raftIndex", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 6, name: "raftTerm", json_name: "raftTerm", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 7, name: "raftAppliedIndex", json_name: "raftAppliedIndex", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 8, name: "errors", json_name: "errors", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 9, name: "dbSizeInUse", json_name: "dbSizeInUse", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 10, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 11, name: "storageVersion", json_name: "storageVersion", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 12, name: "dbSizeQuota", json_name: "dbSizeQuota", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 13, name: "downgradeInfo", json_name: "downgradeInfo", kind: Kind::Message(&ETCDSERVERPB_DOWNGRADEINFO), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_DOWNGRADEINFO: Message = Message { name: "etcdserverpb.DowngradeInfo", fields: &[
    Field { number: 1, name: "enabled", json_name: "enabled", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 2, name: "targetVersion", json_name: "targetVersion", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHENABLEREQUEST: Message = Message { name: "etcdserverpb.AuthEnableRequest", fields: &[
] };
static ETCDSERVERPB_AUTHDISABLEREQUEST: Message = Message { name: "etcdserverpb.AuthDisableRequest", fields: &[
] };
static ETCDSERVERPB_AUTHSTATUSREQUEST: Message = Message { name: "etcdserverpb.AuthStatusRequest", fields: &[
] };
static ETCDSERVERPB_AUTHENTICATEREQUEST: Message = Message { name: "etcdserverpb.AuthenticateRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERADDREQUEST: Message = Message { name: "etcdserverpb.AuthUserAddRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "options", json_name: "options", kind: Kind::Message(&AUTHPB_USERADDOPTIONS), is_repeated: false, oneof: "" },
    Field { number: 4, name: "hashedPassword", json_name: "hashedPassword", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERGETREQUEST: Message = Message { name: "etcdserverpb.AuthUserGetRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERDELETEREQUEST: Message = Message { name: "etcdserverpb.AuthUserDeleteRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERCHANGEPASSWORDREQUEST: Message = Message { name: "etcdserverpb.AuthUserChangePasswordRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "hashedPassword", json_name: "hashedPassword", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERGRANTROLEREQUEST: Message = Message { name: "etcdserverpb.AuthUserGrantRoleRequest", fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERREVOKEROLEREQUEST: Message = Message { name: "etcdserverpb.AuthUserRevokeRoleRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEADDREQUEST: Message = Message { name: "etcdserverpb.AuthRoleAddRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEGETREQUEST: Message = Message { name: "etcdserverpb.AuthRoleGetRequest", fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERLISTREQUEST: Message = Message { name: "etcdserverpb.AuthUserListRequest", fields: &[
] };
static ETCDSERVERPB_AUTHROLELISTREQUEST: Message = Message { name: "etcdserverpb.AuthRoleListRequest", fields: &[
] };
static ETCDSERVERPB_AUTHROLEDELETEREQUEST: Message = Message { name: "etcdserverpb.AuthRoleDeleteRequest", fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEGRANTPERMISSIONREQUEST: Message = Message { name: "etcdserverpb.AuthRoleGrantPermissionRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB_PERMISSION), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONREQUEST: Message = Message { name: "etcdserverpb.AuthRoleRevokePermissionRequest", fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHENABLERESPONSE: Message = Message { name: "etcdserverpb.AuthEnableResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHDISABLERESPONSE: Message = Message { name: "etcdserverpb.AuthDisableResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHSTATUSRESPONSE: Message = Message { name: "etcdserverpb.AuthStatusResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "enabled", json_name: "enabled", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 3, name: "authRevision", json_name: "authRevision", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHENTICATERESPONSE: Message = Message { name: "etcdserverpb.AuthenticateResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "token", json_name: "token", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERADDRESPONSE: Message = Message { name: "etcdserverpb.AuthUserAddResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERGETRESPONSE: Message = Message { name: "etcdserverpb.AuthUserGetResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERDELETERESPONSE: Message = Message { name: "etcdserverpb.AuthUserDeleteResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERCHANGEPASSWORDRESPONSE: Message = Message { name: "etcdserverpb.AuthUserChangePasswordResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERGRANTROLERESPONSE: Message = Message { name: "etcdserverpb.AuthUserGrantRoleResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERREVOKEROLERESPONSE: Message = Message { name: "etcdserverpb.AuthUserRevokeRoleResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEADDRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleAddResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEGETRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleGetResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB_PERMISSION), is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLELISTRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleListResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_AUTHUSERLISTRESPONSE: Message = Message { name: "etcdserverpb.AuthUserListResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "users", json_name: "users", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEDELETERESPONSE: Message = Message { name: "etcdserverpb.AuthRoleDeleteResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEGRANTPERMISSIONRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleGrantPermissionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleRevokePermissionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static ETCDSERVERPB_RANGESTREAMRESPONSE: Message = Message { name: "etcdserverpb.RangeStreamResponse", fields: &[
    Field { number: 1, name: "range_response", json_name: "rangeResponse", kind: Kind::Message(&ETCDSERVERPB_RANGERESPONSE), is_repeated: false, oneof: "" },
] };
static V3LOCKPB_LOCKREQUEST: Message = Message { name: "v3lockpb.LockRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static V3LOCKPB_LOCKRESPONSE: Message = Message { name: "v3lockpb.LockResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static V3LOCKPB_UNLOCKREQUEST: Message = Message { name: "v3lockpb.UnlockRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static V3LOCKPB_UNLOCKRESPONSE: Message = Message { name: "v3lockpb.UnlockResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_CAMPAIGNREQUEST: Message = Message { name: "v3electionpb.CampaignRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "value", json_name: "value", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_CAMPAIGNRESPONSE: Message = Message { name: "v3electionpb.CampaignResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_LEADERKEY: Message = Message { name: "v3electionpb.LeaderKey", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "rev", json_name: "rev", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "lease", json_name: "lease", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_LEADERREQUEST: Message = Message { name: "v3electionpb.LeaderRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_LEADERRESPONSE: Message = Message { name: "v3electionpb.LeaderResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_RESIGNREQUEST: Message = Message { name: "v3electionpb.ResignRequest", fields: &[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_RESIGNRESPONSE: Message = Message { name: "v3electionpb.ResignResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_PROCLAIMREQUEST: Message = Message { name: "v3electionpb.ProclaimRequest", fields: &[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), is_repeated: false, oneof: "" },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static V3ELECTIONPB_PROCLAIMRESPONSE: Message = Message { name: "v3electionpb.ProclaimResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_FEATURESREQUEST: Message = Message { name: "quorate.operate.FeaturesRequest", fields: &[
] };
static QUORATE_OPERATE_FEATURESRESPONSE: Message = Message { name: "quorate.operate.FeaturesResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "request_id_seconds", json_name: "requestIdSeconds", kind: Kind::Uint32, is_repeated: false, oneof: "" },
    Field { number: 3, name: "history", json_name: "history", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LISTCHANGESREQUEST: Message = Message { name: "quorate.operate.ListChangesRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "limit", json_name: "limit", kind: Kind::Uint32, is_repeated: false, oneof: "" },
    Field { number: 4, name: "before_revision", json_name: "beforeRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "before_index", json_name: "beforeIndex", kind: Kind::Uint32, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LISTCHANGESRESPONSE: Message = Message { name: "quorate.operate.ListChangesResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "changes", json_name: "changes", kind: Kind::Message(&QUORATE_OPERATE_CHANGE), is_repeated: true, oneof: "" },
    Field { number: 3, name: "more", json_name: "more", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LISTWITHMESSAGESRESPONSE: Message = Message { name: "quorate.operate.ListWithMessagesResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "changes", json_name: "changes", kind: Kind::Message(&QUORATE_OPERATE_CHANGE), is_repeated: true, oneof: "" },
    Field { number: 3, name: "more", json_name: "more", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "messages", json_name: "messages", kind: Kind::Message(&QUORATE_OPERATE_REVISIONMESSAGE), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_REVISIONMESSAGE: Message = Message { name: "quorate.operate.RevisionMessage", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "text", json_name: "text", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_CHANGE: Message = Message { name: "quorate.operate.Change", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "index", json_name: "index", kind: Kind::Uint32, is_repeated: false, oneof: "" },
    Field { number: 3, name: "time_unix_ms", json_name: "timeUnixMs", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "user", json_name: "user", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 5, name: "lease_expired", json_name: "leaseExpired", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 6, name: "event", json_name: "event", kind: Kind::Message(&MVCCPB_EVENT), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_REVISIONATREQUEST: Message = Message { name: "quorate.operate.RevisionAtRequest", fields: &[
    Field { number: 1, name: "time_unix_ms", json_name: "timeUnixMs", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_REVISIONATRESPONSE: Message = Message { name: "quorate.operate.RevisionAtResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_ROLLBACKREQUEST: Message = Message { name: "quorate.operate.RollbackRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "seen_revision", json_name: "seenRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "dry_run", json_name: "dryRun", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_ROLLBACKRESPONSE: Message = Message { name: "quorate.operate.RollbackResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "changed", json_name: "changed", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "leased_keys", json_name: "leasedKeys", kind: Kind::Bytes, is_repeated: true, oneof: "" },
    Field { number: 4, name: "changes", json_name: "changes", kind: Kind::Message(&MVCCPB_EVENT), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_RETENTIONRULE: Message = Message { name: "quorate.operate.RetentionRule", fields: &[
    Field { number: 1, name: "prefix", json_name: "prefix", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "keep_seconds", json_name: "keepSeconds", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "bytes_max", json_name: "bytesMax", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_RETENTIONRESPONSE: Message = Message { name: "quorate.operate.RetentionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_DELETERETENTIONREQUEST: Message = Message { name: "quorate.operate.DeleteRetentionRequest", fields: &[
    Field { number: 1, name: "prefix", json_name: "prefix", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LISTRETENTIONREQUEST: Message = Message { name: "quorate.operate.ListRetentionRequest", fields: &[
] };
static QUORATE_OPERATE_LISTRETENTIONRESPONSE: Message = Message { name: "quorate.operate.ListRetentionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "rules", json_name: "rules", kind: Kind::Message(&QUORATE_OPERATE_RETENTIONSTATUS), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_RETENTIONSTATUS: Message = Message { name: "quorate.operate.RetentionStatus", fields: &[
    Field { number: 1, name: "rule", json_name: "rule", kind: Kind::Message(&QUORATE_OPERATE_RETENTIONRULE), is_repeated: false, oneof: "" },
    Field { number: 2, name: "bytes", json_name: "bytes", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "oldest", json_name: "oldest", kind: Kind::Message(&QUORATE_OPERATE_MOMENT), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_MOMENT: Message = Message { name: "quorate.operate.Moment", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "time_unix_ms", json_name: "timeUnixMs", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_PURGEREQUEST: Message = Message { name: "quorate.operate.PurgeRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_PURGERESPONSE: Message = Message { name: "quorate.operate.PurgeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "is_compacted", json_name: "isCompacted", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_PURGERESULT: Message = Message { name: "quorate.operate.PurgeResult", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "is_compacted", json_name: "isCompacted", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "forgotten", json_name: "forgotten", kind: Kind::Message(&QUORATE_OPERATE_FORGOTTENDELETIONS), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_FORGOTTENDELETIONS: Message = Message { name: "quorate.operate.ForgottenDeletions", fields: &[
    Field { number: 1, name: "prefix", json_name: "prefix", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_RANGEATREQUEST: Message = Message { name: "quorate.operate.RangeAtRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "time_unix_ms", json_name: "timeUnixMs", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_IMPORTREQUEST: Message = Message { name: "quorate.operate.ImportRequest", fields: &[
    Field { number: 1, name: "keys", json_name: "keys", kind: Kind::Message(&QUORATE_OPERATE_IMPORTEDKEY), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_GUARDEDIMPORTREQUEST: Message = Message { name: "quorate.operate.GuardedImportRequest", fields: &[
    Field { number: 1, name: "keys", json_name: "keys", kind: Kind::Message(&QUORATE_OPERATE_IMPORTEDKEY), is_repeated: true, oneof: "" },
    Field { number: 2, name: "guards", json_name: "guards", kind: Kind::Message(&QUORATE_OPERATE_IMPORTGUARD), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_IMPORTGUARD: Message = Message { name: "quorate.operate.ImportGuard", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "count", json_name: "count", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_IMPORTEDKEY: Message = Message { name: "quorate.operate.ImportedKey", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 3, name: "delete", json_name: "delete", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "mod_revision", json_name: "modRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_IMPORTRESPONSE: Message = Message { name: "quorate.operate.ImportResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "succeeded", json_name: "succeeded", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_CREATEACCESSKEYREQUEST: Message = Message { name: "quorate.operate.CreateAccessKeyRequest", fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_CREATEACCESSKEYRESPONSE: Message = Message { name: "quorate.operate.CreateAccessKeyResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "id", json_name: "id", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "secret", json_name: "secret", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LISTACCESSKEYSREQUEST: Message = Message { name: "quorate.operate.ListAccessKeysRequest", fields: &[
] };
static QUORATE_OPERATE_LISTACCESSKEYSRESPONSE: Message = Message { name: "quorate.operate.ListAccessKeysResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "keys", json_name: "keys", kind: Kind::Message(&QUORATE_OPERATE_ACCESSKEY), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_ACCESSKEY: Message = Message { name: "quorate.operate.AccessKey", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "user", json_name: "user", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_DELETEACCESSKEYREQUEST: Message = Message { name: "quorate.operate.DeleteAccessKeyRequest", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_DELETEACCESSKEYRESPONSE: Message = Message { name: "quorate.operate.DeleteAccessKeyResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_CALLTABLESREQUEST: Message = Message { name: "quorate.operate.CallTablesRequest", fields: &[
    Field { number: 1, name: "operation", json_name: "operation", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "parameters", json_name: "parameters", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_CALLTABLESRESPONSE: Message = Message { name: "quorate.operate.CallTablesResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "result", json_name: "result", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_SETRATELIMITREQUEST: Message = Message { name: "quorate.operate.SetRateLimitRequest", fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "writes_per_second", json_name: "writesPerSecond", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_SETRATELIMITRESPONSE: Message = Message { name: "quorate.operate.SetRateLimitResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LISTRATELIMITSREQUEST: Message = Message { name: "quorate.operate.ListRateLimitsRequest", fields: &[
] };
static QUORATE_OPERATE_LISTRATELIMITSRESPONSE: Message = Message { name: "quorate.operate.ListRateLimitsResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "limits", json_name: "limits", kind: Kind::Message(&QUORATE_OPERATE_USERRATELIMIT), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_USERRATELIMIT: Message = Message { name: "quorate.operate.UserRateLimit", fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "writes_per_second", json_name: "writesPerSecond", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_FLAGSREQUEST: Message = Message { name: "quorate.operate.FlagsRequest", fields: &[
] };
static QUORATE_OPERATE_FLAGSRESPONSE: Message = Message { name: "quorate.operate.FlagsResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "flags", json_name: "flags", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_NOTICESREQUEST: Message = Message { name: "quorate.operate.NoticesRequest", fields: &[
] };
static QUORATE_OPERATE_NOTICESRESPONSE: Message = Message { name: "quorate.operate.NoticesResponse", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "notices", json_name: "notices", kind: Kind::Message(&QUORATE_OPERATE_NOTICE), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_NOTICE: Message = Message { name: "quorate.operate.Notice", fields: &[
    Field { number: 1, name: "kind", json_name: "kind", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "is_critical", json_name: "isCritical", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 3, name: "fails_health_check", json_name: "failsHealthCheck", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "text", json_name: "text", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 5, name: "remedy", json_name: "remedy", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 6, name: "command", json_name: "command", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_RECORDBACKUPREQUEST: Message = Message { name: "quorate.operate.RecordBackupRequest", fields: &[
    Field { number: 1, name: "location", json_name: "location", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "valid_seconds", json_name: "validSeconds", kind: Kind::Uint32, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_RECORDBACKUPRESPONSE: Message = Message { name: "quorate.operate.RecordBackupResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_OUTLOOKREQUEST: Message = Message { name: "quorate.operate.OutlookRequest", fields: &[
] };
static QUORATE_OPERATE_OUTLOOKRESPONSE: Message = Message { name: "quorate.operate.OutlookResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "failures_tolerated", json_name: "failuresTolerated", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "members", json_name: "members", kind: Kind::Message(&QUORATE_OPERATE_MEMBEROUTLOOK), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_MEMBEROUTLOOK: Message = Message { name: "quorate.operate.MemberOutlook", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "is_voter", json_name: "isVoter", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 3, name: "is_present", json_name: "isPresent", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 4, name: "entries_behind", json_name: "entriesBehind", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_ADDREPLICAREQUEST: Message = Message { name: "quorate.operate.AddReplicaRequest", fields: &[
    Field { number: 1, name: "peer_urls", json_name: "peerUrls", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_REPLACEREQUEST: Message = Message { name: "quorate.operate.ReplaceRequest", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "peer_urls", json_name: "peerUrls", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_DESCRIBEREQUEST: Message = Message { name: "quorate.operate.DescribeRequest", fields: &[
] };
static QUORATE_OPERATE_DESCRIBERESPONSE: Message = Message { name: "quorate.operate.DescribeResponse", fields: &[
    Field { number: 1, name: "waiting", json_name: "waiting", kind: Kind::Message(&QUORATE_OPERATE_WAITINGMEMBER), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_WAITINGMEMBER: Message = Message { name: "quorate.operate.WaitingMember", fields: &[
    Field { number: 1, name: "reason", json_name: "reason", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "cluster_id", json_name: "clusterId", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "member_id", json_name: "memberId", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_repeated: true, oneof: "" },
    Field { number: 5, name: "init_obstacle", json_name: "initObstacle", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 6, name: "join_obstacle", json_name: "joinObstacle", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 7, name: "is_listed", json_name: "isListed", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_INITREQUEST: Message = Message { name: "quorate.operate.InitRequest", fields: &[
    Field { number: 1, name: "cluster_id", json_name: "clusterId", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_INITRESPONSE: Message = Message { name: "quorate.operate.InitResponse", fields: &[
] };
static QUORATE_OPERATE_INTRODUCEREQUEST: Message = Message { name: "quorate.operate.IntroduceRequest", fields: &[
    Field { number: 1, name: "peer_urls", json_name: "peerUrls", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_INTRODUCERESPONSE: Message = Message { name: "quorate.operate.IntroduceResponse", fields: &[
] };
static QUORATE_OPERATE_ROSTERREQUEST: Message = Message { name: "quorate.operate.RosterRequest", fields: &[
] };
static QUORATE_OPERATE_ROSTERRESPONSE: Message = Message { name: "quorate.operate.RosterResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "incarnation", json_name: "incarnation", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "members", json_name: "members", kind: Kind::Message(&QUORATE_OPERATE_ROSTERMEMBER), is_repeated: true, oneof: "" },
    Field { number: 4, name: "is_leader", json_name: "isLeader", kind: Kind::Bool, is_repeated: false, oneof: "" },
    Field { number: 5, name: "configured_peer_urls", json_name: "configuredPeerUrls", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_ROSTERMEMBER: Message = Message { name: "quorate.operate.RosterMember", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "peer_urls", json_name: "peerUrls", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 4, name: "client_urls", json_name: "clientUrls", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 5, name: "role", json_name: "role", kind: Kind::Enum(&[("VOTER", 0), ("JOINING", 1), ("LEARNER", 2), ("REPLICA", 3)]), is_repeated: false, oneof: "" },
    Field { number: 6, name: "replaces", json_name: "replaces", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 7, name: "is_present", json_name: "isPresent", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_GUARDEDCHANGEREQUEST: Message = Message { name: "quorate.operate.GuardedChangeRequest", fields: &[
    Field { number: 1, name: "expected_members", json_name: "expectedMembers", kind: Kind::Uint64, is_repeated: true, oneof: "" },
    Field { number: 2, name: "add", json_name: "add", kind: Kind::Message(&QUORATE_OPERATE_REPLACEREQUEST), is_repeated: false, oneof: "quorate.operate.GuardedChangeRequest.change" },
    Field { number: 3, name: "remove", json_name: "remove", kind: Kind::Uint64, is_repeated: false, oneof: "quorate.operate.GuardedChangeRequest.change" },
    Field { number: 4, name: "promote", json_name: "promote", kind: Kind::Uint64, is_repeated: false, oneof: "quorate.operate.GuardedChangeRequest.change" },
    Field { number: 5, name: "update", json_name: "update", kind: Kind::Message(&ETCDSERVERPB_MEMBERUPDATEREQUEST), is_repeated: false, oneof: "quorate.operate.GuardedChangeRequest.change" },
] };
static QUORATE_OPERATE_GUARDEDCHANGERESPONSE: Message = Message { name: "quorate.operate.GuardedChangeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_CONTINUEALONEREQUEST: Message = Message { name: "quorate.operate.ContinueAloneRequest", fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "confirmed", json_name: "confirmed", kind: Kind::Message(&QUORATE_OPERATE_SURVIVOR), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_CONTINUEALONERESPONSE: Message = Message { name: "quorate.operate.ContinueAloneResponse", fields: &[
    Field { number: 1, name: "survivor", json_name: "survivor", kind: Kind::Message(&QUORATE_OPERATE_SURVIVOR), is_repeated: false, oneof: "" },
    Field { number: 2, name: "data_dir", json_name: "dataDir", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "copies", json_name: "copies", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_SURVIVOR_OTHER: Message = Message { name: "quorate.operate.Survivor.Other", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "peer_urls", json_name: "peerUrls", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 4, name: "error", json_name: "error", kind: Kind::String, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_SURVIVOR: Message = Message { name: "quorate.operate.Survivor", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 3, name: "last_index", json_name: "lastIndex", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "committed_index", json_name: "committedIndex", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "others", json_name: "others", kind: Kind::Message(&QUORATE_OPERATE_SURVIVOR_OTHER), is_repeated: true, oneof: "" },
    Field { number: 6, name: "has_diverged", json_name: "hasDiverged", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LOGCURSOR: Message = Message { name: "quorate.operate.LogCursor", fields: &[
    Field { number: 1, name: "incarnation", json_name: "incarnation", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "index", json_name: "index", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "term", json_name: "term", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "checksum", json_name: "checksum", kind: Kind::Uint32, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_READLOGREQUEST: Message = Message { name: "quorate.operate.ReadLogRequest", fields: &[
    Field { number: 1, name: "after", json_name: "after", kind: Kind::Message(&QUORATE_OPERATE_LOGCURSOR), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LOGPAGE: Message = Message { name: "quorate.operate.LogPage", fields: &[
    Field { number: 1, name: "entries", json_name: "entries", kind: Kind::Message(&QUORATE_OPERATE_LOGENTRY), is_repeated: true, oneof: "" },
    Field { number: 2, name: "end", json_name: "end", kind: Kind::Message(&QUORATE_OPERATE_LOGCURSOR), is_repeated: false, oneof: "" },
    Field { number: 3, name: "digest", json_name: "digest", kind: Kind::Message(&QUORATE_OPERATE_STATEDIGEST), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_LOGENTRY: Message = Message { name: "quorate.operate.LogEntry", fields: &[
    Field { number: 1, name: "index", json_name: "index", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "term", json_name: "term", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "leader", json_name: "leader", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "proposal", json_name: "proposal", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_STATEDIGEST: Message = Message { name: "quorate.operate.StateDigest", fields: &[
    Field { number: 1, name: "index", json_name: "index", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "time_unix_ms", json_name: "timeUnixMs", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "keys", json_name: "keys", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "model_checksums", json_name: "modelChecksums", kind: Kind::Uint32, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_READSTATEREQUEST: Message = Message { name: "quorate.operate.ReadStateRequest", fields: &[
    Field { number: 1, name: "after", json_name: "after", kind: Kind::Message(&QUORATE_OPERATE_LOGCURSOR), is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_STATEPART: Message = Message { name: "quorate.operate.StatePart", fields: &[
    Field { number: 1, name: "digest", json_name: "digest", kind: Kind::Message(&QUORATE_OPERATE_STATEDIGEST), is_repeated: false, oneof: "" },
    Field { number: 2, name: "pairs", json_name: "pairs", kind: Kind::Message(&QUORATE_OPERATE_STOREDPAIR), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_STOREDPAIR: Message = Message { name: "quorate.operate.StoredPair", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_COPYSTATE: Message = Message { name: "quorate.operate.CopyState", fields: &[
    Field { number: 1, name: "phase", json_name: "phase", kind: Kind::Enum(&[("FOLLOWING", 0), ("FENCING", 1), ("SEALED", 2), ("OPEN", 3)]), is_repeated: false, oneof: "" },
    Field { number: 2, name: "source", json_name: "source", kind: Kind::Message(&QUORATE_OPERATE_COPYSOURCE), is_repeated: false, oneof: "" },
    Field { number: 3, name: "attempt", json_name: "attempt", kind: Kind::Uint32, is_repeated: false, oneof: "" },
    Field { number: 4, name: "seal", json_name: "seal", kind: Kind::Message(&QUORATE_OPERATE_COPYSEAL), is_repeated: false, oneof: "" },
    Field { number: 5, name: "bump_revision", json_name: "bumpRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_COPYSOURCE: Message = Message { name: "quorate.operate.CopySource", fields: &[
    Field { number: 1, name: "cluster_id", json_name: "clusterId", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "incarnation", json_name: "incarnation", kind: Kind::Uint64, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_COPYSEAL: Message = Message { name: "quorate.operate.CopySeal", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&QUORATE_OPERATE_SOURCEMEMBER), is_repeated: true, oneof: "" },
    Field { number: 3, name: "users_differ", json_name: "usersDiffer", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_SOURCEMEMBER: Message = Message { name: "quorate.operate.SourceMember", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, is_repeated: false, oneof: "" },
    Field { number: 2, name: "client_urls", json_name: "clientUrls", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 3, name: "peer_urls", json_name: "peerUrls", kind: Kind::String, is_repeated: true, oneof: "" },
    Field { number: 4, name: "needs_confirmation", json_name: "needsConfirmation", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_COPYSTATUSREQUEST: Message = Message { name: "quorate.operate.CopyStatusRequest", fields: &[
] };
static QUORATE_OPERATE_COPYSTATUSRESPONSE: Message = Message { name: "quorate.operate.CopyStatusResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_repeated: false, oneof: "" },
    Field { number: 2, name: "copy", json_name: "copy", kind: Kind::Message(&QUORATE_OPERATE_COPYSTATE), is_repeated: false, oneof: "" },
    Field { number: 3, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 4, name: "staged_events", json_name: "stagedEvents", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 5, name: "feature_level", json_name: "featureLevel", kind: Kind::Uint32, is_repeated: false, oneof: "" },
    Field { number: 6, name: "incarnation", json_name: "incarnation", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 7, name: "other_data", json_name: "otherData", kind: Kind::String, is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_COPYCHANGE_EVENTS: Message = Message { name: "quorate.operate.CopyChange.Events", fields: &[
    Field { number: 1, name: "pairs", json_name: "pairs", kind: Kind::Bytes, is_repeated: false, oneof: "" },
    Field { number: 2, name: "first_index", json_name: "firstIndex", kind: Kind::Uint64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "continues", json_name: "continues", kind: Kind::Bool, is_repeated: false, oneof: "" },
] };
static QUORATE_OPERATE_COPYCHANGE_LEASES: Message = Message { name: "quorate.operate.CopyChange.Leases", fields: &[
    Field { number: 1, name: "first_id", json_name: "firstId", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 2, name: "last_id", json_name: "lastId", kind: Kind::Int64, is_repeated: false, oneof: "" },
    Field { number: 3, name: "leases", json_name: "leases", kind: Kind::Message(&ETCDSERVERPB_LEASEGRANTREQUEST), is_repeated: true, oneof: "" },
] };
static QUORATE_OPERATE_COPYCHANGE: Message = Message { name: "quorate.operate.CopyChange", fields: &[
    Field { number: 1, name: "source", json_name: "source", kind: Kind::Message(&QUORATE_OPERATE_COPYSOURCE), is_repeated: false, oneof: "" },
    Field { number: 2, name: "attempt", json_name: "attempt", kind: Kind::Uint32, is_repeated: false, oneof: "" },
    Field { number: 3, name: "step", json_name: "step", kind: Kind::Enum(&[("ATTACH", 0), ("BEGIN", 1), ("OPEN", 2), ("CANCEL", 3)]), is_repeated: false, oneof: "quorate.operate.CopyChange.change" },
    Field { number: 4, name: "events", json_name: "events", kind: Kind::Message(&QUORATE_OPERATE_COPYCHANGE_EVENTS), is_repeated: false, oneof: "quorate.operate.CopyChange.change" },
    Field { number: 5, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_repeated: false, oneof: "quorate.operate.CopyChange.change" },
    Field { number: 6, name: "leases", json_name: "leases", kind: Kind::Message(&QUORATE_OPERATE_COPYCHANGE_LEASES), is_repeated: false, oneof: "quorate.operate.CopyChange.change" },
    Field { number: 7, name: "seal", json_name: "seal", kind: Kind::Message(&QUORATE_OPERATE_COPYSEAL), is_repeated: false, oneof: "quorate.operate.CopyChange.change" },
] };
/// The methods of etcd's services and of `History`.
pub static METHODS: &[Method] = &[
    Method { path: "/etcdserverpb.KV/Range", request: &ETCDSERVERPB_RANGEREQUEST, answer: &ETCDSERVERPB_RANGERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.KV/RangeStream", request: &ETCDSERVERPB_RANGEREQUEST, answer: &ETCDSERVERPB_RANGESTREAMRESPONSE, takes_stream: false, answers_stream: true },
    Method { path: "/etcdserverpb.KV/Put", request: &ETCDSERVERPB_PUTREQUEST, answer: &ETCDSERVERPB_PUTRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.KV/DeleteRange", request: &ETCDSERVERPB_DELETERANGEREQUEST, answer: &ETCDSERVERPB_DELETERANGERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.KV/Txn", request: &ETCDSERVERPB_TXNREQUEST, answer: &ETCDSERVERPB_TXNRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.KV/Compact", request: &ETCDSERVERPB_COMPACTIONREQUEST, answer: &ETCDSERVERPB_COMPACTIONRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Watch/Watch", request: &ETCDSERVERPB_WATCHREQUEST, answer: &ETCDSERVERPB_WATCHRESPONSE, takes_stream: true, answers_stream: true },
    Method { path: "/etcdserverpb.Lease/LeaseGrant", request: &ETCDSERVERPB_LEASEGRANTREQUEST, answer: &ETCDSERVERPB_LEASEGRANTRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Lease/LeaseRevoke", request: &ETCDSERVERPB_LEASEREVOKEREQUEST, answer: &ETCDSERVERPB_LEASEREVOKERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Lease/LeaseKeepAlive", request: &ETCDSERVERPB_LEASEKEEPALIVEREQUEST, answer: &ETCDSERVERPB_LEASEKEEPALIVERESPONSE, takes_stream: true, answers_stream: true },
    Method { path: "/etcdserverpb.Lease/LeaseTimeToLive", request: &ETCDSERVERPB_LEASETIMETOLIVEREQUEST, answer: &ETCDSERVERPB_LEASETIMETOLIVERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Lease/LeaseLeases", request: &ETCDSERVERPB_LEASELEASESREQUEST, answer: &ETCDSERVERPB_LEASELEASESRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Cluster/MemberAdd", request: &ETCDSERVERPB_MEMBERADDREQUEST, answer: &ETCDSERVERPB_MEMBERADDRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Cluster/MemberRemove", request: &ETCDSERVERPB_MEMBERREMOVEREQUEST, answer: &ETCDSERVERPB_MEMBERREMOVERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Cluster/MemberUpdate", request: &ETCDSERVERPB_MEMBERUPDATEREQUEST, answer: &ETCDSERVERPB_MEMBERUPDATERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Cluster/MemberList", request: &ETCDSERVERPB_MEMBERLISTREQUEST, answer: &ETCDSERVERPB_MEMBERLISTRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Cluster/MemberPromote", request: &ETCDSERVERPB_MEMBERPROMOTEREQUEST, answer: &ETCDSERVERPB_MEMBERPROMOTERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Maintenance/Alarm", request: &ETCDSERVERPB_ALARMREQUEST, answer: &ETCDSERVERPB_ALARMRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Maintenance/Status", request: &ETCDSERVERPB_STATUSREQUEST, answer: &ETCDSERVERPB_STATUSRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Maintenance/Defragment", request: &ETCDSERVERPB_DEFRAGMENTREQUEST, answer: &ETCDSERVERPB_DEFRAGMENTRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Maintenance/Hash", request: &ETCDSERVERPB_HASHREQUEST, answer: &ETCDSERVERPB_HASHRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Maintenance/HashKV", request: &ETCDSERVERPB_HASHKVREQUEST, answer: &ETCDSERVERPB_HASHKVRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Maintenance/Snapshot", request: &ETCDSERVERPB_SNAPSHOTREQUEST, answer: &ETCDSERVERPB_SNAPSHOTRESPONSE, takes_stream: false, answers_stream: true },
    Method { path: "/etcdserverpb.Maintenance/MoveLeader", request: &ETCDSERVERPB_MOVELEADERREQUEST, answer: &ETCDSERVERPB_MOVELEADERRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Maintenance/Downgrade", request: &ETCDSERVERPB_DOWNGRADEREQUEST, answer: &ETCDSERVERPB_DOWNGRADERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/AuthEnable", request: &ETCDSERVERPB_AUTHENABLEREQUEST, answer: &ETCDSERVERPB_AUTHENABLERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/AuthDisable", request: &ETCDSERVERPB_AUTHDISABLEREQUEST, answer: &ETCDSERVERPB_AUTHDISABLERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/AuthStatus", request: &ETCDSERVERPB_AUTHSTATUSREQUEST, answer: &ETCDSERVERPB_AUTHSTATUSRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/Authenticate", request: &ETCDSERVERPB_AUTHENTICATEREQUEST, answer: &ETCDSERVERPB_AUTHENTICATERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/UserAdd", request: &ETCDSERVERPB_AUTHUSERADDREQUEST, answer: &ETCDSERVERPB_AUTHUSERADDRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/UserGet", request: &ETCDSERVERPB_AUTHUSERGETREQUEST, answer: &ETCDSERVERPB_AUTHUSERGETRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/UserList", request: &ETCDSERVERPB_AUTHUSERLISTREQUEST, answer: &ETCDSERVERPB_AUTHUSERLISTRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/UserDelete", request: &ETCDSERVERPB_AUTHUSERDELETEREQUEST, answer: &ETCDSERVERPB_AUTHUSERDELETERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/UserChangePassword", request: &ETCDSERVERPB_AUTHUSERCHANGEPASSWORDREQUEST, answer: &ETCDSERVERPB_AUTHUSERCHANGEPASSWORDRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/UserGrantRole", request: &ETCDSERVERPB_AUTHUSERGRANTROLEREQUEST, answer: &ETCDSERVERPB_AUTHUSERGRANTROLERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/UserRevokeRole", request: &ETCDSERVERPB_AUTHUSERREVOKEROLEREQUEST, answer: &ETCDSERVERPB_AUTHUSERREVOKEROLERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/RoleAdd", request: &ETCDSERVERPB_AUTHROLEADDREQUEST, answer: &ETCDSERVERPB_AUTHROLEADDRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/RoleGet", request: &ETCDSERVERPB_AUTHROLEGETREQUEST, answer: &ETCDSERVERPB_AUTHROLEGETRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/RoleList", request: &ETCDSERVERPB_AUTHROLELISTREQUEST, answer: &ETCDSERVERPB_AUTHROLELISTRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/RoleDelete", request: &ETCDSERVERPB_AUTHROLEDELETEREQUEST, answer: &ETCDSERVERPB_AUTHROLEDELETERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/RoleGrantPermission", request: &ETCDSERVERPB_AUTHROLEGRANTPERMISSIONREQUEST, answer: &ETCDSERVERPB_AUTHROLEGRANTPERMISSIONRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/etcdserverpb.Auth/RoleRevokePermission", request: &ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONREQUEST, answer: &ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/v3lockpb.Lock/Lock", request: &V3LOCKPB_LOCKREQUEST, answer: &V3LOCKPB_LOCKRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/v3lockpb.Lock/Unlock", request: &V3LOCKPB_UNLOCKREQUEST, answer: &V3LOCKPB_UNLOCKRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/v3electionpb.Election/Campaign", request: &V3ELECTIONPB_CAMPAIGNREQUEST, answer: &V3ELECTIONPB_CAMPAIGNRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/v3electionpb.Election/Proclaim", request: &V3ELECTIONPB_PROCLAIMREQUEST, answer: &V3ELECTIONPB_PROCLAIMRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/v3electionpb.Election/Leader", request: &V3ELECTIONPB_LEADERREQUEST, answer: &V3ELECTIONPB_LEADERRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/v3electionpb.Election/Observe", request: &V3ELECTIONPB_LEADERREQUEST, answer: &V3ELECTIONPB_LEADERRESPONSE, takes_stream: false, answers_stream: true },
    Method { path: "/v3electionpb.Election/Resign", request: &V3ELECTIONPB_RESIGNREQUEST, answer: &V3ELECTIONPB_RESIGNRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.History/List", request: &QUORATE_OPERATE_LISTCHANGESREQUEST, answer: &QUORATE_OPERATE_LISTCHANGESRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.History/ListWithMessages", request: &QUORATE_OPERATE_LISTCHANGESREQUEST, answer: &QUORATE_OPERATE_LISTWITHMESSAGESRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.History/RevisionAt", request: &QUORATE_OPERATE_REVISIONATREQUEST, answer: &QUORATE_OPERATE_REVISIONATRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.History/Rollback", request: &QUORATE_OPERATE_ROLLBACKREQUEST, answer: &QUORATE_OPERATE_ROLLBACKRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Retention/Set", request: &QUORATE_OPERATE_RETENTIONRULE, answer: &QUORATE_OPERATE_RETENTIONRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Retention/Delete", request: &QUORATE_OPERATE_DELETERETENTIONREQUEST, answer: &QUORATE_OPERATE_RETENTIONRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Retention/List", request: &QUORATE_OPERATE_LISTRETENTIONREQUEST, answer: &QUORATE_OPERATE_LISTRETENTIONRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Retention/Purge", request: &QUORATE_OPERATE_PURGEREQUEST, answer: &QUORATE_OPERATE_PURGERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Retention/Range", request: &ETCDSERVERPB_RANGEREQUEST, answer: &ETCDSERVERPB_RANGERESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Retention/RevisionAt", request: &QUORATE_OPERATE_RANGEATREQUEST, answer: &QUORATE_OPERATE_REVISIONATRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Retention/RollbackUnpurged", request: &QUORATE_OPERATE_ROLLBACKREQUEST, answer: &QUORATE_OPERATE_ROLLBACKRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.Bulk/Import", request: &QUORATE_OPERATE_IMPORTREQUEST, answer: &QUORATE_OPERATE_IMPORTRESPONSE, takes_stream: false, answers_stream: false },
    Method { path: "/quorate.operate.GuardedBulk/Import", request: &QUORATE_OPERATE_GUARDEDIMPORTREQUEST, answer: &QUORATE_OPERATE_IMPORTRESPONSE, takes_stream: false, answers_stream: false },
];
impl Described for crate::etcdserverpb::AlarmRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_ALARMREQUEST); }
impl Described for crate::etcdserverpb::AuthDisableRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHDISABLEREQUEST); }
impl Described for crate::etcdserverpb::AuthEnableRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHENABLEREQUEST); }
impl Described for crate::etcdserverpb::AuthRoleAddRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHROLEADDREQUEST); }
impl Described for crate::etcdserverpb::AuthRoleDeleteRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHROLEDELETEREQUEST); }
impl Described for crate::etcdserverpb::AuthRoleGetRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHROLEGETREQUEST); }
impl Described for crate::etcdserverpb::AuthRoleGrantPermissionRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHROLEGRANTPERMISSIONREQUEST); }
impl Described for crate::etcdserverpb::AuthRoleListRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHROLELISTREQUEST); }
impl Described for crate::etcdserverpb::AuthRoleRevokePermissionRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONREQUEST); }
impl Described for crate::etcdserverpb::AuthStatusRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHSTATUSREQUEST); }
impl Described for crate::etcdserverpb::AuthUserAddRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHUSERADDREQUEST); }
impl Described for crate::etcdserverpb::AuthUserChangePasswordRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHUSERCHANGEPASSWORDREQUEST); }
impl Described for crate::etcdserverpb::AuthUserDeleteRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHUSERDELETEREQUEST); }
impl Described for crate::etcdserverpb::AuthUserGetRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHUSERGETREQUEST); }
impl Described for crate::etcdserverpb::AuthUserGrantRoleRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHUSERGRANTROLEREQUEST); }
impl Described for crate::etcdserverpb::AuthUserListRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHUSERLISTREQUEST); }
impl Described for crate::etcdserverpb::AuthUserRevokeRoleRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHUSERREVOKEROLEREQUEST); }
impl Described for crate::etcdserverpb::AuthenticateRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_AUTHENTICATEREQUEST); }
impl Described for crate::etcdserverpb::CompactionRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_COMPACTIONREQUEST); }
impl Described for crate::etcdserverpb::DefragmentRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_DEFRAGMENTREQUEST); }
impl Described for crate::etcdserverpb::DeleteRangeRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_DELETERANGEREQUEST); }
impl Described for crate::etcdserverpb::DowngradeRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_DOWNGRADEREQUEST); }
impl Described for crate::etcdserverpb::HashKvRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_HASHKVREQUEST); }
impl Described for crate::etcdserverpb::HashRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_HASHREQUEST); }
impl Described for crate::etcdserverpb::LeaseGrantRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_LEASEGRANTREQUEST); }
impl Described for crate::etcdserverpb::LeaseKeepAliveRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_LEASEKEEPALIVEREQUEST); }
impl Described for crate::etcdserverpb::LeaseLeasesRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_LEASELEASESREQUEST); }
impl Described for crate::etcdserverpb::LeaseRevokeRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_LEASEREVOKEREQUEST); }
impl Described for crate::etcdserverpb::LeaseTimeToLiveRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_LEASETIMETOLIVEREQUEST); }
impl Described for crate::etcdserverpb::MemberAddRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_MEMBERADDREQUEST); }
impl Described for crate::etcdserverpb::MemberListRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_MEMBERLISTREQUEST); }
impl Described for crate::etcdserverpb::MemberPromoteRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_MEMBERPROMOTEREQUEST); }
impl Described for crate::etcdserverpb::MemberRemoveRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_MEMBERREMOVEREQUEST); }
impl Described for crate::etcdserverpb::MemberUpdateRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_MEMBERUPDATEREQUEST); }
impl Described for crate::etcdserverpb::MoveLeaderRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_MOVELEADERREQUEST); }
impl Described for crate::etcdserverpb::PutRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_PUTREQUEST); }
impl Described for crate::etcdserverpb::RangeRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_RANGEREQUEST); }
impl Described for crate::etcdserverpb::SnapshotRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_SNAPSHOTREQUEST); }
impl Described for crate::etcdserverpb::StatusRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_STATUSREQUEST); }
impl Described for crate::etcdserverpb::TxnRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_TXNREQUEST); }
impl Described for crate::etcdserverpb::WatchRequest { const TABLE: Option<&'static Message> = Some(&ETCDSERVERPB_WATCHREQUEST); }
impl Described for crate::quorate::operate::AddReplicaRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_ADDREPLICAREQUEST); }
impl Described for crate::quorate::operate::CallTablesRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_CALLTABLESREQUEST); }
impl Described for crate::quorate::operate::ContinueAloneRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_CONTINUEALONEREQUEST); }
impl Described for crate::quorate::operate::CopyChange { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_COPYCHANGE); }
impl Described for crate::quorate::operate::CopyStatusRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_COPYSTATUSREQUEST); }
impl Described for crate::quorate::operate::CreateAccessKeyRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_CREATEACCESSKEYREQUEST); }
impl Described for crate::quorate::operate::DeleteAccessKeyRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_DELETEACCESSKEYREQUEST); }
impl Described for crate::quorate::operate::DeleteRetentionRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_DELETERETENTIONREQUEST); }
impl Described for crate::quorate::operate::DescribeRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_DESCRIBEREQUEST); }
impl Described for crate::quorate::operate::FeaturesRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_FEATURESREQUEST); }
impl Described for crate::quorate::operate::FlagsRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_FLAGSREQUEST); }
impl Described for crate::quorate::operate::GuardedChangeRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_GUARDEDCHANGEREQUEST); }
impl Described for crate::quorate::operate::GuardedImportRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_GUARDEDIMPORTREQUEST); }
impl Described for crate::quorate::operate::ImportRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_IMPORTREQUEST); }
impl Described for crate::quorate::operate::InitRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_INITREQUEST); }
impl Described for crate::quorate::operate::IntroduceRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_INTRODUCEREQUEST); }
impl Described for crate::quorate::operate::ListAccessKeysRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_LISTACCESSKEYSREQUEST); }
impl Described for crate::quorate::operate::ListChangesRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_LISTCHANGESREQUEST); }
impl Described for crate::quorate::operate::ListRateLimitsRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_LISTRATELIMITSREQUEST); }
impl Described for crate::quorate::operate::ListRetentionRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_LISTRETENTIONREQUEST); }
impl Described for crate::quorate::operate::NoticesRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_NOTICESREQUEST); }
impl Described for crate::quorate::operate::OutlookRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_OUTLOOKREQUEST); }
impl Described for crate::quorate::operate::PurgeRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_PURGEREQUEST); }
impl Described for crate::quorate::operate::RangeAtRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_RANGEATREQUEST); }
impl Described for crate::quorate::operate::ReadLogRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_READLOGREQUEST); }
impl Described for crate::quorate::operate::ReadStateRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_READSTATEREQUEST); }
impl Described for crate::quorate::operate::RecordBackupRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_RECORDBACKUPREQUEST); }
impl Described for crate::quorate::operate::ReplaceRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_REPLACEREQUEST); }
impl Described for crate::quorate::operate::RetentionRule { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_RETENTIONRULE); }
impl Described for crate::quorate::operate::RevisionAtRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_REVISIONATREQUEST); }
impl Described for crate::quorate::operate::RollbackRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_ROLLBACKREQUEST); }
impl Described for crate::quorate::operate::RosterRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_ROSTERREQUEST); }
impl Described for crate::quorate::operate::SetRateLimitRequest { const TABLE: Option<&'static Message> = Some(&QUORATE_OPERATE_SETRATELIMITREQUEST); }
impl Described for crate::v3electionpb::CampaignRequest { const TABLE: Option<&'static Message> = Some(&V3ELECTIONPB_CAMPAIGNREQUEST); }
impl Described for crate::v3electionpb::LeaderRequest { const TABLE: Option<&'static Message> = Some(&V3ELECTIONPB_LEADERREQUEST); }
impl Described for crate::v3electionpb::ProclaimRequest { const TABLE: Option<&'static Message> = Some(&V3ELECTIONPB_PROCLAIMREQUEST); }
impl Described for crate::v3electionpb::ResignRequest { const TABLE: Option<&'static Message> = Some(&V3ELECTIONPB_RESIGNREQUEST); }
impl Described for crate::v3lockpb::LockRequest { const TABLE: Option<&'static Message> = Some(&V3LOCKPB_LOCKREQUEST); }
impl Described for crate::v3lockpb::UnlockRequest { const TABLE: Option<&'static Message> = Some(&V3LOCKPB_UNLOCKREQUEST); }
