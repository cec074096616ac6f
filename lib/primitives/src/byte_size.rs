//! Numbers of bytes as text, in Docker's notation.

/// An amount of data, with at most three digits and in powers of 1000: `1.2kB`.
#[must_use]
pub fn decimal(count: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let mut unit = 0;
    let mut scale: u64 = 1;
    while count / scale >= 1000 && unit + 1 < UNITS.len() {
        scale *= 1000;
        unit += 1;
    }
    let whole = count / scale;
    if unit == 0 || whole >= 100 {
        return format!("{whole}{}", UNITS[unit]);
    }
    let tenths = count % scale * 10 / scale;
    format!("{whole}.{tenths}{}", UNITS[unit])
}

/// An amount of memory or disk space, in the units of `--limit-memory`: `1.5GiB`.
#[must_use]
pub fn binary(count: u64) -> String {
    match count as f64 / f64::from(1 << 20) {
        mebibytes @ ..10.0 => format!("{mebibytes:.1}MiB"),
        mebibytes @ ..1024.0 => format!("{mebibytes:.0}MiB"),
        mebibytes => format!("{:.1}GiB", mebibytes / 1024.0),
    }
}

/// The value of a setting, in the largest binary unit that needs no rounding: `1536MiB`.
#[must_use]
pub fn exact(count: u64) -> String {
    let mut units = [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter();
    let unit = units.find(|(bits, _)| count != 0 && count.trailing_zeros() >= *bits);
    let (bits, unit) = unit.unwrap_or((0, "B"));
    format!("{}{unit}", count >> bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_notation_chooses_its_unit() {
        let check = |count, expected: [&str; 3]| {
            assert_eq!([decimal(count), binary(count), exact(count)], expected);
        };
        check(0, ["0B", "0.0MiB", "0B"]);
        check(999, ["999B", "0.0MiB", "999B"]);
        check(99_999, ["99.9kB", "0.1MiB", "99999B"]);
        check(512 << 20, ["536MB", "512MiB", "512MiB"]);
        check(1536 << 20, ["1.6GB", "1.5GiB", "1536MiB"]);
        assert_eq!(decimal(u64::MAX), "18.4EB");
    }
}
