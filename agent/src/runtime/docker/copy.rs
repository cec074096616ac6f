//! Copies files from and to containers with the engine's archive API, which needs no program in the image.

use std::time::Duration;

use bollard::query_parameters::{
    ContainerArchiveInfoOptions, DownloadFromContainerOptions, InspectContainerOptions,
    UploadToContainerOptions,
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use swarmlet_core::model::{TaskId, path_below};
use swarmlet_proto::v1::{CopyPath, CopyUpload};

use super::{Answer, CALL_DEADLINE, DockerRuntime, copy_owner, root_cause};
use crate::runtime::copy::{ContainerFiles, Download};
use crate::runtime::{RuntimeError, Scope};

/// The engine answers an upload only at its end, and the client library needs some limit.
const UPLOAD_DEADLINE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The bit for directories in Go's `os.FileMode`.
const DIRECTORY: u32 = 1 << 31;

struct EngineFiles {
    runtime: DockerRuntime,
    container: String,
}

impl DockerRuntime {
    pub(super) async fn open_files(
        &self,
        scope: &Scope,
        task: &TaskId,
    ) -> Result<Box<dyn ContainerFiles>, RuntimeError> {
        let Some(container) = self.find(scope, task).await? else {
            let reason = "the container was removed, and its files with it".to_owned();
            return Err(RuntimeError::Refused(reason));
        };
        let runtime = self.clone();
        Ok(Box::new(EngineFiles { runtime, container }))
    }
}

impl EngineFiles {
    /// The engine would write to the directory that a tmpfs covers, and report success.
    async fn refuse_tmpfs(&self, directory: &str) -> Result<(), RuntimeError> {
        let client = self.runtime.client(CALL_DEADLINE)?;
        let call = client.inspect_container(&self.container, None::<InspectContainerOptions>);
        let found = self.runtime.call(CALL_DEADLINE, call).await?.value()?;
        let listed = found.host_config.and_then(|host| host.tmpfs);
        let mut temporary: Vec<String> = listed.unwrap_or_default().into_keys().collect();
        temporary.push("/dev".to_owned());
        let mounts = found.mounts.into_iter().flatten();
        let others: Vec<String> = mounts.filter_map(|mount| mount.destination).collect();
        match covering(directory, &temporary, &others) {
            None => Ok(()),
            Some(target) => Err(RuntimeError::Refused(format!(
                "{target} is in memory, and Docker cannot copy into it: if it is mounted from a relative path with \
                 :ro, change your local files and deploy again; otherwise write the file with `swarmlet exec -i \
                 SERVICE COMMAND`"
            ))),
        }
    }
}

/// The tmpfs that contains a directory, unless one of the other mounts is nearer.
fn covering<'a>(directory: &str, temporary: &'a [String], others: &[String]) -> Option<&'a String> {
    let contains = |target: &&String| path_below(target, directory).is_some();
    let nearest = temporary
        .iter()
        .filter(contains)
        .max_by_key(|it| it.len())?;
    let mut others = others.iter().filter(contains);
    (!others.any(|other| other.len() > nearest.len())).then_some(nearest)
}

impl ContainerFiles for EngineFiles {
    fn inspect(&self, path: String) -> BoxFuture<'_, Result<CopyPath, RuntimeError>> {
        async move {
            self.runtime.refuse_moved(&self.container, &path)?;
            let client = self.runtime.client(CALL_DEADLINE)?;
            let options = ContainerArchiveInfoOptions { path: path.clone() };
            let info = client.get_container_archive_info(&self.container, Some(options));
            match self.runtime.call(CALL_DEADLINE, info).await? {
                Answer::Value(info) => Ok(CopyPath {
                    exists: true,
                    is_directory: info.file_mode & DIRECTORY != 0,
                    link_target: info.link_target,
                }),
                Answer::Error(404, _) => Ok(CopyPath::default()),
                // The answer to HEAD has no text. A download fails for the same reason, and names it.
                Answer::Error(_, reason) => {
                    let named = self.download(path).await.err();
                    Err(named.unwrap_or(RuntimeError::Refused(reason)))
                }
            }
        }
        .boxed()
    }

    fn download(&self, path: String) -> BoxFuture<'_, Result<Download, RuntimeError>> {
        async move {
            self.runtime.refuse_moved(&self.container, &path)?;
            let client = self.runtime.client(CALL_DEADLINE)?;
            let options = DownloadFromContainerOptions { path };
            let mut parts = client
                .download_from_container(&self.container, Some(options))
                .boxed();
            // A refusal takes the place of the first part.
            let first = self
                .runtime
                .call(CALL_DEADLINE, parts.try_next())
                .await?
                .value()?;
            let runtime = self.runtime.clone();
            let rest = parts.map_err(move |error| runtime.strange(&root_cause(&error)));
            Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
        }
        .boxed()
    }

    fn upload(
        &self,
        to: CopyUpload,
        archive: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'_, Result<(), RuntimeError>> {
        async move {
            self.refuse_tmpfs(&to.directory).await?;
            let (archive, lacks_owner) = if to.for_container_user {
                let user = self.runtime.user_of(&self.container).await?;
                copy_owner::set(archive, user).await
            } else {
                (archive, false)
            };
            let client = self.runtime.client(UPLOAD_DEADLINE)?;
            let options = UploadToContainerOptions {
                path: to.directory,
                no_overwrite_dir_non_dir: Some("true".to_owned()),
                copy_uidgid: Some(lacks_owner.to_string()),
            };
            let body = bollard::body_stream(archive);
            let upload = client.upload_to_container(&self.container, Some(options), body);
            self.runtime.call(UPLOAD_DEADLINE, upload).await?.value()
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::covering;

    #[test]
    fn the_nearest_mount_decides_whether_a_directory_is_in_memory() {
        let temporary = ["/conf".to_owned(), "/data/cache".to_owned()];
        let others = ["/conf/volume".to_owned(), "/data".to_owned()];
        for (directory, expected) in [
            ("/conf", Some("/conf")),
            ("/conf/sites/", Some("/conf")),
            ("/conf/volume/a", None),
            ("/config", None),
            ("/data", None),
            ("/data/cache", Some("/data/cache")),
        ] {
            let found = covering(directory, &temporary, &others);
            assert_eq!(found.map(String::as_str), expected, "{directory}");
        }
    }
}
