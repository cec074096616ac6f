//! One attempt for one name.
//!
//! The job reads from the authority how far an order is, and takes the next step (RFC 8555, 7.1.6). A new order and one
//! of an earlier leader therefore take the same path.
//!
//! ```text
//! pending ── all balancers have the challenge: validate ──▶ ready ── finalize ──▶ processing ──▶ valid: download
//!    └──────────────────────────────▶ invalid ◀───────────────┴───────────────────────┘
//! ```
//!
//! The status does not tell whether a step was already requested: Let's Encrypt keeps a challenge `pending` while it
//! validates, and refuses a repeated request. A job therefore requests each step once. It cannot know what an earlier
//! job has requested, so it takes the verdict from the order, and not from the answer to its own request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType,
    Identifier, NewOrder, Order, OrderStatus,
};
use swarmlet_core::certificates::{self, Advice, Challenge, Step};
use swarmlet_core::model::{AcmeAccount, AcmeOrder, Certificate, Content, Timestamp, Version};
use swarmlet_proto::server_certificate::Leaf;
use time::OffsetDateTime;
use tokio::time::sleep;

use super::account::Login;
use super::error::{AcmeError, detail, is_conflict};
use super::keys;
use crate::leader::volatile::VolatileState;
use crate::propose;
use crate::raft::Raft;

/// Milliseconds between two questions about an order. Most orders take a few seconds. After a minute, the job makes
/// room for other names, and a later one continues.
const POLL_MS: [u64; 10] = [
    250, 500, 1000, 2000, 3000, 3000, 5000, 10_000, 15_000, 20_000,
];

/// How long to wait for balancers before users are told which ones are missing. A lost node is down long before.
const ACKNOWLEDGE: Duration = Duration::from_secs(20);

/// Time between two looks at the acknowledgements.
const LOOK: Duration = Duration::from_millis(50);

type Result<T> = std::result::Result<T, AcmeError>;

pub(super) struct Job {
    pub(super) raft: Raft,
    pub(super) volatile: Arc<VolatileState>,
    pub(super) login: Arc<Login>,
    pub(super) account: AcmeAccount,
    pub(super) record: Certificate,
}

/// What has become of a job's request for validation.
enum Validation {
    NotRequested,
    Begun,
    /// The refusal counts only if the challenge is still pending afterwards. Otherwise the validation that an earlier
    /// job requested has ended just before this request.
    Refused(String),
}

impl Job {
    pub(super) async fn run(mut self, step: Step) {
        if let Err(error) = self.take(step).await {
            tracing::debug!(name = self.record.name, %error, "the result of an attempt was not written");
        }
    }

    async fn take(&mut self, step: Step) -> Result<()> {
        // A new leader may not have applied the order of its predecessor yet.
        if self.stored().await? != self.record {
            return Err(AcmeError::Outdated);
        }
        let name = self.record.name.clone();
        match step {
            Step::Obtain => match self.obtain().await {
                Ok(()) => tracing::info!(name, "certificate obtained"),
                Err(AcmeError::Outdated) => return Err(AcmeError::Outdated),
                Err(error) => {
                    tracing::warn!(name, %error, "cannot obtain a certificate");
                    self.login.forget();
                    let now = self.raft.now();
                    if let AcmeError::NotValidated { challenge, detail } = &error {
                        self.record
                            .not_validated(&self.raft.state(), *challenge, detail, now);
                    } else {
                        self.record.failed(error.setback(), &error.to_string(), now);
                    }
                }
            },
            Step::AskForRenewal => {
                let advice = self.advice().await.unwrap_or_else(|error| {
                    tracing::warn!(name, %error, "no renewal information; the planned time stays");
                    None
                });
                self.record.advised(advice, self.raft.now());
            }
        }
        self.write().await
    }

