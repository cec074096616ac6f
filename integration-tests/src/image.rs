//! Container images: most contain only a static binary, others contain Debian's programs.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Write,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};

use crate::{binary::stripped_swarmlet_binary, packages};

/// Flags for a health check of `whoami` by its node. It detects failures quickly: two failed checks
/// remove a container from the balancers.
pub const WHOAMI_CHECK: [&str; 5] = [
    "--check-http=/health",
    "--check-interval=300ms",
    "--check-timeout=2s",
    "--check-rise=1",
    "--check-fall=2",
];

/// What the image [`servers`](Image::servers) contains. `install-prerequisites` installs them.
const SERVERS: [&str; 6] = [
    "base-files",
    "busybox-static",
    "dash",
    "libc-bin",
    "nginx",
    "postgresql",
];

/// What entrypoints, dumps and their loads use in the official images of databases.
const SHELL_TOOLS: [&str; 6] = ["bash", "coreutils", "diffutils", "grep", "hostname", "sed"];

/// What the image [`programs`](Image::programs) adds. `install-prerequisites long` installs them.
const PROGRAMS: [&str; 10] = [
    "amqp-tools",
    "bash",
    "coreutils",
    "grep",
    "hostname",
    "python3-psycopg2",
    "python3-redis",
    "rabbitmq-server",
    "redis-server",
    "sed",
];

/// Where `install-prerequisites` puts what is not a package of this machine.
const PREREQUISITES: &str = "/var/cache/swarmlet-tests";

/// An image for containers of tests.
#[derive(Clone, Debug)]
pub struct Image {
    /// Name without the tag, which is always `latest`.
    pub name: String,
    content: Content,
    entrypoint: Vec<String>,
    /// Further instructions of a Dockerfile.
    instructions: Vec<String>,
}

#[derive(Clone, Debug)]
enum Content {
    Binary(PathBuf),
    /// Files of this machine, at the same paths.
    Files(BTreeSet<PathBuf>),
    /// A tar archive of the whole root file system.
    Archive(PathBuf),
}

impl Image {
    /// `whoami`, from swarmlet itself: an HTTP server that answers with its host name.
    ///
    /// # Errors
    ///
    /// If swarmlet has not been built.
    pub fn whoami() -> Result<Self> {
        let binary = stripped_swarmlet_binary()?;
        Ok(Self::new("whoami", &binary, &["whoami"]))
    }

    /// An image that runs `binary` with `args`.
    #[must_use]
    pub fn new(name: &str, binary: &Path, args: &[&str]) -> Self {
        let file = binary
            .file_name()
            .unwrap_or(binary.as_os_str())
            .to_string_lossy();
        let entrypoint =
            std::iter::once(format!("/{file}")).chain(args.iter().map(|arg| (*arg).to_owned()));
        Self {
            name: name.to_owned(),
            content: Content::Binary(binary.to_owned()),
            entrypoint: entrypoint.collect(),
            instructions: vec!["EXPOSE 80".to_owned()],
        }
    }

    /// `programs`: the servers PostgreSQL, Redis, RabbitMQ and nginx with their clients, Python with
    /// the modules `psycopg2` and `redis`, and a shell, from the packages that are installed on this
    /// machine. The command of a container says which of them runs, for example `redis-server
    /// --protected-mode no`. The users `postgres`, `redis`, `rabbitmq` and `www-data` exist;
    /// PostgreSQL does not start as root.
    ///
    /// # Errors
    ///
    /// If one of the packages is not installed.
    pub fn programs() -> Result<Self> {
        Self::of_packages("programs", &[&SERVERS[..], &PROGRAMS].concat())
    }

    /// `servers`: the part of [`programs`](Self::programs) that `make test` needs: PostgreSQL, nginx and a shell.
    ///
    /// # Errors
    ///
    /// If one of the packages is not installed.
    pub fn servers() -> Result<Self> {
        Self::of_packages("servers", &SERVERS)
    }

    /// `databases`: [`servers`](Self::servers) with `mariadbd`, Redis, and bash for entrypoints.
    ///
    /// # Errors
    ///
    /// If one of the packages is not installed.
    pub fn databases() -> Result<Self> {
        let mariadb = ["mariadb-client", "mariadb-server-core"];
        let redis = ["redis-server", "redis-tools"];
        Self::of_packages(
            "databases",
            &[&SERVERS[..], &SHELL_TOOLS, &mariadb, &redis].concat(),
        )
    }

    /// The base image of the example `postgres-ha`.
    ///
    /// # Errors
    ///
    /// If it has not been packed.
    pub fn patroni() -> Result<Self> {
        Self::debian_with_patroni(13)
    }

    /// `debian-13`: a minimal Debian of this release with the packages of the example `postgres-ha`, and with BusyBox. Hosts
    /// reach no mirror, so its `apt-get` does nothing.
    ///
    /// # Errors
    ///
    /// If it has not been packed.
    pub fn debian_with_patroni(release: u8) -> Result<Self> {
        Self::packed_debian(&release.to_string())
    }

