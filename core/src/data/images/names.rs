//! Finds stored images by the names that users give, and pins them in specifications.

use super::cleanup::{Removal, removal};
use crate::model::{
    ContainerSpec, ImageContent, ImageReference, ServiceSpec, StoredImage, is_of, printable,
};
use crate::state::State;

/// The limits of an image. Every specification that pins it repeats its digests. Docker allows fewer layers than this.
const MAX_VARIANTS: usize = 8;
const MAX_LAYERS: usize = 128;

/// The fewest digits that name an image by its ID.
const MIN_ID_DIGITS: usize = 6;

/// Why a request about an image is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The name or the content of a new image.
    #[error("{0}")]
    Invalid(String),
    /// No image has this name or ID.
    #[error("the cluster stores no image {0}: see `swarmlet image ls`")]
    NotFound(String),
    /// The first digits match several images.
    #[error("the IDs of several images start with {0}: specify more digits")]
    Ambiguous(String),
    /// A service has the image.
    #[error("image {image} is used by {services}: update or remove the service first")]
    InUse {
        /// Its name.
        image: String,
        /// The names of the services.
        services: String,
    },
}

/// The form in which the state has a name: short, and with a tag.
///
/// # Errors
/// The name is invalid, or has a digest.
pub fn plain_name(name: &str) -> Result<String, ImageError> {
    match name.parse::<ImageReference>() {
        Ok(reference) if !reference.has_digest() => Ok(reference.tagged().to_string()),
        Ok(_) => Err(ImageError::Invalid(format!(
            "cannot store an image as {name}: use a name without a digest"
        ))),
        Err(error) => Err(ImageError::Invalid(error.to_string())),
    }
}

/// Sorts the variants of a new image.
///
/// # Errors
/// It has no platform, one twice, or too many parts.
pub fn check_content(name: &str, content: &mut ImageContent) -> Result<(), ImageError> {
    let variants = &mut content.variants;
    for platform in variants.iter_mut().map(|variant| &mut variant.platform) {
        platform.arch = platform.go_arch().to_owned();
    }
    variants.sort_by_key(|variant| variant.platform.to_string());
    let is_word = |text: &str| {
        (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let mut platforms = variants.iter().map(|variant| &variant.platform);
    let fault = if !(1..=MAX_VARIANTS).contains(&variants.len()) {
        format!(
            "it has {} platforms instead of 1 to {MAX_VARIANTS}",
            variants.len()
        )
    } else if let Some(odd) = platforms.find(|it| !is_word(&it.os) || !is_word(&it.arch)) {
        format!("{:?} is not a valid platform", odd.to_string())
    } else if let Some(pair) = variants
        .windows(2)
        .find(|it| it[0].platform == it[1].platform)
    {
        format!("it has platform {} twice", pair[0].platform)
    } else if variants.iter().any(|it| it.layers.len() > MAX_LAYERS) {
        format!("it has more than {MAX_LAYERS} layers")
    } else {
        return Ok(());
    };
    Err(ImageError::Invalid(format!(
        "cannot store image {name}: {fault}"
    )))
}

/// The stored image that the image of a specification means. A name means the version that has it now; a digest means the
/// version of this repository with that ID.
#[must_use]
pub fn find<'a>(state: &'a State, image: &str) -> Option<&'a StoredImage> {
    let wanted = image.parse::<ImageReference>().ok()?.tagged().to_string();
    let Some((name, id)) = wanted.split_once('@') else {
        return state.image_named(&wanted);
    };
    let is_meant = |it: &&StoredImage| it.repository() == name && it.content.id().to_string() == id;
    state
        .image(&wanted)
        .or_else(|| state.images().find(is_meant))
}

