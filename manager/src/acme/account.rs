//! The cluster's account at the authority.

use instant_acme::{Account, Key};
use rustls::pki_types::PrivatePkcs8KeyDer;
use swarmlet_core::command::Command;
use swarmlet_core::model::{AcmeAccount, AcmeAuthority, Content, Version};
use swarmlet_core::state::State;
use tokio::sync::Mutex;

use super::error::AcmeError;
use super::http::Http;

/// The account as the authority knows it, shared by all jobs.
#[derive(Default)]
pub(super) struct Login(Mutex<Option<(Version, Account)>>);

impl Login {
    /// Registers the key. An authority that knows the key returns its account, so every leader gets the same one.
    pub(super) async fn get(&self, stored: &AcmeAccount) -> Result<Account, AcmeError> {
        let mut known = self.0.lock().await;
        if let Some((_, account)) = known
            .as_ref()
            .filter(|(version, _)| *version == stored.version)
        {
            return Ok(account.clone());
        }
        let der = PrivatePkcs8KeyDer::from(stored.key.0.clone());
        let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
        let builder = Account::builder_with_http(Box::new(Http::new(&stored.authority)?));
        let (account, _) = builder
            .create_from_key(key, stored.authority.directory.clone())
            .await?;
        *known = Some((stored.version, account.clone()));
        Ok(account)
    }

    /// Makes the next job start from the directory: the authority's URLs or the host's roots may have changed.
    pub(super) fn forget(&self) {
        // If the lock is taken, another job does just this.
        if let Ok(mut known) = self.0.try_lock() {
            *known = None;
        }
    }
}

/// The command that chooses an authority. The cluster keeps its key, and with it its account at each authority.
pub(crate) fn account_at(state: &State, authority: AcmeAuthority) -> Result<Command, AcmeError> {
    let (version, key) = match state.acme_account() {
        Some(account) => (account.version, account.key.clone()),
        None => {
            let (_, key) = Key::generate_pkcs8()?;
            (Version::default(), Content(key.secret_pkcs8_der().to_vec()))
        }
    };
    Ok(Command::SetAcmeAccount(Box::new(AcmeAccount {
        version,
        authority,
        key,
    })))
}

/// Reads the authority's directory, without creating an account.
pub(crate) async fn check(authority: &AcmeAuthority) -> Result<(), AcmeError> {
    let builder = Account::builder_with_http(Box::new(Http::new(authority)?));
    let (_, key) = Key::generate_pkcs8()?;
    builder
        .from_parts(String::new(), key, authority.directory.clone())
        .await?;
    Ok(())
}
