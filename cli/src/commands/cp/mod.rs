//! `cp`: copies files between this computer and a container, over the connection of `exec`.
//!
//! Both paths are inspected first, [`rules`] decides where the copy goes, and one tar archive follows. All of this uses
//! one connection, and so one container.
//!
//! | failure | result |
//! |---|---|
//! | a download is interrupted | no file has changed: [`unpack`] renames the files only when the archive is complete |
//! | an upload is interrupted | the engine keeps what it has unpacked; a second run completes it |
//! | the node sends other names than requested | they never leave the temporary directory |
//! | the manager or the node is too old | an error before anything is copied |

mod connection;
mod pack;
mod rules;
mod unpack;

use std::fs;
use std::io::{self, BufReader, BufWriter, ErrorKind, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use swarmlet_proto::v1::CopyUpload;
use tokio::signal::unix::{SignalKind, signal};

use super::project::name::{self, Prefer};
use crate::args::CpArgs;
use crate::output::bulk::BulkOutput;
use crate::remote::Target;
use crate::waiting::Wait;
use connection::Connection;
use rules::{Direction, Found};

/// `swarmlet cp`.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(args: CpArgs, cluster: &Target) -> Result<ExitCode> {
    let (direction, task, remote) = rules::direction(&args.source, &args.destination)?;
    let client = cluster.connect().await?;
    let mut task = task.to_owned();
    name::complete(vec![&mut task], &args.project, Prefer::Cluster, &client).await?;
    let mut connection = Connection::open(&client, task).await?;
    let place = connection.place();
    let _wait =
        (args.destination != "-").then(|| Wait::open(format!("the copy of {}", args.source)));
    let done = match direction {
        Direction::Download => {
            download(connection, &remote, &args).await?;
            format!("Copied {remote} from {place}")
        }
        Direction::Upload => {
            upload(&mut connection, &remote, &args).await?;
            format!("Copied to {remote} in {place}")
        }
    };
    if !args.quiet {
        eprintln!("{done}");
    }
    Ok(ExitCode::SUCCESS)
}

async fn download(mut connection: Connection, source: &str, args: &CpArgs) -> Result<()> {
    let (path, found) = match args.follow_link {
        true => connection.resolve(source).await?,
        false => (
            source.to_owned(),
            Found::from(&connection.inspect(source).await?),
        ),
    };
    ensure!(
        found != Found::Nothing,
        "{source} does not exist in {}",
        connection.place()
    );
    if args.destination == "-" {
        ensure!(
            !io::stdout().is_terminal(),
            "a tar archive cannot be shown in a terminal: redirect the output"
        );
        let print = |archive| {
            let mut archive = BufReader::with_capacity(connection::PART, archive);
            Ok(io::copy(&mut archive, &mut BulkOutput::new(io::stdout())?).map(drop)?)
        };
        return connection
            .download(path, std::future::pending(), print)
            .await;
    }
    let (destination, existing) = local_destination(&args.destination)?;
    let plan = rules::plan(source, found, &destination, existing)?;
    let (mut interrupt, mut terminate) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    );
    let interrupted = async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let packed_as = rules::last_name(&path).map(str::to_owned);
    let unpack = move |archive| unpack::unpack(archive, packed_as.as_deref(), &plan);
    connection.download(path, interrupted, unpack).await
}

/// Follows a link, so that the copy replaces its target.
fn local_destination(given: &str) -> Result<(String, Found)> {
    let is_link = Path::new(given).is_symlink();
    let (path, metadata) =
        match fs::canonicalize(given).and_then(|path| Ok((path.clone(), path.metadata()?))) {
            Ok(found) => found,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("cannot use {given}"));
            }
            Err(_) if is_link => {
                bail!("{given} is a broken symbolic link: remove it, or specify its target")
            }
            Err(_) => return Ok((given.to_owned(), Found::Nothing)),
        };
    let found = match (metadata.is_dir(), metadata.is_file()) {
        (true, _) => Found::Directory,
        (_, true) => Found::File,
        _ => bail!("{given} is neither a file nor a directory: use - for standard output"),
    };
    Ok((text(path)?, found))
}

async fn upload(connection: &mut Connection, destination: &str, args: &CpArgs) -> Result<()> {
    let (destination, existing) = connection.resolve(destination).await?;
    let to = |directory| CopyUpload {
        directory,
        for_container_user: args.archive,
    };
    let source = &args.source;
    if source == "-" {
        ensure!(
            existing == Found::Directory,
            "{destination} is not a directory: specify a directory to unpack the tar archive into"
        );
        // Each read is passed on at once, because the program that writes the archive may be slow.
        let pass = |mut archive| {
            let mut stdin = BufReader::with_capacity(connection::PART, io::stdin().lock());
            Ok(io::copy(&mut stdin, &mut archive).map(drop)?)
        };
        return connection.upload(to(destination), pass).await;
    }
    let path = match args.follow_link {
        true => fs::canonicalize(source),
        false => Ok(PathBuf::from(source)),
    };
    let found = path.and_then(|path| Ok((path.symlink_metadata()?.is_dir(), path)));
    let (is_directory, path) = found.with_context(|| format!("cannot read {source}"))?;
    let found = if is_directory {
        Found::Directory
    } else {
        Found::File
    };
    // Only the absolute path has the name of `..`.
    let absolute = text(std::env::current_dir()?.join(source))?;
    let plan = rules::plan(&absolute, found, &destination, existing)?;
    let (directory, parent) = connection.resolve(&plan.directory).await?;
    ensure!(
        parent == Found::Directory,
        "the directory {directory} does not exist in {}",
        connection.place()
    );
    let pack = move |archive| {
        pack::pack(
            &path,
            plan.name.as_deref(),
            BufWriter::with_capacity(connection::PART, archive),
        )
    };
    connection.upload(to(directory), pack).await
}

fn text(path: PathBuf) -> Result<String> {
    let text = path.into_os_string().into_string();
    text.map_err(|path| anyhow::anyhow!("the path {path:?} is not valid UTF-8"))
}
