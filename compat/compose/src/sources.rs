//! Finds and reads the Compose files and `.env`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::dotenv;
use crate::encoding::decode;
use crate::message::{Log, Position};
use crate::paths::{Found, clean};
use crate::variables::{Values, Variables};

/// Reads what is at a path of the user's machine. Files that are too large for a stack may be an error of the kind
/// `FileTooLarge`.
pub type ReadFile<'a> = dyn Fn(&Path) -> io::Result<Found> + 'a;

/// The files that Compose finds without `-f`. The first one that exists counts.
const DEFAULT_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// The first of these is merged into the file that was found, however that one is named.
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Which files to read, and how.
#[derive(Debug, Clone, Default)]
pub struct Source {
    /// The absolute path of the current directory.
    pub directory: PathBuf,
    /// The Compose files. Later files change earlier ones. If empty, the files are those that `docker compose` finds:
    /// the list in `COMPOSE_FILE`, or `compose.yaml` and its override file, in the directory or in one above it.
    pub files: Vec<PathBuf>,
    /// Whether to skip an implicit override file.
    pub skips_override: bool,
    /// The directory of `.env`, to which paths in the files are relative. `None` means that of the first file.
    pub base: Option<PathBuf>,
    /// The files with variables that replace `.env`. Later files win. If empty, `COMPOSE_ENV_FILES` may list them.
    pub env_files: Vec<PathBuf>,
    /// The stack's name. `None` takes it from the file's key `name`, or from the directory.
    pub name: Option<String>,
    /// The active profiles; `*` activates all.
    pub profiles: Vec<String>,
    /// The environment for variables in the files. The variables of `.env` are added to it.
    pub environment: BTreeMap<String, String>,
}

/// The Compose files of a stack, and the variables for them.
#[derive(Debug)]
pub(crate) struct Files {
    /// Each file as the caller named it, with its content.
    pub(crate) texts: Vec<(Arc<str>, String)>,
    /// The directory to which paths are relative.
    pub(crate) directory: PathBuf,
    pub(crate) variables: Variables,
    /// Whether the second file is an implicit override file.
    pub(crate) has_found_override: bool,
}

/// Reads files of the user's machine. Its methods return `None` after an error, which is in the log.
pub(crate) struct Reader<'a> {
    pub(crate) source: &'a Source,
    pub(crate) read: &'a ReadFile<'a>,
    pub(crate) log: &'a Log,
}

