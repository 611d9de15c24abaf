//! Tree of the subjects in a permission list.
//!
//! The tree answers three questions: which entries match a published subject, which ones cover a
//! whole subscription, and which ones overlap with a subscription. No search visits a node twice,
//! because each node has a fixed depth. The cost is limited by the size of the list, and in usual
//! cases by the number of tokens in the subject.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::rules::Entry;
use super::search_stack::SearchStack;
use crate::allocation::{allocated_bytes, list_bytes};
use crate::subject;

/// Maximum number of nodes that [`PatternTree::overlap`] visits before giving up and assuming an
/// overlap.
///
/// A false positive only adds a cheap delivery filter, whereas checking `*.*.*` against thousands
/// of subjects on every SUB would be expensive.
const OVERLAP_NODES_MAX: usize = 1024;

/// Token trie of the subjects in a permission list.
#[derive(Debug)]
pub(super) struct PatternTree {
    /// Nodes of the subject tree. The root comes first, and each child comes after its parent.
    nodes: Vec<Node>,
    /// Edges leading to non-wildcard children. Each node's edges are contiguous and sorted.
    edges: Vec<Edge>,
    /// The concatenated tokens of all edges.
    text: Vec<u8>,
    /// Queue group restrictions of the permission entries. Index 0 is reserved to mean "no entry".
    scopes: Vec<QueueScope>,
    names_queues: bool,
}

/// Node in a [`PatternTree`]. A child or scope index of 0 means "none".
#[derive(Debug, Default)]
struct Node {
    edges_start: u32,
    edges_end: u32,
    /// Child node for the `*` wildcard.
    star_child: u32,
    /// Index into `scopes` for the permission entries whose subject ends at this node.
    scope: u32,
    /// Index into `scopes` for the permission entries whose subject ends with `>` after this node.
    open_scope: u32,
}

#[derive(Debug)]
struct Edge {
    /// Precomputed [`key`] of this edge's token, which avoids most string comparisons.
    key: u64,
    start: usize,
    len: usize,
    child: u32,
}

/// The queue groups that a subject's permission entries apply to.
#[derive(Debug, Default)]
pub(super) struct QueueScope {
    /// Whether the subject has a permission entry that does not name a queue group.
    pub(super) is_plain: bool,
    /// Queue group patterns named by the subject's permission entries.
    pub(super) queues: Vec<Box<[u8]>>,
}

impl PatternTree {
    /// Builds a tree from a permission list. An entry with a malformed subject matches nothing, as
    /// in [`subject::matches`].
    pub(super) fn new(entries: &[Entry]) -> Self {
        let mut tree = TreeBuilder::new();
        for entry in entries {
            tree.insert(entry);
        }
        tree.finish()
    }

