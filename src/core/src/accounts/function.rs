//! Tokens of a destination, such as `orders`, `$1` and `{{partition(4,1)}}`.

use super::pattern::is_clean_literal;
use crate::subject::{TOKEN_SEPARATOR, tokens};

/// One token of a destination, which writes one or more tokens of the new subject.
///
/// A position is the index of a token in the published subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Function {
    /// Fixed text.
    Literal(Box<[u8]>),
    /// Copy of the token at a position.
    Copy(usize),
    /// Copy of all tokens from a position on.
    Rest(usize),
    /// Hash of the tokens at the positions, or of the whole subject, modulo the number.
    Partition(u32, Box<[usize]>),
    /// Random number below the given one.
    Random(u32),
    /// Parts of the token at a position that lie between the delimiters.
    Split(usize, Box<[u8]>),
    /// Parts of the token at a position, which are measured by a number of bytes.
    Cut(usize, Cut, usize),
}

/// Way to divide a token by a number of bytes. A token that is not longer stays whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    SplitFromLeft,
    SplitFromRight,
    SliceFromLeft,
    SliceFromRight,
    Left,
    Right,
}

impl Function {
    /// Parses a token of a destination other than `*` and `>`. `stars` has the positions of the
    /// `*` in the source.
    pub(super) fn parse(token: &str, stars: &[usize]) -> Result<Self, String> {
        match Self::parse_with_braces(token, stars)? {
            Function::Literal(_) if token.contains("{{") || token.contains("}}") => {
                Err(format!("a function must be a whole token in {token:?}"))
            }
            function => Ok(function),
        }
    }

    /// Works like [`parse`](Self::parse), but takes braces as text unless they enclose the token.
    pub(super) fn parse_with_braces(token: &str, stars: &[usize]) -> Result<Self, String> {
        let is_number = |text: &&str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let parsed = if let Some(number) = token.strip_prefix('$').filter(is_number) {
            position(number, stars).map(Function::Copy)
        } else if let Some(call) = token.strip_prefix("{{").and_then(|t| t.strip_suffix("}}"))
            && !call.is_empty()
        {
            Self::parse_call(call.trim(), stars)
        } else if is_clean_literal(token.as_bytes()) {
            Ok(Function::Literal(token.as_bytes().into()))
        } else {
            Err("invalid token")
        };
        parsed.map_err(|reason| format!("{reason} in {token:?}"))
    }

    fn parse_call(call: &str, stars: &[usize]) -> Result<Self, &'static str> {
        let parts = call.strip_suffix(')').and_then(|call| call.split_once('('));
        let (name, arguments) = parts.ok_or("unknown function")?;
        let arguments: Vec<&str> = match arguments.trim() {
            "" => Vec::new(),
            list => list.split(',').map(str::trim).collect(),
        };
        let cut = |cut| {
            let [token, len] = exactly(&arguments)?;
            let len = number(len)? as usize;
            Ok(Function::Cut(position(token, stars)?, cut, len))
        };
        match name.trim().to_ascii_lowercase().as_str() {
            "wildcard" => position(exactly::<1>(&arguments)?[0], stars).map(Function::Copy),
            "random" => number(exactly::<1>(&arguments)?[0]).map(Function::Random),
            "partition" => {
                let (count, keys) = arguments.split_first().ok_or(TOO_FEW_ARGUMENTS)?;
                let keys: Result<_, _> = keys.iter().map(|key| position(key, stars)).collect();
                Ok(Function::Partition(number(count)?, keys?))
            }
            "split" => match exactly(&arguments)? {
                [_, delimiter] if delimiter.is_empty() || delimiter.contains(' ') => {
                    Err("invalid delimiter")
                }
                [token, delimiter] => {
                    let delimiter = delimiter.as_bytes().into();
                    Ok(Function::Split(position(token, stars)?, delimiter))
                }
            },
            "splitfromleft" => cut(Cut::SplitFromLeft),
            "splitfromright" => cut(Cut::SplitFromRight),
            "slicefromleft" => cut(Cut::SliceFromLeft),
            "slicefromright" => cut(Cut::SliceFromRight),
            "left" => cut(Cut::Left),
            "right" => cut(Cut::Right),
            _ => Err("unknown function"),
        }
    }

    /// Appends the result for a subject that matches the source.
    pub(super) fn write(
        &self,
        subject: &[u8],
        random: &mut impl FnMut(usize) -> usize,
        out: &mut Vec<u8>,
    ) {
        let token = |position: usize| tokens(subject).nth(position).unwrap_or_default();
        match self {
            Function::Literal(text) => out.extend_from_slice(text),
            Function::Copy(position) => out.extend_from_slice(token(*position)),
            Function::Rest(position) => {
                let mut parts = subject.splitn(position + 1, |&byte| byte == TOKEN_SEPARATOR);
                out.extend_from_slice(parts.nth(*position).unwrap_or_default());
            }
            Function::Partition(0, _) | Function::Random(0) => out.push(b'0'),
            Function::Partition(count, keys) => {
                let hash = match **keys {
                    [] => fnv1a(subject.iter()),
                    _ => fnv1a(keys.iter().flat_map(|&key| token(key))),
                };
                write_number((hash % count) as usize, out);
            }
            Function::Random(count) => write_number(random(*count as usize), out),
            Function::Split(position, delimiter) => {
                write_parts(split(token(*position), delimiter), out);
            }
            Function::Cut(position, cut, len) => cut.write(token(*position), *len, out),
        }
    }
}

