//! Builds the command line, environment and user of a task's process.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use swarmlet_core::model::{
    ContainerSpec, EngineNetwork, HealthTest, LogDriver, Task, TaskPort, log_bytes, signal_number,
};

use super::super::placeholder::{expand, expand_hostname};
use super::super::{NO_CLIENTS, RuntimeError, Scope, generic, plain_files};
use super::files::{Port, Spec};
use super::records::Limits;

/// The image that is built into the program.
const WHOAMI: &str = "whoami";

/// Names the directory that has the task's secrets and configs at their paths. A plain process has no mounts.
const FILES: &str = "SWARMLET_FILES";

/// Default search path of a task, the same as in Docker.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns what the shim must start for a task.
///
/// # Errors
/// [`RuntimeError::Rejected`] if the task needs something that a plain process cannot have, or if its executable,
/// directory or user does not exist.
pub(super) fn spec(
    scope: &Scope,
    task: &Task,
    ports: &[TaskPort],
    own: &Path,
) -> Result<Spec, RuntimeError> {
    let Some(container) = task.spec.container() else {
        return rejected("the task has no container".to_owned());
    };
    if task.spec.needs_client() {
        return rejected(NO_CLIENTS.to_owned());
    }
    refuse_what_needs_an_engine(container)?;
    // A process uses the host's network, and reaches what a container in the network `bridge` reaches.
    if task.spec.engine_network() == Some(EngineNetwork::None) {
        return rejected("the process runtime does not support network none".to_owned());
    }
    signal(container.settings.stop_signal.as_deref())?;
    let (program, args) = command(container, own)?;
    let workdir = container.settings.workdir.as_ref().map(PathBuf::from);
    if let Some(dir) = &workdir
        && !dir.is_dir()
    {
        return rejected(format!("no such directory: {}", dir.display()));
    }
    Ok(Spec {
        name: task.name(),
        program,
        args,
        env: environment(scope, task, container, ports)?,
        workdir,
        user: container.settings.user.as_deref().map(user).transpose()?,
        stop_signal: container.settings.stop_signal.clone(),
        log: limits(task.spec.log_driver.as_ref())?,
        ports: ports.iter().map(Port::from).collect(),
        address: Some(scope.advertise),
        groups: Vec::new(),
    })
}

/// Parses a signal's name, with or without `SIG`, or its number. The default is TERM.
///
/// # Errors
/// [`RuntimeError::Rejected`] for an unknown signal.
pub(super) fn signal(name: Option<&str>) -> Result<Signal, RuntimeError> {
    let Some(name) = name else {
        return Ok(Signal::TERM);
    };
    signal_number(name)
        .and_then(|number| Signal::from_named_raw(number.into()))
        .ok_or_else(|| RuntimeError::Rejected(format!("invalid stop signal {name:?}")))
}

fn refuse_what_needs_an_engine(container: &ContainerSpec) -> Result<(), RuntimeError> {
    if !container.mounts.is_empty() {
        return rejected("the process runtime does not support mounts".to_owned());
    }
    if let Some(health) = &container.health
        && matches!(health.test, HealthTest::Shell(_) | HealthTest::Exec(_))
    {
        return rejected("the process runtime does not support health checks".to_owned());
    }
    match container.engine.in_use().first() {
        Some((option, _)) => rejected(format!("the process runtime does not support --{option}")),
        None => Ok(()),
    }
}

/// Returns the log's size limits, from the options of Docker's log drivers `json-file` and `local`.
fn limits(driver: Option<&LogDriver>) -> Result<Limits, RuntimeError> {
    let mut limits = Limits::default();
    let Some(LogDriver { name, options }) = driver else {
        return Ok(limits);
    };
    match name.as_str() {
        "none" => return Ok(Limits::NONE),
        "json-file" | "local" => {}
        _ => {
            return rejected(format!(
                "logger: no log driver named '{name}' is registered (the process runtime supports \
                 json-file, local and none)"
            ));
        }
    }
    for (option, value) in options {
        let known = match option.as_str() {
            "max-size" => log_bytes(value).map(|size| limits.file_bytes = size),
            "max-file" => value
                .parse()
                .ok()
                .filter(|files| *files > 0)
                .map(|files| limits.files = files),
            _ => return rejected(format!("unknown log opt '{option}' for {name} log driver")),
        };
        if known.is_none() {
            return rejected(format!("invalid value {value:?} of log opt {option}"));
        }
    }
    Ok(limits)
}

