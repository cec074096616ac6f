//! Converts the flags for options that only container engines have.

use std::path::Path;

use anyhow::{Context, Result};
use swarmlet_core::edit::{EngineEdit, EngineKeys};
use swarmlet_core::model::{DnsConfig, EngineOptions, seccomp_file};

use crate::args::{EngineEditFlags, NewEngineFlags, ServiceFlags};

/// The options of a new service, as an edit of a service without any.
///
/// # Errors
/// A seccomp profile cannot be read.
pub(super) fn created(flags: &ServiceFlags, lists: &NewEngineFlags) -> Result<EngineEdit> {
    let mut edit = common(flags);
    edit.add = EngineOptions {
        groups: lists.group.clone(),
        devices: lists.device.clone(),
        dns: DnsConfig {
            nameservers: lists.dns.clone(),
            search: lists.dns_search.clone(),
            options: lists.dns_option.clone(),
        },
        hosts: lists.host.clone(),
        security: security(&lists.security_opt)?,
        sysctls: lists.sysctl.iter().cloned().collect(),
        ulimits: lists.ulimit.clone(),
        ..edit.add
    };
    Ok(edit)
}

/// The changes of an existing service.
///
/// # Errors
/// As [`created`].
pub(super) fn edited(flags: &ServiceFlags, lists: &EngineEditFlags) -> Result<EngineEdit> {
    let mut edit = common(flags);
    edit.add = EngineOptions {
        groups: lists.group_add.clone(),
        devices: lists.device_add.clone(),
        dns: DnsConfig {
            nameservers: lists.dns_add.clone(),
            search: lists.dns_search_add.clone(),
            options: lists.dns_option_add.clone(),
        },
        hosts: lists.host_add.clone(),
        security: security(&lists.security_opt_add)?,
        sysctls: lists.sysctl_add.iter().cloned().collect(),
        ulimits: lists.ulimit_add.clone(),
        ..edit.add
    };
    edit.remove = EngineKeys {
        groups: lists.group_rm.clone(),
        devices: lists.device_rm.clone(),
        dns: DnsConfig {
            nameservers: lists.dns_rm.clone(),
            search: lists.dns_search_rm.clone(),
            options: lists.dns_option_rm.clone(),
        },
        hosts: lists.host_rm.clone(),
        security: lists.security_opt_rm.clone(),
        sysctls: lists.sysctl_rm.clone(),
        ulimits: lists.ulimit_rm.clone(),
        ..edit.remove
    };
    Ok(edit)
}

fn common(flags: &ServiceFlags) -> EngineEdit {
    let settings = flags.table.0.engine.add.settings.clone();
    let flags = &flags.engine;
    let gpus = flags.gpus.as_ref().map(|gpus| gpus.0.clone());
    EngineEdit {
        remove: EngineKeys {
            gpus: gpus == Some(None),
            ..EngineKeys::default()
        },
        add: EngineOptions {
            cap_add: flags.cap_add.clone(),
            cap_drop: flags.cap_drop.clone(),
            gpus: gpus.flatten().into_iter().collect(),
            settings,
            ..EngineOptions::default()
        },
    }
}

/// Replaces the files of seccomp profiles by their contents, because nodes do not have these files.
fn security(options: &[String]) -> Result<Vec<String>> {
    let with_content = |option: &String| -> Result<String> {
        let Some(file) = seccomp_file(option) else {
            return Ok(option.clone());
        };
        let profile = seccomp_profile(Path::new(file))?;
        Ok(format!("seccomp={profile}"))
    };
    options.iter().map(with_content).collect()
}

