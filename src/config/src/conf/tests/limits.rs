//! Tests with endless or very long input.

use super::*;

/// Test source in which every file includes another one.
struct EndlessIncludes;

impl Sources for EndlessIncludes {
    fn read_file(&mut self, _: &Path) -> Result<Vec<u8>, String> {
        Ok(b"include d/x.conf".to_vec())
    }

    fn variable(&self, name: &str) -> Option<String> {
        Some(format!("[$x{name}]"))
    }
}

fn innermost(error: ConfError) -> Problem {
    match error.problem {
        Problem::Include { inner, .. } => innermost(*inner),
        problem => problem,
    }
}

#[test]
fn endless_input_is_refused() {
    let deep = |open: &str, times| parse(format!("a = {}", open.repeat(times)));
    assert_eq!(deep("[", 100_000).unwrap_err().problem, Problem::TooDeep);
    assert_eq!(deep("{a ", 100_000).unwrap_err().problem, Problem::TooDeep);
    let levels = NESTING_MAX - 1;
    assert!(parse(format!("a = {}{}", "[".repeat(levels), "]".repeat(levels))).is_ok());

    // Each variable adds one nesting level.
    let mut text = "a0 = [1]\n".to_owned();
    for step in 0..NESTING_MAX {
        writeln!(text, "a{} = [$a{step}]", step + 1).unwrap();
    }
    assert_eq!(parse(text).unwrap_err().problem, Problem::TooDeep);

    // Each variable doubles the size.
    let mut text = "a0 = [1,1]\n".to_owned();
    for step in 0..40 {
        writeln!(text, "a{} = [$a{step},$a{step}]", step + 1).unwrap();
    }
    assert_eq!(parse(text).unwrap_err().problem, Problem::TooLarge);

    let endless = |text: &str| {
        let result = parse_text(Path::new("t.conf"), text.as_bytes(), &mut EndlessIncludes);
        result.map_err(first)
    };
    assert_eq!(
        innermost(endless("include x.conf").unwrap_err()),
        Problem::TooDeep
    );
    assert_eq!(innermost(endless("a = $x").unwrap_err()), Problem::TooDeep);
    assert_eq!(
        parse(vec![b' '; INPUT_BYTES_MAX + 1]).unwrap_err().problem,
        Problem::TooLarge
    );
}

#[test]
fn long_lines_are_parsed_quickly() {
    let text = format!("a = [{}]", "1,".repeat(500_000));
    let map = parse(text).unwrap();
    let Value::Array(values) = &map.entry("a").unwrap().value.value else {
        panic!()
    };
    assert_eq!(values[499_999].position.column, 1_000_004);
    let many: String = (0..200_000)
        .map(|n| format!("k{} = {n};", n % 1000))
        .collect();
    assert_eq!(parse(many).unwrap().len(), 1000);
}

/// A parsed string's allocation size must not depend on the input that follows it.
#[test]
fn texts_take_only_their_own_memory() {
    for item in [r"a\\,", r#""a\\","#, r"'a',", r#""\"","#] {
        let map = parse(format!("x = [{}1]", item.repeat(1000))).unwrap();
        let Some(Value::Array(items)) = map.iter().next().map(|entry| &entry.value.value) else {
            panic!("no array: {item}");
        };
        for item in items {
            if let Value::String(text) = &item.value {
                assert!(text.capacity() <= 8, "{text}: {} bytes", text.capacity());
            }
        }
    }
}