fn command(container: &ContainerSpec, own: &Path) -> Result<(PathBuf, Vec<String>), RuntimeError> {
    let mut args = container.args.clone();
    if let Some((program, first)) = container.entrypoint.split_first()
        && !program.is_empty()
    {
        args.splice(0..0, first.iter().cloned());
        return Ok((executable(program)?, args));
    }
    if container.image == WHOAMI || container.image.starts_with("whoami:") {
        args.insert(0, WHOAMI.to_owned());
        return Ok((own.to_owned(), args));
    }
    Ok((executable(&container.image)?, args))
}

/// Checks the path of an executable. It must be absolute: the user who creates the service does not know the agent's
/// working directory and search path.
fn executable(path: &str) -> Result<PathBuf, RuntimeError> {
    let path = PathBuf::from(path);
    let runs = path.is_absolute()
        && fs::metadata(&path)
            .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    if runs {
        return Ok(path);
    }
    rejected(format!(
        "No such image: {} (the process runtime expects the absolute path of an executable, or \
         whoami)",
        path.display()
    ))
}

fn environment(
    scope: &Scope,
    task: &Task,
    container: &ContainerSpec,
    ports: &[TaskPort],
) -> Result<Vec<(String, String)>, RuntimeError> {
    let hostname = match &container.settings.hostname {
        Some(name) => expand_hostname(name, scope, task)?,
        None => task.id.short().to_owned(),
    };
    let mut env = BTreeMap::from([
        ("PATH".to_owned(), PATH.to_owned()),
        ("HOSTNAME".to_owned(), hostname),
        // Agents on the same machine have different addresses, and their tasks may use the same port.
        ("SWARMLET_ADDRESS".to_owned(), scope.advertise.to_string()),
    ]);
    if let Some(port) = ports.first() {
        env.insert("PORT".to_owned(), port.host.to_string());
    }
    for entry in &container.env {
        // As in Docker, an entry without a value removes the variable.
        match entry.split_once('=') {
            Some((name, value)) => {
                env.insert(name.to_owned(), expand(value, scope, task)?);
            }
            None => {
                env.remove(entry);
            }
        }
    }
    env.extend(generic::variables(task));
    if container.files().next().is_some() {
        let directory = plain_files::of_task(scope, &task.id)?;
        env.insert(FILES.to_owned(), directory.display().to_string());
    }
    Ok(env.into_iter().collect())
}

/// Parses `user[:group]`, each a name or a number.
pub(super) fn user(text: &str) -> Result<(u32, u32), RuntimeError> {
    let (user, group) = match text.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (text, None),
    };
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let entry = passwd.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        let found = fields.len() > 3 && (fields[0] == user || fields[2] == user);
        found.then(|| (fields[2].parse().ok(), fields[3].parse().ok()))
    });
    let unknown =
        |what: &str, name: &str| RuntimeError::Rejected(format!("unable to find {what} {name}"));
    let id = entry
        .and_then(|(id, _)| id)
        .or_else(|| user.parse().ok())
        .ok_or_else(|| unknown("user", user))?;
    let group = match group {
        Some(group) => group_id(group).ok_or_else(|| unknown("group", group))?,
        None => entry.and_then(|(_, group)| group).unwrap_or(0),
    };
    Ok((id, group))
}

fn group_id(name: &str) -> Option<u32> {
    let groups = fs::read_to_string("/etc/group").unwrap_or_default();
    groups
        .lines()
        .find_map(|line| {
            let mut fields = line.split(':');
            (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok())?
        })
        .or_else(|| name.parse().ok())
}