    /// `debian-RELEASE`: what `install-prerequisites` has packed under that name.
    ///
    /// # Errors
    ///
    /// If it has not been packed.
    pub fn packed_debian(release: &str) -> Result<Self> {
        let home = Path::new(PREREQUISITES).join(format!("debian-{release}"));
        ensure!(
            home.join("packed").exists(),
            "{} is missing: run integration-tests/install-prerequisites long",
            home.display()
        );
        Ok(Self {
            name: format!("debian-{release}"),
            instructions: Vec::new(),
            content: Content::Archive(home.join("root.tar")),
            entrypoint: Vec::new(),
        })
    }

    /// `node`: [`servers`](Self::servers) with Node.js.
    ///
    /// # Errors
    ///
    /// If one of the packages is not installed.
    pub fn node() -> Result<Self> {
        Self::of_packages("node", &[&SERVERS[..], &["nodejs"]].concat())
    }

    /// `postgres`: PostgreSQL, and bash for an entrypoint.
    ///
    /// # Errors
    ///
    /// If one of the packages is not installed.
    pub fn postgres() -> Result<Self> {
        let system = [
            "base-files",
            "busybox-static",
            "dash",
            "libc-bin",
            "postgresql",
        ];
        Self::of_packages("postgres", &[&system[..], &SHELL_TOOLS].concat())
    }

    /// `nginx`: nginx and BusyBox.
    ///
    /// # Errors
    ///
    /// If one of the packages is not installed.
    pub fn nginx() -> Result<Self> {
        Self::without_postgresql("nginx", &["base-files", "busybox-static", "nginx"])
    }

    /// `python`: Python with its PostgreSQL client, and a shell.
    ///
    /// # Errors
    ///
    /// If one of the packages is not installed.
    pub fn python() -> Result<Self> {
        let packages = ["base-files", "busybox-static", "dash", "python3-psycopg2"];
        Self::without_postgresql("python", &packages)
    }

    fn without_postgresql(name: &str, packages: &[&str]) -> Result<Self> {
        Ok(Self {
            name: name.to_owned(),
            instructions: vec!["ENV PATH=/usr/sbin:/usr/bin LANG=C.UTF-8".to_owned()],
            content: Content::Files(packages::files(packages)?),
            entrypoint: Vec::new(),
        })
    }

    fn of_packages(name: &str, packages: &[&str]) -> Result<Self> {
        let files = packages::files(packages)?;
        let postgresql = packages::postgresql(&files)?.display();
        let path = format!("{postgresql}:/usr/lib/rabbitmq/bin:/usr/sbin:/usr/bin");
        Ok(Self {
            name: name.to_owned(),
            instructions: vec![format!("ENV PATH={path} LANG=C.UTF-8")],
            content: Content::Files(files),
            entrypoint: Vec::new(),
        })
    }

    /// The command that containers run.
    pub(crate) fn entrypoint(&self) -> &[String] {
        &self.entrypoint
    }

    /// Writes the root file system as a tar archive, for `docker import`.
    pub(crate) fn write_archive(&self, path: &Path) -> Result<()> {
        self.pack(File::create(path)?)?.sync_data()?;
        Ok(())
    }

    /// The root file system as a tar archive.
    pub(crate) fn archive(&self) -> Result<Vec<u8>> {
        self.pack(Vec::new())
    }

    fn pack<W: Write>(&self, mut into: W) -> Result<W> {
        match &self.content {
            Content::Binary(binary) => self.pack_binary(binary, into),
            Content::Files(files) => packages::pack(files, into),
            Content::Archive(path) => File::open(path)
                .and_then(|mut archive| std::io::copy(&mut archive, &mut into))
                .map(|_| into)
                .map_err(Into::into),
        }
        .with_context(|| format!("cannot pack the image {}", self.name))
    }

    fn pack_binary<W: Write>(&self, path: &Path, into: W) -> Result<W> {
        let failed = || format!("cannot read {}", path.display());
        let mut binary = File::open(path).with_context(failed)?;
        let mut header = tar::Header::new_gnu();
        header.set_size(binary.metadata().with_context(failed)?.len());
        header.set_mode(0o755);
        header.set_cksum();
        let mut archive = tar::Builder::new(into);
        let name = self.entrypoint[0].trim_start_matches('/').to_owned();
        archive.append_data(&mut header, name, &mut binary)?;
        Ok(archive.into_inner()?)
    }

    /// The arguments of `docker` to create the image from an archive on standard input.
    pub(crate) fn import_arguments(&self) -> Result<Vec<String>> {
        ensure!(
            !self.name.contains(':'),
            "an image's name here is without a tag: {}",
            self.name
        );
        let mut instructions = self.instructions.clone();
        if !self.entrypoint.is_empty() {
            let entrypoint = serde_json::to_string(&self.entrypoint)?;
            instructions.push(format!("ENTRYPOINT {entrypoint}"));
        }
        let changes = instructions
            .into_iter()
            .flat_map(|instruction| ["--change".to_owned(), instruction]);
        let image = ["-".to_owned(), format!("{}:latest", self.name)];
        Ok(["import".to_owned()]
            .into_iter()
            .chain(changes)
            .chain(image)
            .collect())
    }
}
