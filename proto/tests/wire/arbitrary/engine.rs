//! Random options of container engines.

use super::*;

pub(super) fn engine_options() -> impl Strategy<Value = EngineOptions> {
    let list = || vec(text(), 0..3);
    let ulimit =
        (text(), any::<(i64, i64)>()).prop_map(|(name, (hard, soft))| Ulimit { name, hard, soft });
    let host = (text(), text()).prop_map(|(name, address)| ExtraHost { name, address });
    let first = (
        list(),
        list(),
        list(),
        vec(device(), 0..3),
        vec(gpus(), 0..2),
    );
    let second = (dns(), vec(host, 0..3), list(), labels(), vec(ulimit, 0..3));
    (first, second, group::<EngineSettings>())
        .prop_map(|(first, second, settings)| {
            let (cap_add, cap_drop, groups, devices, gpus) = first;
            let (dns, hosts, security, sysctls, ulimits) = second;
            EngineOptions {
                cap_add,
                cap_drop,
                groups,
                devices,
                gpus,
                dns,
                hosts,
                security,
                sysctls,
                ulimits,
                settings,
            }
        })
        .boxed()
}

fn device() -> impl Strategy<Value = Device> {
    (text(), text(), text()).prop_map(|(source, target, permissions)| Device {
        source,
        target,
        permissions,
    })
}

fn gpus() -> impl Strategy<Value = DeviceRequest> {
    let list = || vec(text(), 0..3);
    (text(), any::<Option<u64>>(), list(), list(), labels()).prop_map(
        |(driver, count, device_ids, capabilities, options)| DeviceRequest {
            driver,
            count,
            device_ids,
            capabilities,
            options,
        },
    )
}

fn dns() -> impl Strategy<Value = DnsConfig> {
    let list = || vec(text(), 0..3);
    (vec(any::<IpAddr>(), 0..3), list(), list()).prop_map(|(nameservers, search, options)| {
        DnsConfig {
            nameservers,
            search,
            options,
        }
    })
}

pub(super) fn mount_options() -> impl Strategy<Value = MountOptions> {
    let bind = (text(), any::<(bool, bool)>()).prop_map(
        |(propagation, (non_recursive, create_source))| BindOptions {
            propagation,
            non_recursive,
            create_source,
        },
    );
    let driver = (text(), labels()).prop_map(|(name, options)| VolumeDriver { name, options });
    let volume =
        (any::<bool>(), text(), labels(), driver).prop_map(|(no_copy, subpath, labels, driver)| {
            VolumeOptions {
                no_copy,
                subpath,
                labels,
                driver,
            }
        });
    let tmpfs = (any::<u64>(), any::<Option<u32>>(), vec(text(), 0..3)).prop_map(
        |(size_bytes, mode, options)| TmpfsOptions {
            size_bytes,
            mode,
            options,
        },
    );
    (bind, volume, tmpfs)
        .prop_map(|(bind, volume, tmpfs)| MountOptions {
            bind,
            volume,
            tmpfs,
        })
        .boxed()
}
