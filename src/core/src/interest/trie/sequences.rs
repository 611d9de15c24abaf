//! Nodes of the trie that hold a *sequence*: several consecutive tokens of a pattern.
//!
//! A pattern can have 2000 tokens. With a node for each, it would take 30 times its size on every
//! shard, and each shard would need 0.3 ms to add or remove it. Behind the first
//! [`SINGLE_TOKENS`] tokens, a path without branches is therefore one node. Its parent finds it by
//! the first token.
//!
//! The id of a node stands for the end of its sequence. When nodes are split or merged, the deeper
//! one keeps its id. Its children, its subscriptions and suspended searches are then not affected.

use std::ops::Range;

use super::{NIL, Node, SINGLE_TOKENS, Trie, Visit, WalkBuffers};
use crate::interest::hash::Hashes;
use crate::interest::token::{Token, TokenKey};
use crate::meter::{Meter, NODE_WORK, PATTERN_BYTE_WORK};
use crate::subject::{self, TOKEN_SEPARATOR};

impl Trie {
    /// Finds or creates the trie node where `pattern` ends, ignoring a trailing `>`. `at` is the
    /// node reached after the first [`SINGLE_TOKENS`] tokens.
    #[cold]
    pub(super) fn find_or_add_sequence(
        &mut self,
        hashes: &Hashes,
        mut at: u32,
        pattern: &[u8],
        meter: &mut Meter,
    ) -> u32 {
        meter.charge(pattern.len() * PATTERN_BYTE_WORK);
        let pattern = pattern.strip_suffix(b".>").unwrap_or(pattern);
        let single = subject::tokens(pattern).take(SINGLE_TOKENS as usize);
        let mut start: usize = single.map(|token| token.len() + 1).sum();
        while let Some(rest) = pattern.get(start..) {
            meter.charge(NODE_WORK);
            let child = match subject::tokens(rest).next().unwrap_or_default() {
                b"*" => self.nodes[at].star_child,
                first => self.sequence_child(hashes, at, first),
            };
            if child == NIL {
                return self.add_sequence(hashes, at, rest);
            }
            let sequence = self.nodes[child].token.all();
            let common = common_len(sequence, rest);
            at = if common < sequence.len() {
                self.split(hashes, child, common)
            } else {
                child
            };
            start += common + 1;
        }
        at
    }

    /// Returns the child of `parent` whose first token is the literal `token`, or [`NIL`].
    fn sequence_child(&self, hashes: &Hashes, parent: u32, token: &[u8]) -> u32 {
        let child = self.literal_child(
            hashes,
            (parent, &self.nodes[parent]),
            TokenKey::first(token),
        );
        child.map_or(NIL, |(id, _)| id)
    }

    fn add_sequence(&mut self, hashes: &Hashes, parent: u32, sequence: &[u8]) -> u32 {
        let token = Token::sequence(sequence);
        let hash = hashes.child(parent, TokenKey::first(token.text()));
        let node = self.nodes.insert(Node {
            is_sequence: true,
            ..Node::new(NIL, 0, Token::new(b""))
        });
        self.link(node, parent, hash, token);
        node
    }

    /// Attaches a detached node to `parent` and sets its tokens. `hash` is the hash of the parent
    /// and the first token.
    fn link(&mut self, at: u32, parent: u32, hash: u32, token: Token) {
        if token.text() == b"*" {
            self.nodes[parent].star_child = at;
        } else {
            self.link_literal(parent, hash, at);
        }
        let node = &mut self.nodes[at];
        (node.parent, node.hash, node.token) = (parent, hash, token);
    }

    /// Splits a multi-token node by moving its first `len` bytes into a new parent. Returns the new
    /// node.
    fn split(&mut self, hashes: &Hashes, at: u32, len: usize) -> u32 {
        let parent = self.unlink(at);
        let sequence = self.nodes[at].token.all().to_vec();
        let upper = self.add_sequence(hashes, parent, &sequence[..len]);
        let token = Token::sequence(&sequence[len + 1..]);
        self.link(
            at,
            upper,
            hashes.child(upper, TokenKey::first(token.text())),
            token,
        );
        upper
    }

