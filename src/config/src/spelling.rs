//! Finds the known name that a mistyped key or flag stands for.

/// Largest difference in length for which two words are compared.
const LENGTH_DIFFERENCE_MAX: usize = 32;

/// Minimum number of letters of a word that counts as the start of a longer one.
const PREFIX_LETTERS_MIN: usize = 4;

/// Returns the name with the fewest differences from `word`, ignoring case. Of equally near names,
/// the first one wins.
///
/// Returns `None` if no name is similar. A name is similar if about a third of its letters
/// differ, or if one of both words starts with the other.
pub(super) fn nearest<'a>(word: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let similar = names.filter_map(|name| {
        let lower = name.to_lowercase();
        let edits = edits(&word, &lower);
        let length = letters(name).count();
        let is_close = edits <= (length + 1) / 3 && edits < length;
        let is_start = letters(&word).count().min(length) >= PREFIX_LETTERS_MIN
            && letters(&word).zip(letters(&lower)).all(|(a, b)| a == b);
        (is_close || is_start).then_some((edits, name))
    });
    similar
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, name)| name)
}

/// Returns the letters and digits of a name, without characters such as `_` and `-`.
pub(super) fn letters(text: &str) -> impl Iterator<Item = char> + Clone {
    text.chars().filter(|c| c.is_alphanumeric())
}

/// Returns the edit distance between two words. An edit inserts, removes or replaces a letter, or
/// swaps two adjacent letters. Only [`letters`] count.
pub(super) fn edits(a: &str, b: &str) -> usize {
    let (a, b): (String, String) = (letters(a).collect(), letters(b).collect());
    // Keys can be long, and names are short.
    if a.len().abs_diff(b.len()) > LENGTH_DIFFERENCE_MAX {
        return usize::MAX;
    }
    strsim::osa_distance(&a, &b)
}

/// Returns whether `key` contains the option `name` after a comma or similar separator.
///
/// This catches values split by a line break (`user: der` followed by `ek,password: x`) and dotted
/// keys borrowed from other formats (`authorization.user`).
pub(super) fn is_behind_comma(key: &str, name: &str) -> bool {
    let ends = [',', ';', '{', '}', '[', ']', '\'', '"', '.'];
    key.split(ends).skip(1).any(|part| part == name)
}

/// Returns whether two names differ only in characters such as `_` and `-`.
pub(super) fn is_same(key: &str, name: &str) -> bool {
    letters(key).eq(letters(name))
}

/// Returns whether `key` is a likely misspelling of `name`, an option from a different block. Short
/// names must match exactly.
pub(super) fn is_close(key: &str, name: &str) -> bool {
    is_same(key, name) || name.len() > 4 && edits(key, name) <= edits_max(name)
}

/// Returns the maximum edit distance at which a key counts as a misspelling of `name`.
pub(super) fn edits_max(name: &str) -> usize {
    if name.len() < 8 { 1 } else { 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_similar_name_is_found() {
        let names = ["D", "port", "http_port", "https_port", "max_connections"];
        for (word, expected) in [
            ("d", Some("D")),
            ("prot", Some("port")),
            ("HTTPS-PORT", Some("https_port")),
            ("htp_port", Some("http_port")),
            ("max_conn", Some("max_connections")),
            ("port_number", Some("port")),
            ("x", None),
            ("max", None),
            ("nonsense", None),
            ("", None),
        ] {
            assert_eq!(nearest(word, names.into_iter()), expected, "{word}");
        }
    }
}
