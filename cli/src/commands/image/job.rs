//! Turns the `build` section of a service into a call of `docker build`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, bail};
use swarmlet_builder::context::{DOCKERFILE, Dockerfile, secrets_in};
use swarmlet_compose::{Build, BuildContext, BuildSecret};

/// The machine that builds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Here,
    /// It has none of this computer's files.
    Node,
}

/// A call of `docker build`, without its platform.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call<'a> {
    pub(super) arguments: Vec<String>,
    /// Secrets: other users could read them in the arguments.
    pub(super) environment: Vec<(String, String)>,
    pub(super) input: Input<'a>,
}

/// What the call reads from its standard input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Input<'a> {
    Nothing,
    Dockerfile(&'a str),
    /// A directory without these secrets. This computer builds from a copy.
    Context(&'a Path, Dockerfile<'a>, BTreeSet<String>),
}

/// `images` has the image of each service of the stack.
///
/// # Errors
/// A key cannot work at that place, or a secret cannot be read.
pub(super) fn call<'a>(
    build: &'a Build,
    place: Place,
    images: &BTreeMap<String, String>,
) -> Result<Call<'a>> {
    let mut call = Call {
        arguments: flags(build),
        environment: Vec::new(),
        input: Input::Nothing,
    };
    let refuse = |key: &str| match place {
        Place::Here => Ok(()),
        Place::Node => {
            bail!(
                "{key} only works in a local build: remove it from the build section, or build without --build-on"
            )
        }
    };
    if !build.ssh.is_empty() {
        refuse("ssh")?;
    }
    for (name, context) in &build.additional_contexts {
        let context = match context {
            BuildContext::Service(service) => {
                format!("docker-image://{}", images.get(service).unwrap_or(service))
            }
            BuildContext::Place(path) if path.starts_with('/') => {
                refuse("a directory in additional_contexts")?;
                let secrets =
                    secrets_in(Path::new(path), Dockerfile::Text(""), &build.secret_files);
                if let Some(secret) = secrets.unwrap_or_default().first() {
                    bail!(
                        "the context {name} contains the secret {secret}: add that path to {path}/.dockerignore"
                    );
                }
                path.clone()
            }
            BuildContext::Place(url) => url.clone(),
        };
        call.arguments
            .push(format!("--build-context={name}={context}"));
    }
    for (id, secret) in &build.secrets {
        call.add_secret(id, secret, place)?;
    }
    let (inline, path) = (
        build.dockerfile_inline.as_deref(),
        build.dockerfile.as_deref(),
    );
    let (mut file, mut context) = (path, build.context.as_str());
    let given = inline
        .map(Dockerfile::Text)
        .or(path.map(|path| Dockerfile::Path(Path::new(path))));
    let (directory, given) = (Path::new(context), given.unwrap_or(Dockerfile::Default));
    let mut secrets = BTreeSet::new();
    if !build.is_remote() && !build.secret_files.is_empty() {
        secrets = secrets_in(directory, given, &build.secret_files)?;
    }
    if !secrets.is_empty() || (place == Place::Node && !build.is_remote()) {
        call.input = Input::Context(directory, given, secrets);
        (file, context) = (Some(DOCKERFILE), "-");
    } else if let Some(text) = inline {
        (call.input, file) = (Input::Dockerfile(text), Some("-"));
    }
    call.arguments
        .extend(file.map(|file| format!("--file={file}")));
    call.arguments.extend(["--".to_owned(), context.to_owned()]);
    Ok(call)
}

impl Call<'_> {
    fn add_secret(&mut self, id: &str, secret: &BuildSecret, place: Place) -> Result<()> {
        let value = match (secret, place) {
            (BuildSecret::File(path), Place::Here) => {
                // The flag is a line of CSV.
                let path = path.replace('"', "\"\"");
                self.arguments
                    .push(format!("--secret=id={id},\"src={path}\""));
                return Ok(());
            }
            (BuildSecret::File(path), Place::Node) => crate::small_file::text(path)
                .with_context(|| format!("cannot read secret {id} as text from {path}"))?,
            (BuildSecret::Value(value), _) => value.clone(),
        };
        let variable = format!("SWARMLET_BUILD_SECRET_{}", self.environment.len());
        self.arguments
            .push(format!("--secret=id={id},env={variable}"));
        self.environment.push((variable, value));
        Ok(())
    }
}

