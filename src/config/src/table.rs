//! Lists the tables of all options, for the keys of the file and for the flags.

use super::block::{Effect, Opt};
use super::cli::invalid_value;
use super::draft::Draft;
use super::findings::Findings;
use super::flag::{Flag, GivenFlag};
use super::options::{
    accounts, cluster, commands, gateway, jetstream, leaves, limits, listen, logging, logins,
    monitor, mqtt, operator, runtime, services, tls, websocket,
};

/// Top-level configuration options, grouped by topic.
pub(super) const TOP_LEVEL: &[&[Opt<Draft>]] = &[
    listen::OPTIONS,
    monitor::OPTIONS,
    logins::OPTIONS,
    accounts::OPTIONS,
    operator::OPTIONS,
    jetstream::OPTIONS,
    tls::OPTIONS,
    logging::OPTIONS,
    limits::OPTIONS,
    runtime::OPTIONS,
    cluster::OPTIONS,
    gateway::OPTIONS,
    websocket::OPTIONS,
    mqtt::OPTIONS,
    leaves::OPTIONS,
    services::OPTIONS,
    commands::OPTIONS,
];

/// Configuration blocks whose options can be set by command-line flags.
pub(super) const PARTS: &[&dyn FlagTable] = &[
    &Part {
        tables: TOP_LEVEL,
        of: |draft| draft,
    },
    &Part {
        tables: &[logins::BLOCK],
        of: |draft| &mut draft.logins,
    },
    &Part {
        tables: &[tls::BLOCK],
        of: |draft| draft.tls_flags.tls.get_or_insert_default(),
    },
    &Part {
        tables: &[cluster::BLOCK],
        of: |draft| &mut draft.cluster.options,
    },
];

/// Configuration block whose options can also be set by command-line flags.
struct Part<T: 'static> {
    tables: &'static [&'static [Opt<T>]],
    /// Accessor for this block within the draft options.
    of: fn(&mut Draft) -> &mut T,
}

/// Type-erased interface to the flags of one configuration block.
pub(super) trait FlagTable: Sync {
    /// Returns the block's flags, each paired with whether its value is secret.
    fn flags(&self) -> Vec<(&'static Flag, bool)>;

    /// Applies a flag to the draft options. Returns `None` if the flag is not in this table, or an
    /// error message if its value is invalid.
    fn apply(
        &self,
        given: &GivenFlag,
        draft: &mut Draft,
        findings: &mut Findings,
    ) -> Option<Result<(), String>>;
}

impl<T> FlagTable for Part<T> {
    fn flags(&self) -> Vec<(&'static Flag, bool)> {
        let options = self.tables.iter().copied().flatten();
        let flag = |option: &'static Opt<T>| Some((option.flag.as_ref()?, option.is_secret));
        options.filter_map(flag).collect()
    }

    fn apply(
        &self,
        given: &GivenFlag,
        draft: &mut Draft,
        findings: &mut Findings,
    ) -> Option<Result<(), String>> {
        let has_flag = |option: &&'static Opt<T>| {
            let flag = option.flag.as_ref();
            flag.is_some_and(|flag| flag.names == given.flag.names)
        };
        let option = self.tables.iter().copied().flatten().find(has_flag)?;
        let typed = &given.typed;
        Some(match &option.effect {
            Effect::Set(set) => set((self.of)(draft), &given.value.to_value()).map_err(|reason| {
                let name = typed.trim_start_matches('-');
                invalid_value(&given.value.to_string(), name, reason)
            }),
            Effect::Unsupported if !given.value.is_zero_value() => Err(format!(
                "flag {typed} is not supported: remove it, or use nats-server"
            )),
            Effect::Missing(consequence) if !given.value.is_zero_value() => {
                findings.missing(&format!("flag {typed}"), consequence);
                Ok(())
            }
            _ => Ok(()),
        })
    }
}