    async fn obtain(&mut self) -> Result<()> {
        let account = self.login.get(&self.account).await?;
        if self.record.order.is_none() {
            self.record.order = Some(self.place(&account).await?);
            self.write().await?;
        }
        let stored = self.record.order.clone().ok_or(AcmeError::Outdated)?;
        let (mut validation, mut is_finalized) = (Validation::NotRequested, false);
        for pause_ms in POLL_MS {
            let mut order = account.order(stored.url.clone()).await?;
            match order.state().status {
                OrderStatus::Pending => {
                    validation = self.validate(&mut order, &stored, validation).await?;
                }
                // Let's Encrypt fails an order that is finalized twice, and a replica may still call it ready.
                OrderStatus::Ready if !is_finalized => {
                    let request = keys::request(&self.record.name, &stored.key)?;
                    order.finalize_csr(&request).await?;
                    is_finalized = true;
                }
                OrderStatus::Ready | OrderStatus::Processing | OrderStatus::Valid => {}
                OrderStatus::Invalid => {
                    return Err(verdict(&mut order, &stored).await);
                }
            }
            if order.state().status == OrderStatus::Valid {
                return self.download(&mut order, &stored).await;
            }
            sleep(Duration::from_millis(pause_ms)).await;
        }
        Err(AcmeError::Slow)
    }

    /// Places an order, and prepares the answer to its challenge.
    async fn place(&self, account: &Account) -> Result<AcmeOrder> {
        let mut order = self.new_order(account).await?;
        let (mut challenge, mut key_authorization) = (Content::default(), String::new());
        let mut authorizations = order.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && authorization.status == AuthorizationStatus::Pending
        {
            let is_offered = |kind: &&Challenge| {
                authorization
                    .challenges
                    .iter()
                    .any(|offer| offer.r#type == challenge_type(**kind))
            };
            let usable = certificates::challenges(&self.raft.state(), &self.record);
            let kind = *usable
                .iter()
                .find(is_offered)
                .ok_or(AcmeError::NoChallenge)?;
            let offered = authorization.challenge(challenge_type(kind));
            let proof = offered.ok_or(AcmeError::NoChallenge)?.key_authorization();
            match kind {
                Challenge::TlsAlpn => {
                    challenge = keys::challenge(&self.record.name, proof.digest().as_ref())?
                }
                Challenge::Http => key_authorization = proof.as_str().to_owned(),
            }
        }
        Ok(AcmeOrder {
            url: order.url().to_owned(),
            key: keys::new_key()?,
            challenge,
            key_authorization,
            shown: Version::default(),
        })
    }

    /// A renewal names the certificate that it replaces, which exempts it from rate limits. Authorities refuse this if
    /// they have no renewal information, or if a lost order has named the same one.
    async fn new_order(&self, account: &Account) -> Result<Order> {
        let names = [Identifier::Dns(self.record.name.clone())];
        if let Some(replaced) = self.present() {
            let renewal = NewOrder::new(&names).replaces(replaced);
            match account.new_order(&renewal).await.map_err(AcmeError::from) {
                Err(
                    error @ (AcmeError::Refused(_)
                    | AcmeError::NotFound(_)
                    | AcmeError::Protocol(_)),
                ) => {
                    tracing::debug!(name = self.record.name, %error, "ordering without `replaces`");
                }
                result => return result,
            }
        }
        Ok(account.new_order(&NewOrder::new(&names)).await?)
    }

    /// Asks the authority to validate the name, unless it does so already.
    async fn validate(
        &self,
        order: &mut Order,
        stored: &AcmeOrder,
        before: Validation,
    ) -> Result<Validation> {
        if matches!(before, Validation::Begun) {
            return Ok(before);
        }
        let mut authorizations = order.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) =
                authorization.challenge(challenge_type(stored.challenge_kind()))
            && challenge.status == ChallengeStatus::Pending
        {
            if let Validation::Refused(reason) = before {
                return Err(AcmeError::Refused(reason));
            }
            self.until_acknowledged(stored).await?;
            if let Err(error) = challenge.set_ready().await
                && !is_conflict(&error)
            {
                return match error.into() {
                    AcmeError::Refused(reason) => Ok(Validation::Refused(reason)),
                    other => Err(other),
                };
            }
        }
        Ok(Validation::Begun)
    }

