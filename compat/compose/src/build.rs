//! `build` and `pull_policy`: how the image of a service is built. The caller builds it.

use std::collections::BTreeMap;

use serde::Serialize;
use swarmlet_core::model::{ImageReference, Platform, Ulimit};

use crate::definitions::{Content, Kind};
use crate::item::Item;
use crate::message::{Errors, Log};
use crate::options::{extra_hosts, ulimits};
use crate::project::Project;
use crate::values::size;

const KEYS: [&str; 25] = [
    "additional_contexts",
    "args",
    "cache_from",
    "cache_to",
    "context",
    "dockerfile",
    "dockerfile_inline",
    "entitlements",
    "extra_hosts",
    "isolation",
    "labels",
    "network",
    "no_cache",
    "no_cache_filter",
    "platforms",
    "privileged",
    "provenance",
    "pull",
    "sbom",
    "secrets",
    "shm_size",
    "ssh",
    "tags",
    "target",
    "ulimits",
];

/// How to build the image of a service. Paths are absolute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Build {
    /// The name of the result: `image`, or else a name made of those of the stack and the service.
    pub image: String,
    /// Whether the image is built. The caller may still decide so for a service with `image`.
    pub always: bool,
    /// Whether `pull_policy` asks for the image of a registry.
    #[serde(skip)]
    pub is_pulled: bool,
    /// The files of all secrets of the stack, which must not get into the image.
    #[serde(skip)]
    pub secret_files: Vec<String>,
    /// A directory, or the URL of a Git repository or an archive.
    pub context: String,
    /// A path; with a URL as the context, a path in that context. `None` is the default name.
    pub dockerfile: Option<String>,
    /// The text of the Dockerfile.
    pub dockerfile_inline: Option<String>,
    /// Build arguments.
    pub args: BTreeMap<String, String>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// The stage to build.
    pub target: Option<String>,
    /// The network of `RUN` instructions.
    pub network: Option<String>,
    /// Whether all steps run again.
    pub no_cache: bool,
    /// Stages whose steps run again.
    pub no_cache_filter: Vec<String>,
    /// Whether base images are pulled even if the engine has them.
    pub pull: bool,
    /// `OS/ARCH[/VARIANT]`; empty if the file leaves the choice to the nodes.
    pub platforms: Vec<String>,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: Option<u64>,
    /// `NAME:ADDRESS`.
    pub extra_hosts: Vec<String>,
    /// Limits of `RUN` instructions.
    pub ulimits: Vec<Ulimit>,
    /// Sources of the cache.
    pub cache_from: Vec<String>,
    /// Destinations of the cache.
    pub cache_to: Vec<String>,
    /// Further names in the engine that builds.
    pub tags: Vec<String>,
    /// `default`, or `ID=PATH`.
    pub ssh: Vec<String>,
    /// Secrets by their identifiers in the Dockerfile. The cluster does not store them.
    #[serde(skip)]
    pub secrets: BTreeMap<String, BuildSecret>,
    /// Further contexts by their names in the Dockerfile.
    pub additional_contexts: BTreeMap<String, BuildContext>,
    /// BuildKit's entitlements, such as `network.host`.
    pub entitlements: Vec<String>,
    /// Mistakes in the section of a service with `image`. They prevent only a build.
    #[serde(skip)]
    pub mistakes: Option<Errors>,
}

/// Where a build gets a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildSecret {
    /// The file at this path.
    File(String),
    /// This value, of a variable.
    Value(String),
}

/// An entry of `additional_contexts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum BuildContext {
    /// A directory or a URL.
    Place(String),
    /// The image of the service with this name in the cluster.
    Service(String),
}

impl Build {
    /// Whether the context is a URL.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        is_url(&self.context)
    }

    /// The platform that an entry of `platforms` names, without its variant.
    #[must_use]
    pub fn platform(text: &str) -> Platform {
        let mut parts = text.split('/').map(str::to_owned);
        Platform {
            os: parts.next().unwrap_or_default(),
            arch: parts.next().unwrap_or_default(),
        }
    }
}

