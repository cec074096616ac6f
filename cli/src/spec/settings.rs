//! Converts the flags that `service create` and `service update` share.

use anyhow::{Result, bail};
use swarmlet_core::edit::{ResourceSettings, ServiceSettings};
use swarmlet_core::model::{
    CheckTiming, ContainerSettings, HealthTiming, LbConfig, LbPolicy, RestartCondition,
    RestartPolicy,
};

use crate::args::{LbPolicyArg, RestartConditionArg, ServiceFlags};

/// The settings that were given.
///
/// # Errors
/// Two flags contradict each other, or a command cannot be split.
pub(super) fn settings(flags: &ServiceFlags) -> Result<ServiceSettings> {
    let health = HealthTiming {
        interval: flags.health_interval,
        timeout: flags.health_timeout,
        start_period: flags.health_start_period,
        start_interval: flags.health_start_interval,
        retries: flags.health_retries,
    };
    if flags.no_healthcheck && (flags.health_cmd.is_some() || !health.is_empty()) {
        bail!("--no-healthcheck conflicts with --health-* options");
    }
    let check = &flags.check;
    let check_timing = CheckTiming {
        interval: check.check_interval,
        timeout: check.check_timeout,
        rise: check.check_rise,
        fall: check.check_fall,
        start_period: check.check_start_period,
    };
    if check.no_check && !check_timing.is_empty() {
        bail!("--no-check conflicts with --check-* options");
    }
    let probe = check.check_http.as_ref().or(check.check_tcp.as_ref());
    Ok(ServiceSettings {
        entrypoint: flags.entrypoint.as_deref().map(words).transpose()?,
        replicas: flags.replicas,
        autoscale: flags.autoscale,
        autoscale_cpu: flags.autoscale_cpu,
        max_concurrent: flags.max_concurrent,
        limits: ResourceSettings {
            nano_cpus: flags.limit_cpu,
            memory_bytes: flags.limit_memory,
            pids: flags.limit_pids,
        },
        reservations: ResourceSettings {
            nano_cpus: flags.reserve_cpu,
            memory_bytes: flags.reserve_memory,
            pids: None,
        },
        restart: RestartPolicy {
            condition: flags.restart_condition.map(Into::into),
            delay: flags.restart_delay,
            max_attempts: flags.restart_max_attempts,
            window: flags.restart_window,
        },
        max_replicas: flags.replicas_max_per_node,
        strategy: flags.placement_strategy.map(Into::into),
        log_driver: flags.log_driver.clone(),
        log_options: flags.log_opt.iter().cloned().collect(),
        container: ContainerSettings {
            hostname: flags.hostname.clone(),
            user: flags.user.clone(),
            workdir: flags.workdir.clone(),
            stop_signal: flags.stop_signal.clone(),
            stop_grace_period: flags.stop_grace_period,
            unhealthy_action: check.unhealthy_action.map(Into::into),
        },
        health_command: flags.health_cmd.clone(),
        health,
        no_health: flags.no_healthcheck,
        check: probe.cloned().map(Into::into),
        check_timing,
        no_check: check.no_check,
        lb: LbConfig {
            policy: flags.lb_policy.map(Into::into),
            prefer_local: flags.lb_prefer_local,
            drain_timeout: flags.drain_timeout,
            endpoint_mode: flags.endpoint_mode.map(Into::into),
        },
        update: (&flags.update_config).into(),
        rollback: (&flags.rollback_config).into(),
        ..ServiceSettings::default()
    })
}

impl From<LbPolicyArg> for LbPolicy {
    fn from(arg: LbPolicyArg) -> Self {
        match arg {
            LbPolicyArg::RoundRobin => Self::RoundRobin,
            LbPolicyArg::LeastConn => Self::LeastConn,
            LbPolicyArg::SourceHash => Self::SourceHash,
        }
    }
}

impl From<RestartConditionArg> for RestartCondition {
    fn from(arg: RestartConditionArg) -> Self {
        match arg {
            RestartConditionArg::None => Self::None,
            RestartConditionArg::OnFailure => Self::OnFailure,
            RestartConditionArg::Any => Self::Any,
        }
    }
}

/// Splits a command at spaces, except in quotes or after a backslash, like a shell.
pub(super) fn words(text: &str) -> Result<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            (c, Some(open)) if c == open => quote = None,
            ('\\', None | Some('"')) => match chars.next() {
                Some(next) => word.get_or_insert_default().push(next),
                None => bail!("invalid command {text:?}: a backslash at the end"),
            },
            (c, Some(_)) => word.get_or_insert_default().push(c),
            ('"' | '\'', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (c, None) if c.is_whitespace() => words.extend(word.take()),
            (c, None) => word.get_or_insert_default().push(c),
        }
    }
    if quote.is_some() {
        bail!("invalid command {text:?}: a quote is not closed");
    }
    words.extend(word);
    Ok(words)
}
