//! Received messages, for the loads that read their content.

use crate::Result;

/// Parts of a received message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Message<'a> {
    pub(crate) subject: &'a str,
    /// Empty if the message has no reply subject.
    pub(crate) reply: &'a str,
    pub(crate) headers: &'a [u8],
    pub(crate) payload: &'a [u8],
}

/// Calls `visit` for each complete message in `bytes`, and removes those messages.
pub(super) fn take_messages(
    bytes: &mut Vec<u8>,
    mut visit: impl FnMut(Message<'_>) -> Result<()>,
) -> Result<()> {
    let mut rest = &bytes[..];
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let mut words = str::from_utf8(&rest[..end])?.split_ascii_whitespace();
        let has_headers = words.next() == Some("HMSG");
        let mut size = || words.next_back().unwrap_or_default().parse::<usize>();
        let (total, header_bytes) = (size()?, if has_headers { size()? } else { 0 });
        let Some((body, next)) = rest[end + 1..].split_at_checked(total + 2) else {
            break;
        };
        let parts = body[..total].split_at_checked(header_bytes);
        let (headers, payload) = parts.ok_or("headers are longer than their message")?;
        visit(Message {
            subject: words.next().unwrap_or_default(),
            reply: words.nth(1).unwrap_or_default(),
            headers,
            payload,
        })?;
        rest = next;
    }
    let taken = bytes.len() - rest.len();
    bytes.drain(..taken);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::wire::scanner::Scanner;

    #[test]
    fn messages_are_kept_however_the_input_is_cut() {
        let input = b"MSG a 1 r 3\r\nx\ny\r\nPING\r\nHMSG b 1 2 3\r\nhhp\r\nMSG c 1 0\r\n\r\n";
        for size in 1..=input.len() {
            let (mut scanner, mut found) = (Scanner::default(), Vec::new());
            scanner.keep_messages();
            for piece in input.chunks(size) {
                scanner.scan(piece).unwrap();
                let taken = scanner.take_messages(|it| {
                    let (headers, payload) = (it.headers.escape_ascii(), it.payload.escape_ascii());
                    found.push(format!("{}|{}|{headers}|{payload}", it.subject, it.reply));
                    Ok(())
                });
                taken.unwrap();
            }
            assert_eq!(found, ["a|r||x\\ny", "b||hh|p", "c|||"], "{size}");
            assert_eq!(scanner.pings, 1);
        }
    }
}
