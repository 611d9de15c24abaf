//! Index of the subscriptions with wildcards: a trie of their tokens.
//!
//! The nodes are stored in an arena. One hash table finds the literal children of all nodes, by
//! parent and token. A node without children therefore needs no memory for them, and one with a
//! million children can search them quickly. The child for `*` is a field of its parent. `>` is
//! always the last token and needs no node. A node is removed when neither it nor its children have
//! subscriptions. Each account with wildcard subscriptions has a root of its own.
//!
//! Behind the first [`SINGLE_TOKENS`] tokens, a node holds all tokens up to the next branch, see
//! [`sequences`].

mod sequences;

use std::ops::Range;

use super::arena::Arena;
use super::hash::{Hashes, fold, spread};
use super::lists::{SubList, SubLists};
use super::split_table::{Hashed, SplitTable};
use super::subs::{AccountId, Sub, SubId, Subs};
use super::token::{Token, TokenKey};
use crate::meter::{Meter, NODE_WORK, count_steps};
use crate::subject::TOKEN_SEPARATOR;

const NIL: u32 = u32::MAX;
/// Number of leading pattern tokens that each get their own trie node. Few patterns are longer than
/// this.
pub(super) const SINGLE_TOKENS: u32 = 8;

#[derive(Debug)]
struct Node {
    /// Subject token of the trie node. Empty in a root.
    token: Token,
    /// Hash of the parent's ID and this node's token. Unused for `*` nodes and roots.
    hash: u32,
    /// Parent node, or [`NIL`] in a root.
    parent: u32,
    /// Child node for the `*` wildcard.
    star_child: u32,
    /// Number of child nodes with a literal token.
    children: u32,
    /// XOR of the IDs of all non-wildcard children. When only one remains, this yields its ID.
    child_ids: u32,
    /// Subscriptions whose subject ends at this trie node.
    exact: SubList,
    /// Subscriptions whose subject ends with `>` after this trie node.
    full_wildcard: SubList,
    /// Whether this node may hold several tokens, which is the case beyond depth [`SINGLE_TOKENS`].
    is_sequence: bool,
}

const _: () = assert!(size_of::<Node>() == 56);

impl Node {
    fn new(parent: u32, hash: u32, token: Token) -> Self {
        Self {
            token,
            hash,
            parent,
            star_child: NIL,
            children: 0,
            child_ids: 0,
            exact: SubList::NONE,
            full_wildcard: SubList::NONE,
            is_sequence: false,
        }
    }

    fn is_empty(&self) -> bool {
        self.exact.is_none()
            && self.full_wildcard.is_none()
            && self.star_child == NIL
            && self.children == 0
    }
}

#[derive(Debug)]
struct Child {
    hash: u32,
    node: u32,
}

impl Hashed for Child {
    fn hash(&self) -> u64 {
        spread(self.hash)
    }
}

#[derive(Debug)]
struct Root {
    hash: u32,
    account: AccountId,
    node: u32,
}

impl Hashed for Root {
    fn hash(&self) -> u64 {
        spread(self.hash)
    }
}

/// Node that a search has reached, with the position of the next token in the subject.
#[derive(Clone, Copy, Debug)]
struct Visit {
    node: u32,
    /// Number of tokens before the next one.
    depth: u32,
    /// Index of the first byte of the next token. Greater than the length of the subject if no
    /// token is left.
    start: usize,
}

/// Scratch buffers reused across trie searches.
#[derive(Debug, Default)]
pub(super) struct WalkBuffers {
    /// Positions of all tokens of the subject. Empty until the search reaches a
    /// [sequence](sequences).
    spans: Vec<Range<usize>>,
    /// Stack of trie nodes left to visit. Used instead of recursion, which could overflow the
    /// call stack on subjects with many tokens.
    pending: Vec<Visit>,
    /// Work meter reading at which the search is suspended.
    work_max: usize,
}