/// Pins the stored images of a specification, which replaces `before`. Other images stay as they are.
///
/// After a restore, a specification can have a version that the cluster does not list. It then keeps its blobs.
pub fn pin(state: &State, before: Option<&ServiceSpec>, spec: &mut ServiceSpec) {
    for position in 0..spec.task.containers.len() {
        let given = &spec.task.containers[position];
        let mut pinned = given.clone();
        if let Some(image) = find(state, &given.image) {
            pinned.image = image.reference();
            pinned.stored_image = Some(image.content.clone());
        } else {
            let earlier = before.into_iter().flat_map(|it| &it.task.containers);
            let mut known = earlier.chain([given]);
            let known = known.find(|it| it.image == given.image && is_pinned(it));
            pinned.stored_image = known.and_then(|it| it.stored_image.clone());
        }
        if let Some(content) = &pinned.stored_image {
            pinned.platforms = content.platforms();
            // No registry is asked, so credentials would only be exposed.
            pinned.registry_auth = None;
        }
        // An assignment would end the sharing of the specification with the tasks.
        if pinned != *given {
            spec.task.containers[position] = pinned;
        }
    }
}

/// A warning for each image of a stack's service that keeps its name, but changes to a version that another stack has built.
#[must_use]
pub fn foreign_builds(state: &State, before: &ServiceSpec, spec: &ServiceSpec) -> Vec<String> {
    let warnings = spec.task.containers.iter().filter_map(|new| {
        let image = state.image(&new.image)?;
        let other = &image.built_by.as_ref()?.stack;
        let is_earlier = |old: &ContainerSpec| {
            let name = old.image.split('@').next().map(plain_name);
            old.image != new.image && name == Some(Ok(image.name.clone()))
        };
        (!is_of(&spec.labels, other) && before.task.containers.iter().any(is_earlier)).then(|| {
            format!(
                "image {} has changed: this deployment updates service {} to version {}, which stack {} has built. \
                 To run other code, add a build section to the service, or use a different image name in each \
                 stack",
                image.name,
                spec.name,
                image.content.id().short(),
                printable(other)
            )
        })
    });
    warnings.collect()
}

fn is_pinned(container: &ContainerSpec) -> bool {
    let content = container.stored_image.as_ref();
    content.is_some_and(|it| container.image.ends_with(&format!("@{}", it.id())))
}

/// The names of the services that have a version now, sorted.
#[must_use]
pub fn services_with(state: &State, image: &StoredImage) -> Vec<String> {
    let reference = image.reference();
    let services = state.services().filter(|service| {
        let tasks = state
            .tasks_of(&service.id)
            .filter(|it| it.is_member() && it.is_live());
        let specs = tasks.map(|task| &task.spec).chain([&service.spec.task]);
        let mut containers = specs.flat_map(|spec| &spec.containers);
        !service.removing && containers.any(|it| it.image == reference)
    });
    let mut names: Vec<String> = services.map(|it| it.spec.name.clone()).collect();
    names.sort();
    names
}

/// Removes an image by its name, its reference, or the first digits of its ID. An ID removes all its names.
///
/// # Errors
/// See [`ImageError`].
pub fn remove(state: &State, name: &str) -> Result<Removal, ImageError> {
    let digits = name.strip_prefix("sha256:").unwrap_or(name);
    let has_id = |it: &&StoredImage| {
        digits.len() >= MIN_ID_DIGITS && it.content.id().hex().starts_with(digits)
    };
    let images: Vec<&StoredImage> = match find(state, name) {
        Some(image) => vec![image],
        None => state.images().filter(has_id).collect(),
    };
    let shown = || printable(name).to_string();
    let first = images
        .first()
        .ok_or_else(|| ImageError::NotFound(shown()))?;
    for image in &images {
        if image.content.id() != first.content.id() {
            return Err(ImageError::Ambiguous(shown()));
        }
        let services = services_with(state, image).join(", ");
        if !services.is_empty() {
            let image = image.name.clone();
            return Err(ImageError::InUse { image, services });
        }
    }
    Ok(removal(state, &images))
}