/// The flags that are the same at every place.
fn flags(build: &Build) -> Vec<String> {
    let mut flags = vec![format!("--tag={}", build.image)];
    for (flag, pairs) in [("build-arg", &build.args), ("label", &build.labels)] {
        flags.extend(
            pairs
                .iter()
                .map(|(name, value)| format!("--{flag}={name}={value}")),
        );
    }
    let shm_size = build.shm_size.map(|bytes| bytes.to_string());
    let ulimits: Vec<String> = build.ulimits.iter().map(ToString::to_string).collect();
    let lists: [(&str, &[String]); 11] = [
        ("tag", &build.tags),
        ("target", build.target.as_slice()),
        ("network", build.network.as_slice()),
        ("shm-size", shm_size.as_slice()),
        ("add-host", &build.extra_hosts),
        ("ulimit", &ulimits),
        ("cache-from", &build.cache_from),
        ("cache-to", &build.cache_to),
        ("no-cache-filter", &build.no_cache_filter),
        ("ssh", &build.ssh),
        ("allow", &build.entitlements),
    ];
    for (flag, values) in lists {
        flags.extend(values.iter().map(|value| format!("--{flag}={value}")));
    }
    flags.extend(build.no_cache.then(|| "--no-cache".to_owned()));
    let uses_service = build
        .additional_contexts
        .values()
        .any(|it| matches!(it, BuildContext::Service(_)));
    flags.extend(uses_service.then(|| swarmlet_builder::ENGINE_BUILDER.to_owned()));
    // It would replace the image of that service by the one in its registry.
    flags.extend((build.pull && !uses_service).then(|| "--pull".to_owned()));
    flags
}

#[cfg(test)]
mod tests {
    use swarmlet_compose::{Source, stack};

    use super::*;

    #[track_caller]
    fn check(section: &str, place: Place, expected: &str) {
        let source = Source {
            directory: "/shop".into(),
            environment: [("TOKEN".to_owned(), "t".to_owned())].into(),
            ..Source::default()
        };
        let file = format!(
            "services: {{api: {{build: {section}}}}}\nsecrets: {{a: {{environment: TOKEN}}, b: {{file: b}}}}"
        );
        let stack = stack(&source, &|path| match path.ends_with("compose.yaml") {
            true => Ok(file.clone().into_bytes().into()),
            false => Err(std::io::ErrorKind::NotFound.into()),
        });
        let stack = stack.unwrap();
        assert_eq!(stack.secrets, []);
        let found = match call(
            stack.services[0].build.as_ref().unwrap(),
            place,
            &BTreeMap::new(),
        ) {
            Ok(call) => call.arguments[1..].join(" "),
            Err(error) => error.to_string(),
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn keys_become_flags() {
        check(".", Place::Here, "-- /shop");
        check(
            "{context: api, dockerfile: D, args: [TOKEN, UNSET], target: t, pull: true}",
            Place::Here,
            "--build-arg=TOKEN=t --target=t --pull --file=/shop/api/D -- /shop/api",
        );
        check(
            "{dockerfile_inline: FROM a}",
            Place::Here,
            "--file=- -- /shop",
        );
        let secrets =
            "--secret=id=a,env=SWARMLET_BUILD_SECRET_0 --secret=id=b,\"src=/shop/b\" -- /shop";
        check("{secrets: [a, b]}", Place::Here, secrets);
    }

    #[test]
    fn a_node_gets_no_path_of_this_computer() {
        check(
            "{dockerfile: D}",
            Place::Node,
            "--file=.dockerfile.swarmlet -- -",
        );
        check(
            "{context: 'https://a/b.git', dockerfile: D}",
            Place::Node,
            "--file=D -- https://a/b.git",
        );
        let refusal = "ssh only works in a local build: remove it from the build section, or build without --build-on";
        check("{ssh: [default]}", Place::Node, refusal);
    }
}