impl WalkBuffers {
    /// Returns whether the last search stopped early with nodes left to visit.
    #[inline]
    pub(super) fn is_unfinished(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Removes and returns the next node to visit. Returns `None` if there is none, or if the work
    /// limit is reached.
    #[inline]
    fn next_pending(&mut self, meter: &Meter) -> Option<Visit> {
        if meter.work() >= self.work_max {
            return None;
        }
        self.pending.pop()
    }
}

/// Trie used to find the wildcard subscriptions that match a published subject.
#[derive(Debug)]
pub(super) struct Trie {
    /// Account that got the latest subscription. Its root needs no look-up, and is kept when empty.
    latest_account: AccountId,
    latest_root: u32,
    /// Roots of the other accounts.
    roots: SplitTable<Root>,
    nodes: Arena<Node>,
    children: SplitTable<Child>,
    /// Number of suspended searches, which may still visit removed nodes.
    searches: usize,
    /// Removed nodes whose IDs cannot be reused yet because a suspended search may refer to them.
    retired: Vec<u32>,
}

impl Trie {
    pub(super) fn new() -> Self {
        let mut nodes = Arena::default();
        Self {
            latest_account: AccountId::DEFAULT,
            latest_root: nodes.insert(Node::new(NIL, 0, Token::new(b""))),
            roots: SplitTable::default(),
            nodes,
            children: SplitTable::default(),
            searches: 0,
            retired: Vec::new(),
        }
    }

    /// Prevents node IDs from being reused while a search is suspended. Undone by
    /// [`release_nodes`](Self::release_nodes).
    pub(super) fn hold_nodes(&mut self) {
        self.searches += 1;
    }

    /// Undoes one call to [`hold_nodes`](Self::hold_nodes). Node IDs can be reused once no holds
    /// remain.
    pub(super) fn release_nodes(&mut self) {
        self.searches -= 1;
    }

    /// Inserts a subscription into the trie under `pattern`, charging `meter` for each token.
    pub(super) fn insert(
        &mut self,
        hashes: &Hashes,
        pattern: &[u8],
        id: SubId,
        lists: &mut SubLists,
        subs: &mut Subs,
        meter: &mut Meter,
    ) {
        self.free_some_retired();
        let account = subs[id].account();
        if account != self.latest_account {
            self.switch_account(hashes, account);
        }
        let mut at = self.latest_root;
        let mut entry = None;
        let (mut depth, mut start) = (0, 0);
        while start < pattern.len() {
            meter.charge(NODE_WORK);
            let token = TokenKey::at(pattern, start);
            at = match token.text {
                b">" => {
                    entry = Some(&mut self.nodes[at].full_wildcard);
                    break;
                }
                _ if depth == SINGLE_TOKENS => {
                    at = self.find_or_add_sequence(hashes, at, pattern, meter);
                    let node = &mut self.nodes[at];
                    entry = ends_with_full_wildcard(pattern).then_some(&mut node.full_wildcard);
                    break;
                }
                b"*" => self.find_or_add_star(at),
                _ => self.find_or_add_child(hashes, at, token),
            };
            (depth, start) = (depth + 1, start + token.text.len() + 1);
        }
        let entry = match entry {
            Some(full_wildcard) => full_wildcard,
            None => &mut self.nodes[at].exact,
        };
        lists.push(entry, id, subs);
        subs[id].trie_node = at;
    }