    /// Returns the number of nodes in the tree. No search visits more than twice as many.
    pub(super) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the memory of the tree in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        let queues = self.scopes.iter().map(|scope| {
            let names = scope.queues.iter().map(|it| allocated_bytes(it.len()));
            list_bytes(&scope.queues) + names.sum::<usize>()
        });
        let lists = list_bytes(&self.nodes) + list_bytes(&self.edges) + list_bytes(&self.scopes);
        allocated_bytes(size_of::<Self>()) + lists + list_bytes(&self.text) + queues.sum::<usize>()
    }

    /// Returns whether any entry of the permission list names a queue group.
    pub(super) fn names_queues(&self) -> bool {
        self.names_queues
    }

    /// Returns whether a permission entry matches the published `subject` and satisfies `accepts`.
    /// Wildcards in `subject` are taken literally.
    #[inline]
    pub(super) fn matching(
        &self,
        subject: &[u8],
        accepts: impl FnMut(&QueueScope) -> bool,
    ) -> bool {
        self.search::<false>(subject, accepts)
    }

    /// Returns whether a permission entry covers `subscription` and satisfies `accepts`. An entry
    /// covers a subscription if it matches all subjects that the subscription matches.
    #[inline]
    pub(super) fn covering(
        &self,
        subscription: &[u8],
        accepts: impl FnMut(&QueueScope) -> bool,
    ) -> bool {
        self.search::<true>(subscription, accepts)
    }

    #[inline]
    fn search<const COVERS: bool>(
        &self,
        subject: &[u8],
        mut accepts: impl FnMut(&QueueScope) -> bool,
    ) -> bool {
        if subject.is_empty() {
            return false;
        }
        let mut stack = SearchStack::default();
        let mut next = Some((0, Some(subject)));
        while let Some((node, rest)) = next {
            let node = &self.nodes[node as usize];
            let Some(rest) = rest else {
                if node.scope != 0 && accepts(&self.scopes[node.scope as usize]) {
                    return true;
                }
                next = stack.pop();
                continue;
            };
            if node.open_scope != 0 && accepts(&self.scopes[node.open_scope as usize]) {
                return true;
            }
            let (token, rest) = split(rest);
            // `*` does not cover `>`, which matches more subjects.
            let star_child = if COVERS && token == b">" {
                0
            } else {
                node.star_child
            };
            let literal = self.child(node, token);
            next = match (literal, star_child) {
                (0, 0) => stack.pop(),
                (0, only) | (only, 0) => Some((only, rest)),
                (literal, star_child) => {
                    stack.push((star_child, rest));
                    Some((literal, rest))
                }
            };
        }
        false
    }

    /// Returns whether a permission entry overlaps with `subscription` and satisfies `accepts`. Two
    /// patterns overlap if both match a common subject.
    ///
    /// Also returns `true` if the search would take too long.
    pub(super) fn overlap(
        &self,
        subscription: &[u8],
        mut accepts: impl FnMut(&QueueScope) -> bool,
    ) -> bool {
        let mut stack = vec![(0, Some(subscription))];
        let mut visited = 0;
        while let Some((node, rest)) = stack.pop() {
            visited += 1;
            if visited > OVERLAP_NODES_MAX {
                return true;
            }
            let node = &self.nodes[node as usize];
            let Some(rest) = rest else {
                if node.scope != 0 && accepts(&self.scopes[node.scope as usize]) {
                    return true;
                }
                continue;
            };
            if node.open_scope != 0 && accepts(&self.scopes[node.open_scope as usize]) {
                return true;
            }
            let (token, after) = split(rest);
            match token {
                b">" => {
                    // `>` matches one or more tokens. Below each child, the search continues both
                    // with `>` and with the end of the subject.
                    let below = self.edges(node).iter().map(|edge| edge.child);
                    for child in below.chain((node.star_child != 0).then_some(node.star_child)) {
                        stack.push((child, Some(rest)));
                        stack.push((child, None));
                    }
                    continue;
                }
                b"*" => stack.extend(self.edges(node).iter().map(|edge| (edge.child, after))),
                _ => match self.child(node, token) {
                    0 => {}
                    child => stack.push((child, after)),
                },
            }
            if node.star_child != 0 {
                stack.push((node.star_child, after));
            }
        }
        false
    }

    fn edges(&self, node: &Node) -> &[Edge] {
        &self.edges[node.edges_start as usize..node.edges_end as usize]
    }

    /// Returns the child of a tree node for a literal token, or 0 if there is none.
    #[inline]
    fn child(&self, node: &Node, token: &[u8]) -> u32 {
        let edges = self.edges(node);
        if edges.is_empty() {
            return 0;
        }
        let wanted = key(token);
        edges
            .binary_search_by(|edge| {
                edge.key.cmp(&wanted).then_with(|| match token.len() {
                    // The key contains the whole token.
                    ..=KEY_TEXT_LEN => Ordering::Equal,
                    _ => self.text[edge.start..edge.start + edge.len].cmp(token),
                })
            })
            .map_or(0, |at| edges[at].child)
    }
}