fn seccomp_profile(file: &Path) -> Result<String> {
    let failed = || format!("cannot read the seccomp profile {}", file.display());
    let text = crate::small_file::text(file).with_context(failed)?;
    let profile: serde_json::Value = serde_json::from_str(&text).with_context(failed)?;
    Ok(profile.to_string())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use swarmlet_core::model::ServiceSpec;

    use crate::args::{Cli, Command, ServiceCommand};
    use crate::spec::{edit, service_spec};

    fn created(line: &[&str]) -> Result<ServiceSpec, String> {
        let start = ["swarmlet", "service", "create", "--name=ng"].iter();
        let cli = Cli::try_parse_from(start.chain(line).chain(&["i"]));
        match cli.map_err(|error| error.to_string())?.command {
            Command::Service(ServiceCommand::Create(args)) => {
                service_spec(&args).map_err(|error| format!("{error:#}"))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Creating a service and then updating it gives the same specification as creating it with other
    /// flags.
    #[track_caller]
    fn check(before: &[&str], update: &[&str], after: &[&str]) {
        let start = ["swarmlet", "service", "update", "ng"].iter();
        let edit = match Cli::try_parse_from(start.chain(update)).unwrap().command {
            Command::Service(ServiceCommand::Update(args)) => edit(&args).unwrap(),
            other => panic!("{other:?}"),
        };
        let mut spec = created(before).unwrap();
        edit.apply(&mut spec).unwrap();
        spec.normalize();
        assert_eq!(spec, created(after).unwrap());
    }

    #[test]
    fn every_flag_finds_its_place() {
        let spec = created(&[
            "--cap-add=net_admin",
            "--cap-drop=ALL",
            "--device=/dev/snd",
            "--dns=10.0.0.2",
            "--dns-option=use-vc",
            "--dns-search=example.com",
            "--gpus=all",
            "--group=mail",
            "--host=db:10.0.0.7",
            "--init",
            "-i",
            "--ipc=host",
            "--oom-score-adj=-5",
            "--pid=host",
            "--privileged",
            "--read-only",
            "--runtime=runc",
            "--security-opt=no-new-privileges:true",
            "--shm-size=64m",
            "--sysctl=net.core.somaxconn=9",
            "-t",
            "--ulimit=nofile=1:2",
            "--userns=host",
        ]);
        let options = &spec.unwrap().task.containers[0].engine;
        let expected = "{\"CapabilityAdd\":[\"CAP_NET_ADMIN\"],\"CapabilityDrop\":[\"ALL\"],\"Groups\":[\"mail\"],\
            \"Devices\":[{\"PathOnHost\":\"/dev/snd\",\"PathInContainer\":\"/dev/snd\",\"CgroupPermissions\":\"rwm\"}],\
            \"DeviceRequests\":[{\"Capabilities\":[\"gpu\"]}],\
            \"DNSConfig\":{\"Nameservers\":[\"10.0.0.2\"],\"Search\":[\"example.com\"],\"Options\":[\"use-vc\"]},\
            \"Hosts\":[\"10.0.0.7 db\"],\"SecurityOpt\":[\"no-new-privileges=true\"],\
            \"Sysctls\":{\"net.core.somaxconn\":\"9\"},\"Ulimits\":[{\"Name\":\"nofile\",\"Hard\":2,\"Soft\":1}],\
            \"Init\":true,\"TTY\":true,\"OpenStdin\":true,\"ReadOnly\":true,\"Privileged\":true,\"ShmSize\":67108864,\
            \"OomScoreAdj\":-5,\"IpcMode\":\"host\",\"PidMode\":\"host\",\"UsernsMode\":\"host\",\"Runtime\":\"runc\"}";
        assert_eq!(serde_json::to_string(options).unwrap(), expected);
    }

    #[test]
    fn updates_add_and_remove() {
        check(
            &["--cap-add=KILL", "--dns=10.0.0.2", "--group=mail"],
            &[
                "--cap-drop=KILL",
                "--dns-rm=10.0.0.2",
                "--dns-add=10.0.0.3",
                "--group-add=www",
            ],
            &["--dns=10.0.0.3", "--group=mail", "--group=www"],
        );
        check(
            &["--host=a:10.0.0.1", "--host=b:10.0.0.2", "--ulimit=core=0"],
            &[
                "--host-rm=a",
                "--host-add=c:10.0.0.3",
                "--ulimit-add=core=1",
            ],
            &["--host=b:10.0.0.2", "--host=c:10.0.0.3", "--ulimit=core=1"],
        );
        check(
            &["--sysctl=kernel.shmall=1", "--security-opt=label=disable"],
            &["--sysctl-rm=kernel.shmall", "--security-opt-rm=label"],
            &[],
        );
        check(
            &["--device=/dev/snd", "--dns-search=a", "--dns-option=use-vc"],
            &[
                "--device-rm=/dev/snd",
                "--dns-search-rm=a",
                "--dns-option-rm=use-vc",
            ],
            &[],
        );
    }

    #[test]
    fn updates_replace_single_values() {
        check(&["--gpus=2"], &["--gpus=all"], &["--gpus=all"]);
        check(
            &["--gpus=2", "--shm-size=1g"],
            &["--gpus=0", "--shm-size=0"],
            &[],
        );
        check(
            &["--init", "-t"],
            &["--init=false"],
            &["--init=false", "--tty"],
        );
        check(&["--runtime=runc"], &["--runtime="], &[]);
        check(&["--network=host"], &["--network-rm=host"], &[]);
    }

    #[test]
    fn seccomp_profiles_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("profile.json");
        let flag = format!("--security-opt=seccomp={}", path.display());
        let missing = created(&[&flag]).unwrap_err();
        assert!(
            missing.starts_with("cannot read the seccomp profile"),
            "{missing}"
        );
        std::fs::write(&path, "{ \"defaultAction\":\n \"SCMP_ACT_ALLOW\" }").unwrap();
        let spec = created(&[&flag]).unwrap();
        let expected = "seccomp={\"defaultAction\":\"SCMP_ACT_ALLOW\"}";
        assert_eq!(spec.task.containers[0].engine.security, [expected]);
        std::fs::write(&path, "no JSON").unwrap();
        assert!(created(&[&flag]).is_err());
    }
}