impl Reader<'_> {
    pub(crate) fn files(&self) -> Option<Files> {
        let source = self.source;
        let mut variables = Variables {
            values: source.environment.clone(),
        };
        let mut env_files = source.env_files.clone();
        if env_files.is_empty() {
            env_files = list(variables.get("COMPOSE_ENV_FILES"), ",");
        }
        self.add_env_files(&env_files, &mut variables)?;
        // Without named files, the current directory's `.env` may name them. It then wins over the one next to them.
        let starts_here = env_files.is_empty() && source.files.is_empty();
        if starts_here {
            self.add_dotenv(&source.directory, &mut variables)?;
        }
        let named = self.named_files(&variables);
        let is_searched = named.is_empty();
        let files = if is_searched {
            self.found_files()
        } else {
            self.required(named)
        }?;
        let has_found_override = is_searched && files.len() > 1;
        let base = source.base.clone().or_else(|| {
            let first = source.directory.join(&files.first()?.0);
            first.parent().map(Path::to_owned)
        });
        let directory = clean(&base?);
        let is_read = starts_here && directory == source.directory;
        if env_files.is_empty() && !is_read {
            self.add_dotenv(&directory, &mut variables)?;
        }
        let texts = files.into_iter().map(|(path, text)| (shown(&path), text));
        Some(Files {
            texts: texts.collect(),
            directory,
            variables,
            has_found_override,
        })
    }

    /// Adds the variables of a directory's `.env` that are not set yet.
    pub(crate) fn add_dotenv(&self, directory: &Path, variables: &mut Variables) -> Option<()> {
        let path = directory.join(".env");
        let file = self.optional(&path)?.map(|text| (self.short(&path), text));
        self.add(file.as_slice(), variables);
        Some(())
    }

    /// Adds the variables of files that are not set yet. Later files win over earlier ones.
    pub(crate) fn add_env_files(&self, paths: &[PathBuf], variables: &mut Variables) -> Option<()> {
        // It is the usual way to ask for no variables.
        let paths = paths
            .iter()
            .filter(|path| path.as_path() != Path::new("/dev/null"));
        let files = self.required(paths.map(|path| self.short(path)).collect())?;
        self.add(&files, variables);
        Some(())
    }

    pub(crate) fn text(&self, path: &Path) -> io::Result<String> {
        let text = decode(&content((self.read)(path))?);
        let (mut files, name) = (self.log.files.borrow_mut(), self.shown(path));
        if !files.contains(&name) {
            files.push(name);
        }
        Ok(text)
    }

    /// The name of a file in messages.
    pub(crate) fn shown(&self, path: &Path) -> Arc<str> {
        shown(&self.short(path))
    }

    fn add(&self, files: &[(PathBuf, String)], variables: &mut Variables) {
        let mut found = Values::new();
        for (path, text) in files {
            dotenv::parse(
                &shown(path),
                text,
                &[&variables.values],
                &mut found,
                &mut BTreeSet::new(),
                self.log,
            );
        }
        for (name, value) in found {
            variables.values.entry(name).or_insert(value);
        }
    }

    /// The files that the caller or `COMPOSE_FILE` names.
    fn named_files(&self, variables: &Variables) -> Vec<PathBuf> {
        if !self.source.files.is_empty() {
            return self.source.files.clone();
        }
        let separator = variables.get("COMPOSE_PATH_SEPARATOR");
        let separator = separator.filter(|text| !text.is_empty()).unwrap_or(":");
        list(variables.get("COMPOSE_FILE"), separator)
    }

    /// The files that Compose finds.
    fn found_files(&self) -> Option<Vec<(PathBuf, String)>> {
        for directory in self.source.directory.ancestors() {
            if let Some(first) = self.first_of(directory, &DEFAULT_FILES)? {
                let further = self.first_of(directory, &OVERRIDE_FILES)?;
                let further = further.filter(|_| !self.source.skips_override);
                return Some([first].into_iter().chain(further).collect());
            }
        }
        let text = "no compose.yaml in this directory or above it: specify a file with -c";
        let at = Position::whole_file(shown(&self.source.directory));
        self.log.error(&at, "", text);
        None
    }

    /// Reads the first file that exists, and warns about the others.
    fn first_of(&self, directory: &Path, names: &[&str]) -> Option<Option<(PathBuf, String)>> {
        for (index, name) in names.iter().enumerate() {
            let Some(text) = self.optional(&directory.join(name))? else {
                continue;
            };
            for other in names[index + 1..].iter().map(|other| directory.join(other)) {
                if content((self.read)(&other)).is_ok() {
                    let text =
                        format!("the file is not read, because {name} exists: remove one of them");
                    self.log
                        .warn(&Position::whole_file(self.shown(&other)), "", text);
                }
            }
            return Some(Some((self.short(&directory.join(name)), text)));
        }
        Some(None)
    }

    /// Reads files that must exist, and reports all that cannot be read.
    fn required(&self, paths: Vec<PathBuf>) -> Option<Vec<(PathBuf, String)>> {
        let mut bytes = 0;
        let read = |path: PathBuf| {
            // A list may name a large file again and again.
            self.log
                .spend(&Position::whole_file(shown(&path)), "", 1, bytes)?;
            let text = self.text(&self.source.directory.join(&path));
            let text = text.map_err(|error| self.unreadable(&path, &error)).ok()?;
            bytes = text.len();
            Some((path, text))
        };
        let files: Vec<_> = paths.into_iter().map(read).collect();
        files.into_iter().collect()
    }

    /// Reads a file that may be missing. A file that is there and cannot be read is an error: without its settings, the
    /// stack would be another one.
    fn optional(&self, path: &Path) -> Option<Option<String>> {
        match self.text(path) {
            Ok(text) => Some(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(None),
            // Python's virtual environments are often in a directory `.env`.
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => Some(None),
            Err(error) => {
                self.unreadable(&self.short(path), &error);
                None
            }
        }
    }

    fn unreadable(&self, path: &Path, error: &io::Error) {
        let at = Position::whole_file(shown(path));
        self.log
            .error(&at, "", format!("cannot read the file: {error}"));
    }

    /// The path from the current directory, if it leads down.
    fn short(&self, path: &Path) -> PathBuf {
        let short = path.strip_prefix(&self.source.directory);
        short.unwrap_or(path).to_owned()
    }
}

fn list(text: Option<&str>, separator: &str) -> Vec<PathBuf> {
    let paths = text.unwrap_or_default().split(separator);
    paths
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
        .collect()
}

/// The content of a file.
pub(crate) fn content(found: io::Result<Found>) -> io::Result<Vec<u8>> {
    match found? {
        Found::File { content, .. } => Ok(content),
        Found::Directory(..) => Err(io::ErrorKind::IsADirectory.into()),
    }
}

fn shown(path: &Path) -> Arc<str> {
    path.display().to_string().into()
}