/// Splits a subject into its first token and the remainder, which is `None` if there is only one
/// token.
#[inline]
fn split(rest: &[u8]) -> (&[u8], Option<&[u8]>) {
    // Tokens are short, so a simple loop is faster than a vectorised search.
    match rest
        .iter()
        .position(|&byte| byte == subject::TOKEN_SEPARATOR)
    {
        Some(at) => (&rest[..at], Some(&rest[at + 1..])),
        None => (rest, None),
    }
}

/// Number of leading token bytes packed into a comparison [`key`]. The eighth byte holds the
/// length.
const KEY_TEXT_LEN: usize = 7;

/// Packs a token's prefix and length (capped at 255) into an integer for fast comparison.
#[inline]
fn key(token: &[u8]) -> u64 {
    let text = match token.first_chunk() {
        Some(&chunk) => u64::from_be_bytes(chunk) >> 8,
        None => token
            .iter()
            .fold(0, |text, &byte| text << 8 | u64::from(byte)),
    };
    text << 8 | token.len().min(255) as u64
}

/// A node's non-wildcard children, in the order that [`PatternTree::child`] expects.
type Children = BTreeMap<(u64, Box<[u8]>), u32>;

/// Builder for a `PatternTree`. Each node's edges are kept in a separate map until the tree is
/// finished.
struct TreeBuilder {
    nodes: Vec<Node>,
    children: Vec<Children>,
    scopes: Vec<QueueScope>,
    names_queues: bool,
}

impl TreeBuilder {
    fn new() -> Self {
        TreeBuilder {
            nodes: vec![Node::default()],
            children: vec![BTreeMap::new()],
            scopes: vec![QueueScope::default()],
            names_queues: false,
        }
    }

    fn insert(&mut self, entry: &Entry) {
        let (mut node, mut rest) = (0, Some(entry.subject.as_bytes()));
        let mut is_open = false;
        while let Some(text) = rest {
            let token;
            (token, rest) = split(text);
            if token == b">" {
                if rest.is_some() {
                    return;
                }
                is_open = true;
            } else {
                node = self.child(node, token);
            }
        }
        let place = &mut self.nodes[node];
        let scope = if is_open {
            &mut place.open_scope
        } else {
            &mut place.scope
        };
        if *scope == 0 {
            *scope = self.scopes.len() as u32;
            self.scopes.push(QueueScope::default());
        }
        let scope = &mut self.scopes[*scope as usize];
        match &entry.queue {
            None => scope.is_plain = true,
            Some(queue) => {
                self.names_queues = true;
                scope.queues.push(queue.as_bytes().into());
            }
        }
    }

    /// Returns the child of `node` for `token`, creating it if necessary.
    fn child(&mut self, node: usize, token: &[u8]) -> usize {
        let new = self.nodes.len() as u32;
        let child = if token == b"*" {
            let star_child = &mut self.nodes[node].star_child;
            if *star_child == 0 {
                *star_child = new;
            }
            *star_child
        } else {
            let token = (key(token), token.into());
            *self.children[node].entry(token).or_insert(new)
        };
        if child == new {
            self.nodes.push(Node::default());
            self.children.push(BTreeMap::new());
        }
        child as usize
    }

    fn finish(mut self) -> PatternTree {
        let (mut edges, mut text) = (Vec::new(), Vec::new());
        for (node, children) in self.nodes.iter_mut().zip(self.children) {
            node.edges_start = edges.len() as u32;
            for ((key, token), child) in children {
                edges.push(Edge {
                    key,
                    start: text.len(),
                    len: token.len(),
                    child,
                });
                text.extend_from_slice(&token);
            }
            node.edges_end = edges.len() as u32;
        }
        PatternTree {
            nodes: self.nodes,
            edges,
            text,
            scopes: self.scopes,
            names_queues: self.names_queues,
        }
    }
}