impl Cut {
    fn write(self, token: &[u8], len: usize, out: &mut Vec<u8>) {
        if len == 0 || len >= token.len() {
            return out.extend_from_slice(token);
        }
        let from_right = token.len() - len;
        match self {
            Cut::SplitFromLeft => write_parts([&token[..len], &token[len..]], out),
            Cut::SplitFromRight => write_parts([&token[..from_right], &token[from_right..]], out),
            Cut::SliceFromLeft => write_parts(token.chunks(len), out),
            Cut::SliceFromRight => write_parts(token.rchunks(len).rev(), out),
            Cut::Left => out.extend_from_slice(&token[..len]),
            Cut::Right => out.extend_from_slice(&token[from_right..]),
        }
    }
}

const TOO_FEW_ARGUMENTS: &str = "not enough arguments passed to the function";

fn exactly<'a, const N: usize>(arguments: &[&'a str]) -> Result<[&'a str; N], &'static str> {
    if arguments.len() > N {
        return Err("too many arguments passed to the function");
    }
    arguments.try_into().map_err(|_| TOO_FEW_ARGUMENTS)
}

fn number(text: &str) -> Result<u32, &'static str> {
    text.parse().map_err(|_| "invalid number")
}

/// Returns the position of the `*` with this number. The first one has the number 1.
fn position(text: &str, stars: &[usize]) -> Result<usize, &'static str> {
    let index = (number(text)? as usize).checked_sub(1);
    let position = index.and_then(|index| stars.get(index));
    position.copied().ok_or("wildcard index out of range")
}

/// Computes FNV-1a with 32 bits. All members of a cluster must choose the same partition, so this
/// is the hash of nats-server.
fn fnv1a<'a>(bytes: impl Iterator<Item = &'a u8>) -> u32 {
    bytes.fold(0x811c_9dc5, |hash, &byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

fn split<'a>(token: &'a [u8], delimiter: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let mut start = 0;
    let ends = memchr::memmem::find_iter(token, delimiter).chain([token.len()]);
    ends.map(move |end| &token[std::mem::replace(&mut start, end + delimiter.len())..end])
}

/// Appends the parts that are not empty as tokens.
fn write_parts<'a>(parts: impl IntoIterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    let start = out.len();
    for part in parts.into_iter().filter(|part| !part.is_empty()) {
        if out.len() > start {
            out.push(TOKEN_SEPARATOR);
        }
        out.extend_from_slice(part);
    }
}

fn write_number(number: usize, out: &mut Vec<u8>) {
    if number >= 10 {
        write_number(number / 10, out);
    }
    out.push(b'0' + (number % 10) as u8);
}
