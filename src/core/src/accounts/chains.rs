//! Search for imports that form a cycle or too long a chain.
//!
//! The search follows a pattern from an import to those imports of the exporter that overlap with
//! it. Each step narrows and translates the pattern, so accounts may import from each other as long
//! as no subject returns.

use std::collections::HashMap;
use std::sync::Arc;

use super::id::AccountId;
use super::import::{ServiceImport, StreamImport};
use super::index::PatternIndex;
use super::pattern::intersection;

/// Maximum number of service imports through which one request passes.
pub const SERVICE_CHAIN_MAX: usize = 8;

/// Maximum length of a chain of stream imports. No message follows such a chain, so the number only
/// ends the search.
const STREAM_CHAIN_MAX: usize = 256;

/// Import as a step from the importing to the exporting account.
pub(super) trait Link {
    /// Maximum number of imports in a chain.
    const CHAIN_MAX: usize;

    fn local(&self) -> &[u8];

    /// Returns whether the import can be part of a chain if it belongs to `importer`.
    fn is_link(&self, _importer: AccountId) -> bool {
        true
    }

    /// Returns the exporter and its pattern for the imported subjects that match `pattern`.
    fn follow(&self, pattern: &[u8]) -> Option<(AccountId, Vec<u8>)>;
}

impl Link for StreamImport {
    const CHAIN_MAX: usize = STREAM_CHAIN_MAX;

    fn local(&self) -> &[u8] {
        self.local_pattern()
    }

    fn follow(&self, pattern: &[u8]) -> Option<(AccountId, Vec<u8>)> {
        Some((self.exporter, self.shadow(pattern)?))
    }

    /// As in nats-server, an account may import its own streams under any subject.
    fn is_link(&self, importer: AccountId) -> bool {
        self.exporter != importer
    }
}

impl Link for ServiceImport {
    const CHAIN_MAX: usize = SERVICE_CHAIN_MAX;

    fn local(&self) -> &[u8] {
        self.local_pattern()
    }

    fn follow(&self, pattern: &[u8]) -> Option<(AccountId, Vec<u8>)> {
        let (common, mut target) = (intersection(pattern, self.local())?, Vec::new());
        // Only built-in imports use the name of the importer.
        let is_valid = self.translate(&common, "", &mut target);
        is_valid.then_some((self.exporter, target))
    }
}

/// Returns the imports of an account.
type ImportsOf<'a, L> = &'a dyn Fn(AccountId) -> Option<&'a PatternIndex<Arc<L>>>;

/// Search among the imports of one kind.
pub(super) struct Chains<'a, L> {
    imports: ImportsOf<'a, L>,
    /// Number of further imports that the search may visit.
    steps_left: usize,
    /// Length of the longest chain that begins with a pattern in an account.
    lengths: HashMap<(AccountId, Vec<u8>), usize>,
    /// Imports that lead to the present step.
    path: Vec<&'a L>,
}

impl<'a, L: Link> Chains<'a, L> {
    pub(super) fn new(imports: ImportsOf<'a, L>, steps_max: usize) -> Self {
        Chains {
            imports,
            steps_left: steps_max,
            lengths: HashMap::new(),
            path: Vec::new(),
        }
    }

    /// Checks the chains that begin with an import.
    pub(super) fn check(&mut self, import: &'a L) -> Result<(), String> {
        self.path.clear();
        if self.longest(import, import.local()).is_some() {
            return Ok(());
        }
        if self.steps_left == 0 {
            return Err("the imports have too many chains to check".into());
        }
        let mut steps: Vec<*const L> = self.path.iter().map(|&link| link as _).collect();
        steps.sort_unstable();
        Err(match steps.windows(2).any(|pair| pair[0] == pair[1]) {
            true => "import forms a cycle".into(),
            false => format!("import begins a chain of more than {}", L::CHAIN_MAX),
        })
    }

    /// Returns the length of the longest chain that `pattern` takes through `import`. Returns
    /// `None`, and keeps the path, if the whole chain is too long.
    fn longest(&mut self, import: &'a L, pattern: &[u8]) -> Option<usize> {
        self.steps_left = self.steps_left.checked_sub(1)?;
        let Some(next) = import.follow(pattern) else {
            return Some(0);
        };
        self.path.push(import);
        let room = L::CHAIN_MAX.checked_sub(self.path.len())?;
        let mut length = 0;
        if let Some(&known) = self.lengths.get(&next) {
            length = known;
        } else if let Some(imports) = (self.imports)(next.0).filter(|it| !it.is_empty()) {
            for further in imports.near(&next.1) {
                length = length.max(self.longest(further, &next.1)?);
            }
            self.lengths.insert(next, length);
        }
        if length > room {
            return None;
        }
        self.path.pop();
        Some(length + 1)
    }
}