fn rejected<T>(reason: String) -> Result<T, RuntimeError> {
    Err(RuntimeError::Rejected(reason))
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::FileReference;

    use super::*;
    use crate::worker::fake;

    #[track_caller]
    fn check(edit: impl FnOnce(&mut ContainerSpec), expected: Result<(&str, &[&str]), &str>) {
        let task = fake::task(5, |task| edit(&mut task.spec.containers[0]));
        let found = spec(&fake::scope("/tasks"), &task, &[], Path::new("/own"))
            .map(|spec| (spec.program.display().to_string(), spec.args))
            .map_err(|error| error.to_string());
        match (found, expected) {
            (Ok((program, args)), Ok(expected)) => {
                let args: Vec<&str> = args.iter().map(String::as_str).collect();
                assert_eq!((program.as_str(), args.as_slice()), expected);
            }
            (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
            (found, expected) => panic!("{found:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn commands() {
        check(|_| {}, Ok(("/own", &["whoami"])));
        check(
            |c| c.args = vec!["x".into()],
            Ok(("/own", &["whoami", "x"])),
        );
        check(
            |c| {
                c.image = "/bin/sh".into();
                c.args = vec!["-c".into(), "true".into()];
            },
            Ok(("/bin/sh", &["-c", "true"])),
        );
        check(
            |c| {
                c.entrypoint = vec!["/bin/sh".into(), "-c".into()];
                c.args = vec!["true".into()];
            },
            Ok(("/bin/sh", &["-c", "true"])),
        );
        check(
            |c| c.image = "/nonexistent".into(),
            Err("No such image: /nonexistent"),
        );
        check(|c| c.image = "sh".into(), Err("No such image: sh"));
        check(
            |c| c.settings.workdir = Some("/nonexistent".into()),
            Err("no such directory"),
        );
        check(
            |c| c.settings.user = Some("nobody-here".into()),
            Err("unable to find user"),
        );
        check(
            |c| c.settings.stop_signal = Some("SIGNO".into()),
            Err("invalid stop signal"),
        );
        check(
            |c| c.engine.settings.read_only = Some(true),
            Err("does not support --read-only"),
        );
        check(
            |c| c.engine.settings.tty = Some(false),
            Ok(("/own", &["whoami"])),
        );
    }

    #[test]
    fn the_environment_names_port_and_host() {
        let task = fake::task(5, |task| {
            let container = &mut task.spec.containers[0];
            container.env = vec!["A={{.Task.Slot}}".into(), "PATH".into()];
        });
        let port = TaskPort {
            target: 80,
            host: 20_001,
            protocol: swarmlet_core::model::Protocol::Tcp,
            mode: swarmlet_core::model::PortMode::Ingress,
        };
        let spec = spec(&fake::scope("/tasks"), &task, &[port], Path::new("/own")).unwrap();
        let env: Vec<String> = spec
            .env
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        assert_eq!(
            env,
            [
                "A=1",
                "HOSTNAME=000000000000",
                "PORT=20001",
                "SWARMLET_ADDRESS=127.0.0.1"
            ]
        );
    }

    #[test]
    fn the_environment_names_the_directory_with_secrets() {
        let task = fake::task(5, |task| {
            task.spec.containers[0].secrets = vec![FileReference::new("key")];
        });
        let env = |scope: &Scope| {
            let spec = spec(scope, &task, &[], Path::new("/own"))?;
            let found = spec.env.into_iter().find(|(name, _)| name == FILES);
            Ok::<_, RuntimeError>(found.unwrap().1)
        };
        let mut scope = fake::scope("/tasks");
        assert_eq!(env(&scope), Ok(format!("/tasks/files/{}", task.id)));
        scope.files = None;
        assert!(env(&scope).is_err());
    }

    #[test]
    fn log_drivers_are_dockers() {
        let check = |name: &str, options: &[(&str, &str)]| {
            let driver = LogDriver {
                name: name.to_owned(),
                options: options
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                    .collect(),
            };
            limits(Some(&driver)).map(|limits| (limits.file_bytes, limits.files))
        };
        assert_eq!(limits(None), Ok(Limits::default()));
        assert_eq!(check("none", &[]), Ok((0, 0)));
        assert_eq!(check("local", &[]), Ok((10 << 20, 2)));
        let options = [("max-size", "64k"), ("max-file", "5")];
        assert_eq!(check("json-file", &options), Ok((64 << 10, 5)));
        for (name, options, error) in [
            ("gelf", &[][..], "no log driver named 'gelf'"),
            (
                "json-file",
                &[("max-files", "2")],
                "unknown log opt 'max-files'",
            ),
            (
                "json-file",
                &[("max-size", "many")],
                "invalid value \"many\"",
            ),
            ("json-file", &[("max-size", "0")], "invalid value \"0\""),
            ("json-file", &[("max-file", "0")], "invalid value \"0\""),
        ] {
            let refused = check(name, options).unwrap_err().to_string();
            assert!(refused.contains(error), "{refused}");
        }
    }

    #[test]
    fn signals_by_name_and_number() {
        for (name, expected) in [
            (None, Signal::TERM),
            (Some("SIGQUIT"), Signal::QUIT),
            (Some("usr1"), Signal::USR1),
            (Some("9"), Signal::KILL),
        ] {
            assert_eq!(signal(name), Ok(expected), "{name:?}");
        }
    }

    #[test]
    fn users_by_name_and_number() {
        assert_eq!(user("root"), Ok((0, 0)));
        assert_eq!(user("0:0"), Ok((0, 0)));
        assert_eq!(user("12345:54321"), Ok((12345, 54321)));
        assert_eq!(user("root:root"), Ok((0, 0)));
    }
}