/// Reads `build` and `pull_policy` of a service. `image` is its key `image`, or empty.
pub(crate) fn read(service: &Item<'_>, image: &str, project: &Project<'_>) -> Option<Build> {
    let policy = service.entry("pull_policy");
    let asked = policy.as_ref().filter(|key| key.text() == Some("build"));
    let Some(section) = service.entry("build").filter(|key| !key.is_null()) else {
        if let Some(policy) = asked {
            policy.error("the service has nothing to build: add build: DIRECTORY");
        }
        return None;
    };
    let policy = policy.as_ref().and_then(Item::text).unwrap_or_default();
    let is_certain = image.is_empty() || asked.is_some();
    let always = is_certain || policy == "never";
    let deferred = Log::default();
    let section = match is_certain {
        true => section,
        false => section.with_log(&deferred),
    };
    let mut build = Build {
        image: match image {
            "" => image_name(&project.service_name(service.name)),
            image => image.to_owned(),
        },
        always,
        is_pulled: ["always", "daily", "weekly"].contains(&policy) || policy.starts_with("every_"),
        secret_files: secret_files(project),
        ..Build::default()
    };
    read_section(&section, &mut build, project);
    if image
        .parse()
        .is_ok_and(|name: ImageReference| name.has_digest())
    {
        section.error("a build cannot produce a given digest: remove the digest from image");
    }
    drop(section);
    build.mistakes = deferred.finish().err();
    Some(build)
}

fn secret_files(project: &Project<'_>) -> Vec<String> {
    // Only a secret that a service uses reports its mistakes.
    let silent = Log::default();
    let secrets = project.definitions.of_kind(Kind::Secret);
    let paths = secrets.filter_map(|secret| match &secret.content {
        Some(Content::File(file)) => {
            let file = file.with_log(&silent);
            project.client_path(file.text()?, &file)
        }
        _ => None,
    });
    paths.collect()
}

/// Whether `pull_policy` asks for an image only if it is missing.
pub(crate) fn keeps_digest(service: &Item<'_>) -> bool {
    let policy = service.entry("pull_policy");
    policy.is_some_and(|key| matches!(key.text(), Some("missing" | "if_not_present")))
}

fn read_section(section: &Item<'_>, build: &mut Build, project: &Project<'_>) {
    let (context, fields) = match section.is_map() {
        true => (section.entry("context"), section.entries()),
        false => (Some(section.clone()), Vec::new()),
    };
    let written = context.as_ref().and_then(Item::text).unwrap_or(".");
    let at = context.as_ref().unwrap_or(section);
    build.context = place(written, at, project).unwrap_or_default();
    for field in fields.iter().filter(|field| !field.is_empty()) {
        read_field(field, build, project);
    }
    if build.dockerfile.is_some() && build.dockerfile_inline.is_some() {
        section.error("the Dockerfile is given twice: keep dockerfile or dockerfile_inline");
    }
}

fn read_field(field: &Item<'_>, build: &mut Build, project: &Project<'_>) {
    let text = || field.text().map(str::to_owned);
    match field.name {
        "context" => {}
        "dockerfile" => {
            build.dockerfile =
                text().map(|path| match build.is_remote() || path.starts_with('/') {
                    true => path,
                    false => format!("{}/{path}", build.context),
                });
        }
        "dockerfile_inline" => build.dockerfile_inline = text(),
        "args" => build.args = arguments(field, project),
        "labels" => build.labels = field.map(),
        "target" => build.target = text(),
        "network" => build.network = text(),
        "no_cache" => build.no_cache = field.flag().unwrap_or_default(),
        "no_cache_filter" => build.no_cache_filter = field.texts(),
        "pull" => build.pull = field.flag().unwrap_or_default(),
        "platforms" => {
            let items = field.one_or_more().into_iter();
            build.platforms = items.filter_map(|item| item.parsed(platform)).collect();
        }
        "shm_size" => build.shm_size = field.parsed(size),
        "extra_hosts" => {
            let hosts = extra_hosts(field).into_iter();
            build.extra_hosts = hosts.map(|host| host.to_string()).collect();
        }
        "ulimits" => build.ulimits = ulimits(field),
        "cache_from" => build.cache_from = field.texts(),
        "cache_to" => build.cache_to = field.texts(),
        "tags" => build.tags = field.texts(),
        "ssh" => build.ssh = ssh(field, project),
        "secrets" => {
            let items = field.items().into_iter();
            build.secrets = items.filter_map(|item| secret(&item, project)).collect();
        }
        "additional_contexts" => build.additional_contexts = contexts(field, project),
        "entitlements" => build.entitlements.extend(field.texts()),
        "privileged" => {
            let entitlement = field.flag().filter(|is_set| *is_set);
            let entitlement = entitlement.map(|_| "security.insecure".to_owned());
            build.entitlements.extend(entitlement);
        }
        "provenance" | "sbom" => field.ignore("the cluster stores no attestations of images"),
        "isolation" => {}
        _ => field.unknown(&KEYS),
    }
}

