//! Finds the name that a misspelt one stands for.

/// Longer names are not compared: the time grows with the square of the length.
const MAX_COMPARED: usize = 64;

/// What to do about a name that is not defined: take the known one that is closest, or else `otherwise`.
pub(crate) fn advice<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str>,
    otherwise: &str,
) -> String {
    let known = known.map(|known| (distance(name, known), known));
    // Every short name is close to every other one.
    let close = known.filter(|(distance, known)| {
        *distance <= 2 && (2 * distance <= name.len() || letters(name) == letters(known))
    });
    match close.min() {
        Some((_, known)) => format!("did you mean {known}?"),
        None => otherwise.to_owned(),
    }
}

fn letters(text: &str) -> Vec<u8> {
    let mut letters = text.as_bytes().to_vec();
    letters.sort_unstable();
    letters
}

/// Whether a key with `x-` is probably meant as a known one. Two letters make another word of a short key: `x-dns` is
/// not `x-tls`.
pub(crate) fn is_misspelt(name: &str, known: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let may_differ_twice = known.len() > 8 || letters(&name) == letters(known);
    let is_inflected = name.strip_suffix("ing") == Some(known.trim_end_matches('e'));
    known.starts_with("x-")
        && (is_inflected || distance(&name, known) <= 1 + usize::from(may_differ_twice))
}

/// The number of letters to insert, remove or replace that turn one text into the other.
pub(crate) fn distance(one: &str, other: &str) -> usize {
    let longer = one.len().max(other.len());
    if longer > MAX_COMPARED {
        return longer;
    }
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (i, a) in one.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in other.bytes().enumerate() {
            let replaced = diagonal + usize::from(a != b);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::distance;

    #[test]
    fn distances_of_texts() {
        for (one, other, expected) in [
            ("", "ab", 2),
            ("image", "image", 0),
            ("enviroment", "environment", 1),
            ("prots", "ports", 2),
            ("comand", "commands", 2),
        ] {
            assert_eq!(distance(one, other), expected, "{one} {other}");
            assert_eq!(distance(other, one), expected, "{other} {one}");
        }
    }
}