    /// Removes an already freed subscription from the trie and prunes empty nodes. Returns the
    /// number of nodes pruned.
    ///
    /// # Cost
    /// Linear in the number of nodes pruned, charged by the caller.
    pub(super) fn remove(
        &mut self,
        hashes: &Hashes,
        id: SubId,
        sub: &Sub,
        lists: &mut SubLists,
        subs: &mut Subs,
    ) -> usize {
        let node = &mut self.nodes[sub.trie_node];
        let entry = if ends_with_full_wildcard(sub.subject()) {
            &mut node.full_wildcard
        } else {
            &mut node.exact
        };
        lists.remove(entry, id, sub.list_index, subs);
        let (mut at, mut removed) = (sub.trie_node, 0);
        while at != self.latest_root && self.nodes[at].is_empty() {
            count_steps(1);
            removed += 1;
            if self.nodes[at].parent == NIL {
                let hash = spread(fold(hashes.account(sub.account())));
                self.roots.remove(hash, |root| root.node == at);
                self.free_node(at);
                return removed;
            }
            at = self.remove_node(at);
        }
        if self.nodes[at].is_sequence {
            self.merge_with_child(at);
        }
        removed
    }

    /// Calls `found` with each subscription list of `account` whose pattern matches `subject`.
    ///
    /// Charges `meter` for each node visited and for the work that `found` reports. The search
    /// stops early once `meter` reaches `work_max`; see [`WalkBuffers::is_unfinished`].
    #[inline(always)]
    pub(super) fn walk(
        &self,
        hashes: &Hashes,
        (account, subject): (AccountId, &[u8]),
        walk: &mut WalkBuffers,
        meter: &mut Meter,
        work_max: usize,
        found: impl FnMut(SubList) -> usize,
    ) {
        walk.pending.clear();
        let Some(root) = self.root(hashes, account) else {
            return;
        };
        let node = &self.nodes[root];
        if node.is_empty() {
            return;
        }
        walk.spans.clear();
        walk.work_max = work_max;
        let visit = Visit {
            node: root,
            depth: 0,
            start: 0,
        };
        self.walk_from((visit, node), hashes, subject, walk, meter, found);
    }

    /// Resumes a trie search that stopped early. Takes the same arguments as [`walk`](Self::walk).
    pub(super) fn continue_walk(
        &self,
        hashes: &Hashes,
        subject: &[u8],
        walk: &mut WalkBuffers,
        meter: &mut Meter,
        work_max: usize,
        found: impl FnMut(SubList) -> usize,
    ) {
        walk.work_max = work_max;
        if let Some(start) = walk.pending.pop() {
            let start = (start, &self.nodes[start.node]);
            self.walk_from(start, hashes, subject, walk, meter, found);
        }
    }