    async fn until_acknowledged(&self, order: &AcmeOrder) -> Result<()> {
        let begun = Instant::now();
        loop {
            let state = self.raft.state();
            // The challenge leaves the table with the order, and balancers acknowledge that table as well.
            if state.certificate(&self.record.name) != Some(&self.record) {
                return Err(AcmeError::Outdated);
            }
            let awaited = certificates::awaited(&state, &self.volatile.acks(Instant::now()), order);
            let Some(node) = awaited.first() else {
                return Ok(());
            };
            if begun.elapsed() > ACKNOWLEDGE {
                return Err(AcmeError::NotAcknowledged(
                    node.description.hostname.clone(),
                ));
            }
            sleep(LOOK).await;
        }
    }

    async fn download(&mut self, order: &mut Order, stored: &AcmeOrder) -> Result<()> {
        let chain = order.certificate().await?.ok_or(AcmeError::Slow)?;
        let pem = [&stored.key.0, chain.as_bytes()].concat();
        let (leaf, now) = (Leaf::read(&pem)?, self.raft.now());
        leaf.check(std::slice::from_ref(&self.record.name), now)?;
        self.record.obtained(
            Content(pem),
            &self.account.authority.directory,
            leaf.valid,
            now,
        );
        Ok(())
    }

    /// Asks when to renew; `None` if the authority does not support this.
    async fn advice(&self) -> Result<Option<Advice>> {
        let Some(present) = self.present() else {
            return Ok(None);
        };
        let account = self.login.get(&self.account).await?;
        let (info, valid_for) = match account.renewal_info(&present).await {
            Err(instant_acme::Error::Unsupported(_)) => return Ok(None),
            answer => answer?,
        };
        let time =
            |at: OffsetDateTime| Timestamp(u64::try_from(at.unix_timestamp()).unwrap_or(0) * 1000);
        let window = time(info.suggested_window.start)..time(info.suggested_window.end);
        Ok(Some(Advice { window, valid_for }))
    }

    /// The authority's identifier of the present certificate, if it has issued it.
    fn present(&self) -> Option<CertificateIdentifier<'static>> {
        let issued = self.record.issued.as_ref();
        let issued =
            issued.filter(|issued| issued.directory == self.account.authority.directory)?;
        let leaf = Leaf::read(&issued.pem.0).ok()?;
        CertificateIdentifier::try_from(&leaf.der).ok()
    }

    /// Writes the record, and reads what `apply` has filled in.
    async fn write(&mut self) -> Result<()> {
        let command = certificates::put(self.record.clone(), &self.account);
        propose::one(&self.raft, command)
            .await
            .map_err(|_| AcmeError::Outdated)?;
        self.record = self.stored().await?;
        Ok(())
    }

    async fn stored(&self) -> Result<Certificate> {
        let state = self.raft.linearizable().await.ok();
        let state = state.filter(|state| state.acme_account() == Some(&self.account));
        let state = state.ok_or(AcmeError::Outdated)?;
        Ok(certificates::record(&state, &self.record.name))
    }
}

fn challenge_type(challenge: Challenge) -> ChallengeType {
    match challenge {
        Challenge::TlsAlpn => ChallengeType::TlsAlpn01,
        Challenge::Http => ChallengeType::Http01,
    }
}

/// Why an order is invalid. The challenge usually has the better explanation.
async fn verdict(order: &mut Order, stored: &AcmeOrder) -> AcmeError {
    let mut authorizations = order.authorizations();
    if let Some(Ok(authorization)) = authorizations.next().await
        && let Some(problem) = authorization
            .challenges
            .iter()
            .find_map(|one| one.error.as_ref())
    {
        return AcmeError::NotValidated {
            detail: detail(problem),
            challenge: stored.challenge_kind(),
        };
    }
    let problem = order.state().error.as_ref();
    AcmeError::Refused(
        problem.map_or_else(|| "the certificate request has expired".to_owned(), detail),
    )
}
