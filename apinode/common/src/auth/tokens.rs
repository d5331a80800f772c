//! Signs the transaction tokens and resume tokens of gRPC clients.
//!
//! Asking for the outcome of an open transaction aborts it, and transaction IDs are sequential. A token therefore ends with an
//! HMAC of its contents and its user.
//!
//! The key is a column default of the empty, hidden table [`TOKEN_KEY_TABLE`]. The catalog makes its creation atomic and durable,
//! and delivers it to every API node even while the data nodes are full or down.

use std::{
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use prost::bytes::Bytes;
use ring::{
    hmac,
    rand::{SecureRandom, SystemRandom},
};
use tonic::{Status, metadata::MetadataValue};
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::{
    request::{Answer, CatalogVersion, Request},
    tables::TOKEN_KEY_TABLE,
};
use twofold_proto::{
    catalog::{Column, Table, schema::ColumnType},
    error::{Error, ErrorClass, ErrorCode},
    failure::TransactionToken,
    message::CatalogChange,
    row::value::Value,
};
use twofold_sql_accounts::account::Account;
use twofold_stream::subscription::ResumeToken;

/// The trailing metadata that carries a token.
pub const METADATA: &str = "twofold-token-bin";
/// Separates the signatures of resume tokens from those of transaction tokens.
const RESUME_CONTEXT: &str = "change stream resume token ";
const KEY_BYTES: usize = 32;
const RETRY_WAIT: Duration = Duration::from_millis(50);

/// Cryptographically secure random bytes.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the operating system provides random numbers");
    bytes
}

/// The signing key. Until [`TokenKey::load`] finds the cluster's key, it is a random key private to this process.
#[derive(Clone, Debug)]
pub struct TokenKey(Arc<RwLock<hmac::Key>>);

impl Default for TokenKey {
    fn default() -> TokenKey {
        TokenKey(Arc::new(RwLock::new(hmac::Key::new(hmac::HMAC_SHA256, &random::<KEY_BYTES>()))))
    }
}

impl TokenKey {
    /// Loads the cluster's key, creating it if there is none. Returns the catalog version that it looked at.
    pub async fn load(&self, handle: &Handle) -> CatalogVersion {
        loop {
            let tables = handle.tables().newest();
            if let Some(key) = tables.token_key() {
                *self.0.write().unwrap_or_else(PoisonError::into_inner) =
                    hmac::Key::new(hmac::HMAC_SHA256, key);
                return tables.version;
            }
            let create = Request::Change(CatalogChange::CreateTable(key_table()).into());
            if let Answer::Failed(failure) = handle.submit(create).await
                && failure.error.code != ErrorCode::TableExists
            {
                let error = failure.error;
                tracing::warn!(
                    "cannot create `{TOKEN_KEY_TABLE}`, so other API nodes will reject this node's transaction tokens: {error}"
                );
                // With a full catalog the node must still serve, or nobody could drop a table.
                if error.code == ErrorCode::TooMany || error.code.class() == ErrorClass::Permanent {
                    return tables.version;
                }
            }
            tokio::time::sleep(RETRY_WAIT).await;
        }
    }

    /// Reloads the key after every catalog change, because a reinitialized cluster needs a new one.
    pub async fn follow(self, handle: Handle) {
        loop {
            let version = self.load(&handle).await;
            handle.tables().wait_for(version.next()).await;
        }
    }

    /// The signer for an account. `id` distinguishes it from dropped accounts of the same name.
    pub(crate) fn signer(&self, account: &Account, id: u64) -> Signer {
        let mut owner = id.to_le_bytes().to_vec();
        for part in [&account.user, &account.host] {
            owner.extend((part.len() as u32).to_le_bytes());
            owner.extend(part.as_bytes());
        }
        Signer { key: self.clone(), owner, accepts_unsigned: false }
    }
}

fn key_table() -> Table {
    let secret = Column::new("secret", ColumnType::Binary { max_bytes: KEY_BYTES as u32 })
        .with_default(Value::Binary(random::<KEY_BYTES>().to_vec().into()));
    Table::new(TOKEN_KEY_TABLE, vec![Column::new("id", ColumnType::U8), secret], vec![0])
}

/// Signs and verifies the tokens of one account.
#[derive(Debug)]
pub struct Signer {
    key: TokenKey,
    owner: Vec<u8>,
    accepts_unsigned: bool,
}