/// As for Docker, these forms name a Git repository, an archive or an image.
fn is_url(text: &str) -> bool {
    !text.starts_with('/')
        && (text.contains("://") || text.starts_with("git@") || text.starts_with("github.com/"))
}

fn place(text: &str, item: &Item<'_>, project: &Project<'_>) -> Option<String> {
    match is_url(text) {
        true => Some(text.to_owned()),
        false => project.client_path(text, item),
    }
}

/// An argument without a value takes that of the variable. Without the variable, the Dockerfile's default applies.
fn arguments(field: &Item<'_>, project: &Project<'_>) -> BTreeMap<String, String> {
    let variables = project.variables(field);
    let pairs = field.pairs().into_iter().filter_map(|(name, value)| {
        let value = value.or_else(|| {
            let value = variables.get(&name)?;
            field.spend(0, value.len())?;
            Some(value.to_owned())
        })?;
        Some((name, value))
    });
    pairs.collect()
}

fn platform(text: &str) -> Result<String, String> {
    match Build::platform(text) {
        Platform { os, arch } if !os.is_empty() && !arch.is_empty() => Ok(text.to_owned()),
        _ => Err(format!(
            "invalid platform {text:?}: expected OS/ARCH, such as linux/arm64"
        )),
    }
}

fn ssh(field: &Item<'_>, project: &Project<'_>) -> Vec<String> {
    if !field.is_list() && !field.is_map() {
        return field.texts();
    }
    let keys = field.pairs().into_iter().filter_map(|pair| match pair {
        (id, Some(path)) if !path.is_empty() => {
            Some(format!("{id}={}", project.client_path(&path, field)?))
        }
        (id, _) => Some(id),
    });
    keys.collect()
}

fn contexts(field: &Item<'_>, project: &Project<'_>) -> BTreeMap<String, BuildContext> {
    let contexts = field.map().into_iter().filter_map(|(name, text)| {
        let Some(service) = text.strip_prefix("service:") else {
            return place(&text, field, project).map(|place| (name, BuildContext::Place(place)));
        };
        let other = project.items.get(service);
        if project.services.get(service) != Some(&true)
            || other.is_none_or(|other| other.entry("build").is_none())
        {
            field.error(format!(
                "service {service} has no build section, or is not active: specify an active service with a build \
                 section"
            ));
        }
        Some((name, BuildContext::Service(project.service_name(service))))
    });
    contexts.collect()
}

/// This use does not count as one of the stack, so the secret stays on the user's machine.
fn secret(item: &Item<'_>, project: &Project<'_>) -> Option<(String, BuildSecret)> {
    let (source, target) = match item.is_map() {
        true => (item.entry("source"), item.entry("target")),
        false => (Some(item.clone()), None),
    };
    let Some(source) = source.as_ref().and_then(Item::text) else {
        item.error("no secret is specified: add source: NAME");
        return None;
    };
    let Some(definition) = project.definitions.get(Kind::Secret, source) else {
        item.error(format!(
            "secret {source} is not defined: add it under secrets: at the top of the file"
        ));
        return None;
    };
    let secret = match &definition.content {
        Some(Content::File(file)) => BuildSecret::File(project.client_path(file.text()?, file)?),
        Some(Content::Inline(text)) => BuildSecret::Value((*text).to_owned()),
        Some(Content::Environment(variable)) => {
            let name = variable.text()?;
            let Some(value) = project.variables(variable).get(name) else {
                item.error(format!(
                    "variable {name} is not set: set it in the environment or in .env"
                ));
                return None;
            };
            BuildSecret::Value(value.to_owned())
        }
        None => {
            item.error(format!(
                "a build cannot read the external secret {source}: define it with file or environment"
            ));
            return None;
        }
    };
    let id = target.as_ref().and_then(Item::text).unwrap_or(source);
    Some((id.to_owned(), secret))
}

