//! Property tests of the configuration language. No input may cause a panic or an endless loop.

use proptest::prelude::*;

use super::*;

/// Test source that returns the same text for every file and every one-letter variable, making
/// includes and references recursive.
struct SameText(String);

impl Sources for SameText {
    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        let is_known = path.file_name().is_some_and(|name| name.len() == 1);
        if is_known {
            Ok(self.0.clone().into_bytes())
        } else {
            Err("none".to_owned())
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name.len() == 1).then(|| self.0.clone())
    }
}

/// Generates random configurations by concatenating syntax fragments.
fn random_pieces() -> impl Strategy<Value = String> {
    let pieces = prop::sample::select(vec![
        "a",
        "b",
        "include ",
        "$",
        "$a",
        "$b",
        "=",
        ":",
        " ",
        "\t",
        "\n",
        "\r\n",
        ",",
        ";",
        "{",
        "}",
        "[",
        "]",
        "(",
        ")",
        "'",
        "\"",
        "\\",
        "\\x4",
        "\\n",
        "#",
        "//",
        "/",
        "1",
        "-",
        ".",
        "2016-05-04T18:53:41Z",
        "k",
        "kb",
        "9223372036854775807",
        "true",
        "\u{fc}",
        "\0",
        "'c'",
    ]);
    prop::collection::vec(pieces, 0..24).prop_map(|pieces| pieces.concat())
}

fn value() -> impl Strategy<Value = String> {
    let text = "[ -~]{0,8}".prop_map(|text| format!("{text:?}"));
    let leaf = prop_oneof![
        any::<i64>().prop_map(|n| n.to_string()),
        Just("yes".to_owned()),
        text
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        let values = prop::collection::vec(inner, 0..4);
        prop_oneof![
            values
                .clone()
                .prop_map(|values| format!("[{}]", values.join(", "))),
            values.prop_map(|values| {
                let pairs = values
                    .iter()
                    .enumerate()
                    .map(|(n, value)| format!("k{n}: {value}"));
                format!("{{ {} }}", pairs.collect::<Vec<_>>().join("; "))
            }),
        ]
    })
}

proptest! {
    #[test]
    fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = parse_text(Path::new("a"), &bytes, &mut SameText(String::new()));
    }

    #[test]
    fn random_pieces_do_not_panic_or_hang(text in random_pieces(), other in random_pieces()) {
        if let Err(error) = parse_text(Path::new("z"), text.as_bytes(), &mut SameText(other)) {
            for error in error.errors {
                prop_assert_eq!(error.to_string().lines().count(), 1, "an error is one line");
            }
        }
    }

    #[test]
    fn well_formed_text_loads(values in prop::collection::vec(value(), 0..6)) {
        let text: String = values.iter().enumerate().map(|(n, value)| format!("k{n} = {value}\n")).collect();
        let map = parse_text(Path::new("a"), text.as_bytes(), &mut SameText(String::new()))?;
        prop_assert_eq!(map.len(), values.len());
    }

    #[test]
    fn truncated_text_adds_no_keys(values in prop::collection::vec(value(), 1..4), cut: prop::sample::Index) {
        let text: String = values.iter().enumerate().map(|(n, value)| format!("k{n} = {value}\n")).collect();
        let text = &text.as_bytes()[..cut.index(text.len())];
        if let Ok(map) = parse_text(Path::new("a"), text, &mut SameText(String::new())) {
            prop_assert!(map.len() <= values.len());
        }
    }
}