    /// Merges a node that has no subscriptions with its only child.
    ///
    /// Does nothing while a search is suspended, since the search may resume at this node.
    #[cold]
    pub(super) fn merge_with_child(&mut self, at: u32) {
        let node = &self.nodes[at];
        let child = match (node.children, node.star_child) {
            (0, star) => star,
            (1, NIL) => node.child_ids,
            _ => return,
        };
        if self.searches > 0 || !node.exact.is_none() || !node.full_wildcard.is_none() {
            return;
        }
        let sequence = [node.token.all(), self.nodes[child].token.all()].join(&TOKEN_SEPARATOR);
        let hash = node.hash;
        self.unlink(child);
        let parent = self.remove_node(at);
        self.link(child, parent, hash, Token::sequence(&sequence));
    }

    /// Queues each child of the visited node whose tokens all match the next ones of `subject`. The
    /// subject must have a next token.
    #[cold]
    pub(super) fn push_matching_sequence(
        &self,
        Visit {
            node: at, depth, ..
        }: Visit,
        hashes: &Hashes,
        subject: &[u8],
        walk: &mut WalkBuffers,
        meter: &mut Meter,
    ) {
        if walk.spans.is_empty() {
            let mut start = 0;
            for token in subject::tokens(subject) {
                meter.charge(PATTERN_BYTE_WORK + token.len());
                walk.spans.push(start..start + token.len());
                start += token.len() + 1;
            }
        }
        let text = |span: &Range<usize>| &subject[span.clone()];
        let spans = &walk.spans[depth as usize..];
        meter.charge(text(&spans[0]).len());
        let literal = self.sequence_child(hashes, at, text(&spans[0]));
        for child in [self.nodes[at].star_child, literal] {
            if child == NIL {
                continue;
            }
            let mut given = spans.iter().map(text);
            let is_match = subject::tokens(self.nodes[child].token.all()).all(|wanted| {
                meter.charge((wanted.len() + 1) * PATTERN_BYTE_WORK);
                given
                    .next()
                    .is_some_and(|token| wanted == b"*" || wanted == token)
            });
            if is_match {
                let depth = walk.spans.len() - given.len();
                walk.pending.push(Visit {
                    node: child,
                    depth: depth as u32,
                    start: walk.spans[depth - 1].end + 1,
                });
            }
        }
    }
}

/// Returns the length in bytes of the longest common token prefix. The inputs must share at least
/// their first token.
///
/// # Cost
/// Linear in the pattern length, charged by the caller.
fn common_len(one: &[u8], other: &[u8]) -> usize {
    let pairs = subject::tokens(one).zip(subject::tokens(other));
    let equal = pairs.take_while(|(one, other)| one == other);
    equal.map(|(token, _)| token.len() + 1).sum::<usize>() - 1
}

#[cfg(test)]
mod tests {
    use crate::interest::{AccountId, ConnKey, ConnSubs, Inserted, Interest};

    #[test]
    fn branches_that_have_gone_leave_no_nodes() {
        let mut interest = Interest::new(1);
        let mut subs = ConnSubs::default();
        let deep = "a.*.".repeat(1000) + ">";
        let added = interest.subscribe(
            AccountId::DEFAULT,
            ConnKey(0),
            &mut subs,
            deep.as_bytes(),
            None,
            b"1",
        );
        assert!(added.is_ok());
        assert_eq!(
            interest.trie.nodes.len(),
            10,
            "the root, 8 tokens and one sequence"
        );
        for tokens in 1..100 {
            for end in ["b.*", "*.b", ">"] {
                let branch = format!("{}{end}", &deep[..2 * tokens]);
                let added = interest.subscribe(
                    AccountId::DEFAULT,
                    ConnKey(0),
                    &mut subs,
                    branch.as_bytes(),
                    None,
                    b"2",
                );
                let Ok(Inserted::New(id)) = added else {
                    panic!("{branch} is refused");
                };
                interest.check_invariants();
                interest.remove(&mut subs, id);
                assert_eq!(interest.trie.nodes.len(), 10, "after {branch}");
            }
        }
        interest.check_invariants();
    }
}