impl crate::Stack {
    /// Names images after their services, as if those had no `image`. `is_built` gets a build and that name, and says whether
    /// such an image will exist. Services without `build` that name the same image follow. A preview must not move a tag
    /// that production uses.
    pub fn rename_builds(&mut self, is_built: impl Fn(&Build, &str) -> bool) {
        let tagged = |name: &str| name.parse().ok().map(ImageReference::tagged);
        let built = self.parts().filter_map(|part| {
            let name = image_name(&part.spec.name);
            let build = part.build.as_ref().filter(|build| is_built(build, &name))?;
            Some((tagged(&build.image)?, name))
        });
        let names = Vec::from_iter(built);
        let rename = |part: &mut crate::Service| {
            let container = &mut part.spec.task.containers[0];
            if let Some(build) = &mut part.build {
                // Another build may start from this one.
                (build.image, build.tags) = (image_name(&part.spec.name), Vec::new());
                if is_built(build, &build.image) {
                    container.image.clone_from(&build.image);
                    return;
                }
            }
            let old = tagged(&container.image);
            if let Some((_, new)) = names.iter().find(|(name, _)| Some(name) == old.as_ref()) {
                container.image.clone_from(new);
            }
        };
        self.edit_parts(rename);
    }

    /// Changes the builds and images of the [parts](Self::parts).
    pub fn edit_parts(&mut self, edit: impl Fn(&mut crate::Service)) {
        for service in &mut self.services {
            edit(service);
            for (position, sidecar) in service.sidecars.iter_mut().enumerate() {
                edit(sidecar);
                let image = &sidecar.spec.task.containers[0].image;
                service.spec.task.containers[position + 1]
                    .image
                    .clone_from(image);
            }
        }
    }
}

/// Names of images have no capitals, and fewer sequences of separators than names of services.
fn image_name(service: &str) -> String {
    let name = service.to_ascii_lowercase();
    if name.parse::<ImageReference>().is_ok() {
        return name;
    }
    let words = name.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join("_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_builds_under_the_names_of_its_services() {
        let text = "services: {web: {build: {context: ., tags: [shop:1]}, image: 'shop:prod'}, db: {image: db}, \
                    worker: {image: 'shop:prod', network_mode: 'service:web'}}";
        let source = crate::Source {
            directory: "/pr".into(),
            ..crate::Source::default()
        };
        let read = |path: &std::path::Path| match path.to_str() {
            Some("/pr/compose.yaml") => Ok(text.as_bytes().to_vec().into()),
            _ => Err(std::io::ErrorKind::NotFound.into()),
        };
        let mut stack = crate::stack(&source, &read).unwrap();
        stack.rename_builds(|_, name| name == "pr_web");
        let containers = stack
            .services
            .iter()
            .flat_map(|one| &one.spec.task.containers);
        let mut images = Vec::from_iter(containers.map(|one| &one.image));
        images.sort();
        assert_eq!(images, ["db", "pr_web", "pr_web"]);
        let build = stack.parts().find_map(|part| part.build.as_ref()).unwrap();
        assert_eq!((&*build.image, build.tags.len()), ("pr_web", 0));
    }

    #[test]
    fn every_service_gets_a_valid_name_for_its_image() {
        for (service, expected) in [
            ("shop_api", "shop_api"),
            ("Shop_my-API", "shop_my-api"),
            ("shop_-api_", "shop_api"),
        ] {
            assert_eq!(image_name(service), expected);
        }
    }
}
