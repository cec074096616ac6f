//! Amounts as people write them in Compose files.

pub(crate) const SECOND: i64 = 1_000_000_000;
pub(crate) const MEBIBYTE: i64 = 1 << 20;

/// `90s`, in the largest unit that loses nothing.
pub(crate) fn duration(nanoseconds: i64) -> String {
    match nanoseconds {
        0 => "0s".to_owned(),
        _ => in_unit(
            nanoseconds,
            &[
                (3600 * SECOND, "h"),
                (60 * SECOND, "m"),
                (SECOND, "s"),
                (1_000_000, "ms"),
                (1, "ns"),
            ],
        ),
    }
}

/// `512M`, in the largest unit that loses nothing.
pub(crate) fn size(bytes: i64) -> String {
    in_unit(bytes, &[(1 << 30, "G"), (MEBIBYTE, "M"), (1 << 10, "K")])
}

fn in_unit(amount: i64, units: &[(i64, &str)]) -> String {
    match units.iter().find(|(scale, _)| amount % scale == 0) {
        Some((scale, unit)) => format!("{}{unit}", amount / scale),
        None => amount.to_string(),
    }
}

/// `0.25`.
pub(crate) fn cpus(nano_cpus: i64) -> String {
    let text = format!("{}.{:09}", nano_cpus / SECOND, nano_cpus % SECOND);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
