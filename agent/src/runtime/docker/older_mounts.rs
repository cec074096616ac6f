//! Expresses two options of mounts for engines that would silently ignore them.
//!
//! - **A subpath of a volume** (Docker 26) becomes a bind mount of its place on the host. This is done only for relative
//!   paths, which are bind mounts under Compose as well. The container also gets the volume, under a temporary file
//!   system that hides it. The engine then counts the volume as used: a prune leaves it, and a backup finds its writer.
//! - **A source that the engine creates** (Docker 23) is written in the short form, which always does that.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType};

use super::DockerRuntime;
use super::mounts::SUBPATH_SINCE;
use crate::runtime::RuntimeError;

/// The first version of the engine's API that creates the source of a mount.
const CREATION_SINCE: (u32, u32) = (1, 42);

impl DockerRuntime {
    /// `subpaths` has the path on the host for each target that mounts a subpath.
    pub(super) async fn adapt_mounts(
        &self,
        body: &mut ContainerCreateBody,
        subpaths: &BTreeMap<String, PathBuf>,
    ) -> Result<(), RuntimeError> {
        let Some(host) = &mut body.host_config else {
            return Ok(());
        };
        if subpaths.is_empty() && !host.mounts.iter().flatten().any(creates_source) {
            return Ok(());
        }
        let (api, _) = self.versions().await?;
        if api < SUBPATH_SINCE {
            bind_subpaths(host, subpaths);
        }
        if api < CREATION_SINCE {
            shorten(host);
        }
        Ok(())
    }
}

fn bind_subpaths(host: &mut HostConfig, subpaths: &BTreeMap<String, PathBuf>) {
    let mut hidden = Vec::new();
    for mount in host.mounts.iter_mut().flatten() {
        let Some(source) = mount.target.as_ref().and_then(|it| subpaths.get(it)) else {
            continue;
        };
        let bind = Mount {
            typ: Some(MountType::BIND),
            source: Some(source.display().to_string()),
            volume_options: None,
            ..mount.clone()
        };
        let mut volume = std::mem::replace(mount, bind);
        let target = format!("/.swarmlet-volumes/{}", hidden.len());
        let temporary = host.tmpfs.get_or_insert_default();
        temporary.insert(target.clone(), "ro,mode=0".to_owned());
        volume.target = Some(target);
        hidden.push(volume);
    }
    host.mounts.get_or_insert_default().extend(hidden);
}

fn creates_source(mount: &Mount) -> bool {
    let mut options = mount.bind_options.iter();
    options.any(|it| it.create_mountpoint == Some(true))
}

fn shorten(host: &mut HostConfig) {
    let short = |mount: &Mount| {
        let options = mount
            .bind_options
            .as_ref()
            .filter(|_| creates_source(mount))?;
        let (source, target) = (mount.source.as_ref()?, mount.target.as_ref()?);
        let mode = if mount.read_only == Some(true) {
            "ro"
        } else {
            "rw"
        };
        let propagation = options
            .propagation
            .map(|it| it.to_string())
            .unwrap_or_default();
        let text = format!("{source}:{target}:{mode},{propagation}");
        let fits = text.matches(':').count() == 2 && options.non_recursive != Some(true);
        fits.then(|| text.trim_end_matches(',').to_owned())
    };
    let mut binds = Vec::new();
    if let Some(mounts) = &mut host.mounts {
        binds.extend(mounts.iter().filter_map(short));
        mounts.retain(|mount| short(mount).is_none());
    }
    host.binds.get_or_insert_default().extend(binds);
}

#[cfg(test)]
mod tests {
    use bollard::models::MountBindOptions;

    use super::*;

    fn host(typ: MountType, source: &str, bind_options: Option<MountBindOptions>) -> HostConfig {
        let mount = Mount {
            typ: Some(typ),
            source: Some(source.to_owned()),
            target: Some("/in".to_owned()),
            read_only: Some(true),
            bind_options,
            ..Mount::default()
        };
        HostConfig {
            mounts: Some(vec![mount]),
            ..HostConfig::default()
        }
    }

    #[test]
    fn a_subpath_is_bound_and_its_volume_is_hidden() {
        let mut host = host(MountType::VOLUME, "media", None);
        bind_subpaths(&mut host, &[("/in".to_owned(), "/v/in".into())].into());
        let [bind, volume] = &host.mounts.unwrap()[..] else {
            panic!("expected two mounts");
        };
        assert_eq!(bind.source.as_deref(), Some("/v/in"));
        assert_eq!(bind.read_only, Some(true));
        assert_eq!(volume.source.as_deref(), Some("media"));
        assert!(
            host.tmpfs
                .unwrap()
                .contains_key(volume.target.as_ref().unwrap())
        );
    }

    #[test]
    fn a_source_is_created_by_the_short_form() {
        for (create, expected) in [(true, &["/srv:/in:ro"][..]), (false, &[])] {
            let options = MountBindOptions {
                create_mountpoint: Some(create),
                ..MountBindOptions::default()
            };
            let mut host = host(MountType::BIND, "/srv", Some(options));
            shorten(&mut host);
            assert_eq!(host.binds.unwrap(), expected);
            assert_eq!(host.mounts.unwrap().is_empty(), create);
        }
    }
}
