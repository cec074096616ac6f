//! `certificate ls/renew/authority`, and the wait for the certificates of a changed service.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use swarmlet_core::model::{AcmeAuthority, PortTls};
use swarmlet_core::verdict::Report;
use swarmlet_proto::v1;

use super::Failures;
use crate::args::{AuthorityArgs, CertificateCommand, RenewArgs, WaitFlags};
use crate::client::{Client, ClientError, call};
use crate::output::{CertificateRow, Style, certificate_rows, list, print, urls};
use crate::progress::{Failed, Interrupted};
use crate::waiting::{self, Wait};

/// How long to wait for orders. One takes a few seconds, and they continue without the command.
const PATIENCE: Duration = Duration::from_secs(90);

/// Time between two questions about them.
const POLL: Duration = Duration::from_millis(300);

/// Runs a `certificate` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: CertificateCommand, client: &Client) -> Result<()> {
    match command {
        CertificateCommand::Ls(flags) => {
            let rows = certificate_rows(read(client).await?);
            Ok(print(&list(&rows, Style::of(&flags))?)?)
        }
        CertificateCommand::Renew(args) => renew(&args, client).await,
        CertificateCommand::Authority(args) => authority(args, client).await,
    }
}

/// Waits for the first certificates of a service, and says where it answers.
///
/// # Errors
/// A name has no certificate, or the cluster cannot be reached. The change stays, because DNS is often set later.
pub(super) async fn follow(report: &Report, flags: &WaitFlags, client: &Client) -> Result<()> {
    let served = || report.ports.iter().filter(|port| port.has_tls);
    if served().next().is_none() {
        return Ok(());
    }
    let service = client.service(&report.progress.name).await?;
    let verb = if service.failed_requests.outage.is_some() {
        "is published"
    } else {
        "responds"
    };
    let mut spec = service.spec;
    spec.ports
        .retain(|port| served().any(|one| one.published == port.published));
    let names: BTreeSet<String> = spec.tls().flat_map(|tls| tls.names.clone()).collect();
    let patience = flags.wait_timeout.unwrap_or(PATIENCE);
    let is_awaited = |row: &CertificateRow| row.ordering && !row.valid;
    let mut missing = Vec::new();
    for row in settled(&names, is_awaited, patience, client).await? {
        match row.problem() {
            Some(problem) if row.valid => eprintln!("warning: {problem}"),
            problem => missing.extend(problem),
        }
        if row.valid && !flags.quiet {
            eprintln!(
                "Service  {}  {verb} at {}",
                spec.name,
                urls(&spec.ports, &row.name)
            );
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let reason = missing.remove(0);
    missing.push(format!(
        "The change of service {} is in effect, and HTTPS begins once it has the certificate.",
        spec.name
    ));
    bail!(Failed {
        reason,
        advice: missing
    })
}

async fn renew(args: &RenewArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    let mut names = BTreeSet::new();
    for name in args.names.iter().map(|name| PortTls::normal_name(name)) {
        let request = v1::RenewCertificateRequest { name: name.clone() };
        match call(client.control().renew_certificate(request)).await {
            Ok(_) if args.detach => print(&format!("{name}\n"))?,
            Ok(_) => drop(names.insert(name)),
            Err(error) => failures.note(&error),
        }
    }
    for row in settled(&names, |row| row.ordering, PATIENCE, client).await? {
        match row.problem() {
            Some(problem) => failures.note(&problem),
            None if row.ordering => failures.note(&row.unfinished()),
            None => print(&format!("{}\n", row.name))?,
        }
    }
    failures.result()
}

async fn authority(args: AuthorityArgs, client: &Client) -> Result<()> {
    if let Some(given) = args.directory {
        let directory = match given.as_str() {
            "letsencrypt" => AcmeAuthority::LETS_ENCRYPT.to_owned(),
            "letsencrypt-staging" => AcmeAuthority::LETS_ENCRYPT_STAGING.to_owned(),
            _ => given,
        };
        let roots = args.roots.map(|path| {
            let text = crate::small_file::text(&path);
            // An empty file must be refused like any other without a certificate, and not mean "no file".
            text.map(|text| text + "\n")
                .with_context(|| format!("cannot read {}", path.display()))
        });
        let roots = roots.transpose()?.unwrap_or_default();
        let request = v1::SetAuthorityRequest {
            authority: Some(v1::AcmeAuthority { directory, roots }),
            replace: args.replace,
        };
        call(client.control().set_authority(request)).await?;
    }
    Ok(print(&format!("{}\n", read(client).await?.directory))?)
}

/// The certificates of some names, once none is awaited or the time is over.
async fn settled(
    names: &BTreeSet<String>,
    is_awaited: fn(&CertificateRow) -> bool,
    patience: Duration,
    client: &Client,
) -> Result<Vec<CertificateRow>> {
    let begun = Instant::now();
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    let mut is_told = waiting::is_quiet();
    let wait = Wait::at_most(patience, "certificates");
    loop {
        let mut rows = certificate_rows(read(client).await?);
        rows.retain(|row| names.contains(&row.name));
        let Some(awaited) = rows
            .iter()
            .find(|row| is_awaited(row))
            .filter(|_| begun.elapsed() < patience)
        else {
            return Ok(rows);
        };
        wait.is_for(format!("the certificate of {}", awaited.name));
        if !std::mem::replace(&mut is_told, true) {
            eprintln!("Waiting for the certificate of {}", awaited.name);
        }
        if tokio::time::timeout(POLL, &mut interrupted).await.is_ok() {
            return Err(Interrupted::after_saying(
                "The order continues: to see its result, run `swarmlet certificate ls`",
            ));
        }
    }
}

async fn read(client: &Client) -> Result<v1::ListCertificatesResponse, ClientError> {
    call(
        client
            .control()
            .list_certificates(v1::ListCertificatesRequest {}),
    )
    .await
}