impl Signer {
    /// Also accepts the unsigned tokens of native clients, for a caller that is trusted as they are.
    pub fn trusting(self) -> Signer {
        Signer { accepts_unsigned: true, ..self }
    }

    /// Appends the signature to an encoded token. An empty field stays empty.
    pub fn sign(&self, token: &mut Bytes) {
        if token.is_empty() {
            return;
        }
        let mut context = hmac::Context::with_key(&self.key.0.read().unwrap_or_else(PoisonError::into_inner));
        context.update(&self.owner);
        context.update(token);
        *token = [&token[..], context.sign().as_ref()].concat().into();
    }

    /// Signs the token in an error's metadata, if there is one.
    pub fn sign_status(&self, mut status: Status) -> Status {
        if let Some(mut token) = status.metadata().get_bin(METADATA).and_then(|token| token.to_bytes().ok()) {
            self.sign(&mut token);
            status.metadata_mut().insert_bin(METADATA, MetadataValue::from_bytes(&token));
        }
        status
    }

    /// The signed text of a resume token. A forged token could pair an old catalog with a new epoch, and so reveal a table under
    /// its former name. The signature names no account, so that a consumer can move to another one.
    pub fn sign_resume_token(&self, token: ResumeToken) -> String {
        let key = self.key.0.read().unwrap_or_else(PoisonError::into_inner);
        let signature = hmac::sign(&key, format!("{RESUME_CONTEXT}{token}").as_bytes());
        format!("{token}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }

    /// Decodes a resume token that an API node of this cluster has issued.
    pub fn verify_resume_token(&self, text: &str) -> Result<ResumeToken, Error> {
        let token: ResumeToken = text.parse()?;
        let key = self.key.0.read().unwrap_or_else(PoisonError::into_inner);
        let is_valid = text.split_once('.').map_or(self.accepts_unsigned, |(_, signature)| {
            let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
            hmac::verify(&key, format!("{RESUME_CONTEXT}{token}").as_bytes(), &signature).is_ok()
        });
        let text = "invalid resume token: it is damaged, or was not issued by an API node of this cluster";
        is_valid.then_some(token).ok_or_else(|| Error::new(ErrorCode::Malformed, text))
    }

    /// Decodes a token that was issued to this account.
    ///
    /// # Errors
    /// [`ErrorCode::Malformed`] if it is not a token; [`ErrorCode::AccessDenied`] if its signature is wrong or missing.
    pub fn verify(&self, bytes: &[u8]) -> Result<TransactionToken, Error> {
        let token = TransactionToken::decode(bytes)?;
        let unsigned = token.encode();
        let key = self.key.0.read().unwrap_or_else(PoisonError::into_inner);
        let is_valid = match bytes.strip_prefix(&unsigned[..]) {
            Some([]) => self.accepts_unsigned,
            Some(signature) => hmac::verify(&key, &[&self.owner[..], &unsigned].concat(), signature).is_ok(),
            None => false,
        };
        let denied =
            || Error::new(ErrorCode::AccessDenied, "the transaction token was not issued to this user");
        is_valid.then_some(token).ok_or_else(denied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_of_an_error_is_valid_only_unchanged_and_for_its_account() {
        let (key, ann) = (TokenKey::default(), Account::new("ann", "%"));
        let (signer, token) = (key.signer(&ann, 1), TransactionToken::default());
        let mut status = Status::unknown("");
        status.metadata_mut().insert_bin(METADATA, MetadataValue::from_bytes(&token.encode()));
        let signed = signer.sign_status(status).metadata().get_bin(METADATA).unwrap().to_bytes().unwrap();
        assert_eq!(signer.verify(&signed).unwrap(), token);
        assert_eq!(TransactionToken::decode(&signed).unwrap(), token, "native clients can use it");
        for other in [
            key.signer(&ann, 2),
            key.signer(&Account::new("an", "n%"), 1),
            TokenKey::default().signer(&ann, 1),
        ] {
            assert_eq!(other.trusting().verify(&signed).unwrap_err().code, ErrorCode::AccessDenied);
        }
        let mut forged = TransactionToken { commit_number: 1, ..token }.encode();
        forged.extend(&signed[token.encode().len()..]);
        assert_eq!(signer.verify(&forged).unwrap_err().code, ErrorCode::AccessDenied);
        assert!((0..signed.len()).all(|length| signer.verify(&signed[..length]).is_err()));
        assert_eq!(signer.trusting().verify(&token.encode()).unwrap(), token);
    }
}
