//! Access keys, with which clients sign requests as a user.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_dynamodb::{AccessKey, Command};
use quorate_member::audit::{Fields, Note, access_record};
use quorate_member::{Client, Error};
use quorate_state::Api;

use super::{DynamoDbError, DynamoDbService};

/// The prefix of an access key id. It differs from the prefixes that AWS uses, such as `AKIA`.
const ID_PREFIX: &str = "QK";
/// The length of an id, as at AWS.
const ID_LEN: usize = 20;
/// The characters of an id, as at AWS.
const ID_CHARACTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

impl DynamoDbService {
    /// The access key `id`, if there is one.
    ///
    /// # Errors
    /// See [`Reads::log_barrier`](quorate_member::Reads::log_barrier).
    pub async fn access_key(&self, client: &Client, id: &str) -> Result<Option<AccessKey>, Error> {
        let known = self.member.reads.state().await.dynamodb().access_key(id).cloned();
        if known.is_some() {
            return Ok(known);
        }
        // Catch up and look again: the key may have just been created through another member.
        self.member.reads.log_barrier(client.worker()).await?;
        Ok(self.member.reads.state().await.dynamodb().access_key(id).cloned())
    }

    /// Creates an access key for `user`. Returns its id and its secret.
    ///
    /// # Errors
    /// If the user does not exist or already has two access keys.
    pub async fn create_access_key(
        &self,
        client: &Client,
        user: &str,
    ) -> Result<(String, String), DynamoDbError> {
        let letters = quorate_os::random::<{ ID_LEN - ID_PREFIX.len() }>();
        let letters = letters.map(|byte| char::from(ID_CHARACTERS[usize::from(byte % 32)]));
        let id: String = ID_PREFIX.chars().chain(letters).collect();
        let secret = STANDARD.encode(quorate_os::random::<30>());
        let key = AccessKey { user: user.to_owned(), secret: secret.clone() };
        let client = &client.with_note(access_key_created(&id, user));
        self.write(client, &Command::set_access_key(id.clone(), key)).await?;
        Ok((id, secret))
    }

    /// Deletes an access key.
    ///
    /// # Errors
    /// If there is no access key with this id.
    pub async fn delete_access_key(&self, client: &Client, id: &str) -> Result<(), DynamoDbError> {
        let user = self.access_key(client, id).await?.map(|key| key.user).unwrap_or_default();
        let client = &client.with_note(access_key_deleted(id, &user));
        self.write(client, &Command::remove_access_key(id.to_owned())).await?;
        Ok(())
    }

    /// The ids of all access keys, with their users.
    ///
    /// # Errors
    /// See [`Reads::log_barrier`](quorate_member::Reads::log_barrier).
    pub async fn access_keys(&self, client: &Client) -> Result<Vec<(String, String)>, Error> {
        self.member.reads.log_barrier(client.worker()).await?;
        let state = self.member.reads.state().await;
        let keys = state.dynamodb().access_keys();
        Ok(keys.map(|(id, key)| (id.to_owned(), key.user.clone())).collect())
    }
}

/// The note that records the creation of the access key `id`.
fn access_key_created(id: &str, user: &str) -> Note {
    note("CreateAccessKey", "created an access key", id, user)
}

/// The note that records the deletion of the access key `id`.
fn access_key_deleted(id: &str, user: &str) -> Note {
    note("DeleteAccessKey", "deleted an access key", id, user)
}

fn note(operation: &str, message: &'static str, id: &str, user: &str) -> Note {
    let mut fields = Fields::default();
    // An empty `user` means that no key has this id. Do not log the id then: it might be a secret that an operator
    // has passed by mistake.
    if !user.is_empty() {
        fields.text("user-name", user).text("access-key-id", id);
    }
    Note::new(access_record(Api::DynamoDb, operation, message, fields))
}
