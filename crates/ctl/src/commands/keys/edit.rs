//! `edit`: opens a value in an editor, and saves it unless another client has changed it meanwhile.

use std::env;
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    Compare, PutRequest, PutResponse, RangeRequest, RequestOp, TxnRequest,
};
use quorate_proto::mvccpb::KeyValue;
use tokio::process::Command;

use crate::client::range::range;
use crate::client::{Client, client_and_format};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::import::revert::UndoOnFailureArgs;
use crate::keys::diff::Difference;
use crate::keys::leased::LeaseArgs;
use crate::keys::rollout::Change;
use crate::print::Output;
use crate::terminal::paint::readable;

/// Long help of `edit`.
pub(crate) const HELP: &str = "\
Opens the value of KEY in $VISUAL, $EDITOR or vi, and saves the result.

Nothing is saved if the text is unchanged, if the editor fails, or if another client has changed the key meanwhile. In \
the last two cases your text is kept in a file. A missing key is created.";

/// Arguments of `edit`.
#[derive(Args, Clone, Debug)]
pub(crate) struct EditArgs {
    #[command(flatten)]
    undo: UndoOnFailureArgs,
    #[command(flatten)]
    leases: LeaseArgs,
    /// Key to edit
    #[arg(value_name = "KEY")]
    arguments: Vec<OsString>,
}

/// Runs `edit`.
pub(crate) async fn run(
    args: &EditArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let [key] = &args.arguments[..] else {
        return Err(Error::BadArgs("edit command needs one key".to_owned()));
    };
    let (client, format) = client_and_format(flags)?;
    let request = RangeRequest {
        key: bytes::Bytes::copy_from_slice(key.as_bytes()),
        ..RangeRequest::default()
    };
    let old = range(&client, &request, false).await?.kvs.pop();
    args.leases.check(old.iter())?;
    let value = old.as_ref().map(|kv| kv.value.clone()).unwrap_or_default();
    let file = write_file(key.as_bytes(), &value)?;
    let opened = open_editor(&file).await;
    let mut text = fs::read(&file)?;
    if let Err(error) = opened {
        if text == value {
            fs::remove_file(&file)?;
            return Err(Error::General(format!("{error}, so nothing was saved")));
        }
        let file = file.display();
        let text = format!("{error}, so nothing was saved; your text is in {file}");
        return Err(Error::General(text));
    }
    // Strip the final newline that editors add, unless the value had one.
    if text.ends_with(b"\n") && !value.ends_with(b"\n") {
        text.pop();
    }
    if text == value {
        fs::remove_file(&file)?;
        eprintln!("The text is unchanged; nothing was saved.");
        return args.undo.wait().for_keys(&client, [request.key], None).await;
    }
    let new =
        KeyValue { key: request.key.clone(), value: text.clone().into(), ..KeyValue::default() };
    let differences = &[Difference { old: old.clone(), new: Some(new) }];
    match save(&client, &request, old, text).await {
        Ok(Some(saved)) => {
            fs::remove_file(&file)?;
            printer(format, flags, out).print(&Output::Put(&saved))?;
            out.flush()?;
            let revision = saved.header.unwrap_or_default().revision;
            let wait = args.undo.wait();
            let waiting = Box::pin(wait.for_revision(&client, [request.key], revision));
            let change = Change { differences, revisions: revision..=revision };
            args.undo.supervise(waiting, change, &client, flags).await
        }
        Ok(None) => Err(Error::General(format!(
            "another client has changed {} meanwhile, so nothing was saved; your text is in {}",
            readable(key.as_bytes()),
            file.display()
        ))),
        Err(error) => {
            eprintln!("Your text is in {}.", file.display());
            Err(error)
        }
    }
}

/// Writes the value to a new private file. The file gets the key's extension, so that editors can detect the syntax.
fn write_file(key: &[u8], value: &[u8]) -> io::Result<PathBuf> {
    let name = str::from_utf8(key).unwrap_or_default();
    let name = name.rsplit('/').next().unwrap_or_default();
    let kind = name.rsplit_once('.').map(|(_, kind)| kind).filter(|kind| {
        (1..=8).contains(&kind.len()) && kind.chars().all(|c| c.is_ascii_alphanumeric())
    });
    let kind = kind.unwrap_or("txt");
    let path = env::temp_dir().join(format!("quoratectl-{:016x}.{kind}", fastrand::u64(..)));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
    file.write_all(value)?;
    Ok(path)
}

/// Runs the editor. `VISUAL` and `EDITOR` may contain arguments.
async fn open_editor(file: &Path) -> Result<(), String> {
    let named = ["VISUAL", "EDITOR"].map(|name| env::var(name).unwrap_or_default());
    let editor = named.iter().find(|editor| !editor.is_empty()).map_or("vi", String::as_str);
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("{editor} \"$1\"")).arg("sh").arg(file);
    match command.status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("the editor {editor:?} failed ({status})")),
        Err(error) => Err(format!("the editor {editor:?} cannot be run ({error})")),
    }
}

/// Writes the value. If the key has changed meanwhile, writes nothing and returns `None`.
async fn save(
    client: &Client,
    read: &RangeRequest,
    old: Option<KeyValue>,
    value: Vec<u8>,
) -> Result<Option<PutResponse>, Error> {
    // The connection may have been closed during the edit. Send a read first to reconnect: a read is retried if it
    // fails, whereas the write below is not.
    range(client, &RangeRequest { keys_only: true, ..read.clone() }, false).await?;
    let revision = old.as_ref().map_or(0, |kv| kv.mod_revision);
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: read.key.clone(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    };
    let put = PutRequest {
        key: read.key.clone(),
        value: value.into(),
        ignore_lease: old.is_some(),
        ..PutRequest::default()
    };
    let request = TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp { request: Some(Request::RequestPut(put)) }],
        failure: Vec::new(),
    };
    let call = |session: crate::client::Session, request| async move {
        KvClient::new(session.channel).txn(request).await
    };
    let mut answer = client.call_once(&request, call).await?;
    Ok(match answer.responses.pop().and_then(|response| response.response) {
        Some(Response::ResponsePut(put)) => {
            Some(PutResponse { header: put.header.or(answer.header), ..put })
        }
        _ => None,
    })
}