    /// Searches the trie, starting with `visit`.
    #[inline(always)]
    fn walk_from<'a>(
        &'a self,
        (mut visit, mut node): (Visit, &'a Node),
        hashes: &Hashes,
        subject: &[u8],
        walk: &mut WalkBuffers,
        meter: &mut Meter,
        mut found: impl FnMut(SubList) -> usize,
    ) {
        // The work since the last branch stays in a register.
        let mut work = 0;
        loop {
            count_steps(1);
            work += NODE_WORK;
            let has_token = visit.start <= subject.len();
            let list = if has_token {
                node.full_wildcard
            } else {
                node.exact
            };
            if !list.is_none() {
                work += found(list);
            }
            // The rest of the subject is only read if a pattern has further tokens.
            if has_token && (node.children != 0 || node.star_child != NIL) {
                if visit.depth >= SINGLE_TOKENS {
                    self.push_matching_sequence(visit, hashes, subject, walk, meter);
                } else {
                    let token = TokenKey::at(subject, visit.start);
                    work += token.text.len();
                    let literal = self.literal_child(hashes, (visit.node, node), token);
                    visit = Visit {
                        node: node.star_child,
                        depth: visit.depth + 1,
                        start: visit.start + token.text.len() + 1,
                    };
                    if let Some(child) = literal {
                        if visit.node != NIL {
                            walk.pending.push(visit);
                        }
                        (visit.node, node) = child;
                        continue;
                    }
                    if visit.node != NIL {
                        node = &self.nodes[visit.node];
                        continue;
                    }
                }
            }
            meter.charge(std::mem::take(&mut work));
            match walk.next_pending(meter) {
                Some(next) => (visit, node) = (next, &self.nodes[next.node]),
                None => return,
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let long: usize = self
            .nodes
            .iter()
            .map(|(_, node)| match &node.token {
                Token::Inline { .. } => 0,
                Token::Heap { text, .. } => text.len(),
            })
            .sum();
        self.roots.bytes() + self.nodes.bytes() + self.children.bytes() + long
    }

    #[inline]
    fn root(&self, hashes: &Hashes, account: AccountId) -> Option<u32> {
        if account == self.latest_account {
            return Some(self.latest_root);
        }
        let hash = spread(fold(hashes.account(account)));
        let root = self.roots.find(hash, |root| root.account == account);
        root.map(|root| root.node)
    }

    /// Makes another account the latest one, and gives it a root if it has none.
    fn switch_account(&mut self, hashes: &Hashes, next: AccountId) {
        let (account, node) = (self.latest_account, self.latest_root);
        if self.nodes[node].is_empty() {
            self.free_node(node);
        } else {
            let hash = fold(hashes.account(account));
            self.roots.insert(Root {
                hash,
                account,
                node,
            });
        }
        let hash = spread(fold(hashes.account(next)));
        self.latest_account = next;
        self.latest_root = match self.roots.remove(hash, |root| root.account == next) {
            Some(root) => root.node,
            None => self.nodes.insert(Node::new(NIL, 0, Token::new(b""))),
        };
    }

    /// Returns the child of `parent` whose first token is the literal `token`, with its ID. An only
    /// child is found without a hash.
    ///
    /// # Cost
    /// Constant on average, because the hash is keyed.
    #[inline(always)]
    fn literal_child(
        &self,
        hashes: &Hashes,
        (at, parent): (u32, &Node),
        token: TokenKey<'_>,
    ) -> Option<(u32, &Node)> {
        if parent.children <= 1 {
            let only = (parent.children == 1).then(|| &self.nodes[parent.child_ids])?;
            return only.token.is(token).then_some((parent.child_ids, only));
        }
        let hash = hashes.child(at, token);
        for child in self.children.candidates(spread(hash)) {
            let node = &self.nodes[child.node];
            if node.parent == at && node.token.is(token) {
                return Some((child.node, node));
            }
        }
        None
    }

    fn find_or_add_child(&mut self, hashes: &Hashes, parent: u32, key: TokenKey<'_>) -> u32 {
        if let Some((child, _)) = self.literal_child(hashes, (parent, &self.nodes[parent]), key) {
            return child;
        }
        let hash = hashes.child(parent, key);
        let node = self
            .nodes
            .insert(Node::new(parent, hash, Token::new(key.text)));
        self.link_literal(parent, hash, node);
        node
    }

    fn find_or_add_star(&mut self, parent: u32) -> u32 {
        if self.nodes[parent].star_child == NIL {
            let star_child = self.nodes.insert(Node::new(parent, 0, Token::new(b"*")));
            self.nodes[parent].star_child = star_child;
        }
        self.nodes[parent].star_child
    }

    /// Attaches `node` to `parent` as a non-wildcard child.
    #[inline]
    fn link_literal(&mut self, parent: u32, hash: u32, node: u32) {
        let parent = &mut self.nodes[parent];
        parent.children += 1;
        parent.child_ids ^= node;
        self.children.insert(Child { hash, node });
    }

    /// Detaches a node from its parent and returns the parent's ID.
    #[inline(always)]
    fn unlink(&mut self, at: u32) -> u32 {
        let Node { hash, parent, .. } = self.nodes[at];
        if self.nodes[parent].star_child == at {
            self.nodes[parent].star_child = NIL;
        } else {
            let child = self.children.remove(spread(hash), |child| child.node == at);
            debug_assert!(child.is_some(), "node {at} is not its parent's child");
            let parent = &mut self.nodes[parent];
            parent.children -= 1;
            parent.child_ids ^= at;
        }
        parent
    }

    /// Removes an empty node from the trie and returns its parent.
    #[inline]
    fn remove_node(&mut self, at: u32) -> u32 {
        let parent = self.unlink(at);
        self.free_node(at);
        parent
    }

    /// Frees a detached node. Its ID is not reused while a search is suspended.
    #[inline]
    fn free_node(&mut self, at: u32) {
        if self.searches > 0 {
            self.nodes[at] = Node::new(NIL, 0, Token::new(b""));
            self.retired.push(at);
        } else {
            self.nodes.remove(at, Node::new(NIL, 0, Token::new(b"")));
            self.free_some_retired();
        }
    }

    /// Frees the IDs of a few removed nodes, unless a search is suspended. This spreads the cleanup
    /// over many trie updates.
    #[inline]
    fn free_some_retired(&mut self) {
        if self.searches > 0 {
            return;
        }
        for _ in 0..2 {
            let Some(at) = self.retired.pop() else {
                return;
            };
            self.nodes.remove(at, Node::new(NIL, 0, Token::new(b"")));
        }
    }

    /// Returns the number of subscriptions with wildcards. Panics if the trie is inconsistent.
    pub(super) fn check_invariants(&self, hashes: &Hashes, lists: &SubLists, subs: &Subs) -> usize {
        let mut count = 0;
        self.nodes.check_invariants();
        self.roots.check_invariants();
        self.children.check_invariants();
        let mut parents = vec![0_u32; self.nodes.end() as usize];
        for child in self.children.iter() {
            let node = &self.nodes[child.node];
            parents[node.parent as usize] += 1;
            assert_eq!(
                child.hash,
                hashes.child(node.parent, TokenKey::first(node.token.text())),
                "hash of a child"
            );
            assert_eq!(child.hash, node.hash, "hash kept in the node");
        }
        let mut live = self.roots.len() + 1;
        let start = |root: &Root| (root.node, root.account, Vec::<u8>::new());
        let mut pending: Vec<_> = self.roots.iter().map(start).collect();
        pending.push((self.latest_root, self.latest_account, Vec::new()));
        while let Some((at, account, path)) = pending.pop() {
            let node = &self.nodes[at];
            assert!(
                at == self.latest_root || !node.is_empty(),
                "an empty node was kept"
            );
            assert_eq!(node.children, parents[at as usize], "children of node {at}");
            count += lists.check_entry(node.exact, at, subs)
                + lists.check_entry(node.full_wildcard, at, subs);
            let extend = |token: &[u8]| match node.parent {
                NIL => token.to_vec(),
                _ => [&path[..], b".", token].concat(),
            };
            for &id in lists.members(&node.exact) {
                assert!(subs[id].has_subject(account, &path), "pattern of a node");
            }
            for &id in lists.members(&node.full_wildcard) {
                let is_its = subs[id].has_subject(account, &extend(b">"));
                assert!(is_its, "pattern of a node with `>`");
            }
            if node.star_child != NIL {
                assert_eq!(self.nodes[node.star_child].parent, at, "parent of `*`");
                let path = extend(self.nodes[node.star_child].token.all());
                pending.push((node.star_child, account, path));
                live += 1;
            }
            // This takes quadratic time, which is acceptable for the small tables of tests.
            for child in self
                .children
                .iter()
                .filter(|child| self.nodes[child.node].parent == at)
            {
                let path = extend(self.nodes[child.node].token.all());
                pending.push((child.node, account, path));
                live += 1;
            }
        }
        let used = self.nodes.len() - self.retired.len();
        assert_eq!(live, used, "every node is reachable");
        count
    }
}

/// Returns whether the last token of a valid subscription pattern is `>`.
fn ends_with_full_wildcard(pattern: &[u8]) -> bool {
    matches!(pattern, b">" | [.., TOKEN_SEPARATOR, b'>'])
}
