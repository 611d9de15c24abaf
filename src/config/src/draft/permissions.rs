//! Permissions as they are written in the file, and the rules that they stand for.
//!
//! There are two forms. Plain lists follow gnatsd 1.2.0, where a missing or empty list denies
//! everything. If one of the two sides is a map with `allow` and `deny`, the rules of nats-server
//! 2.x apply, where a missing or empty list allows everything. The resulting [`Rules`] are
//! explicit, so that no other module depends on the form.

use gnatsd_core::permissions::{AccessLists, Entry, Responses, Rules};
use gnatsd_core::position::Position;

use crate::error::{ConfigError, PermissionError, Reason};
use crate::findings::Findings;

/// Parsed `permissions` block, with the details needed to warn about likely mistakes.
#[derive(Clone, Debug)]
pub(crate) struct Permissions {
    pub(crate) rules: Rules,
    position: Position,
    /// Keys (`publish` or `subscribe`) that deny everything because no subject is listed.
    deny_all: Vec<&'static str>,
    /// Keys (`publish` or `subscribe`) that the block does not have.
    missing: Vec<&'static str>,
    /// Keys (`publish` or `subscribe`) that allow everything despite having an empty `allow` list.
    allow_all: Vec<&'static str>,
}

impl Permissions {
    /// Lets a missing list allow all subjects, as in nats-server 2.x. This is the rule in accounts,
    /// which gnatsd 1.2.0 does not have. An empty list still denies everything.
    pub(crate) fn allow_missing_lists(&mut self) {
        for key in self
            .deny_all
            .extract_if(.., |key| self.missing.contains(key))
        {
            match key {
                PUBLISH => self.rules.publish.allow = None,
                _ => self.rules.subscribe.allow = None,
            }
        }
    }

    /// Returns whether the block sets nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.missing == [PUBLISH, SUBSCRIBE] && self.rules.responses.is_none()
    }

    /// Returns an error for each direction that is denied only because the block leaves it out.
    pub(crate) fn left_out(&self) -> impl Iterator<Item = ConfigError> {
        let keys = self.deny_all.iter();
        keys.filter(|key| self.missing.contains(key))
            .map(|key| ConfigError {
                position: Some(self.position.clone()),
                reason: Reason::Permission(PermissionError::LeftOut(key)),
            })
    }

    /// Warns about missing or empty subject lists, which may not have the intended effect. `owner`
    /// describes whose permissions they are, such as `user "joe"`.
    pub(crate) fn warn(&self, owner: &str, findings: &mut Findings) {
        let verbs: Vec<&str> = self.deny_all.iter().map(|key| verb(key)).collect();
        if !verbs.is_empty() {
            let lines: Vec<String> = self
                .deny_all
                .iter()
                .map(|key| format!("{key}: \">\""))
                .collect();
            let text = format!(
                "permissions of {owner} name no subject to {}, which denies every one; to allow all add: {}",
                verbs.join(" or "),
                lines.join(", "),
            );
            findings.warn(&self.position, &text);
        }
        for key in &self.allow_all {
            let text = format!(
                "permissions of {owner} have an empty \"allow\" under {key}, which allows every subject; \
                 to deny all write: {key}: {{ deny: \">\" }}"
            );
            findings.warn(&self.position, &text);
        }
    }
}

/// Permissions in a `cluster` block.
impl Permissions {
    /// Warns if the `import` or `export` list is missing, which blocks cluster traffic in that
    /// direction. Source: gnatsd 1.2.0.
    pub(crate) fn warn_for_routes(&self, findings: &mut Findings) {
        for key in &self.deny_all {
            let (key, effect) = match *key {
                PUBLISH => ("import", "get no messages from other servers"),
                _ => ("export", "send no messages to other servers"),
            };
            let text = format!(
                "permissions of the cluster name no subject to {key}, so clients {effect}; to allow all add: \
                 {key}: \">\""
            );
            findings.warn(&self.position, &text);
        }
    }

    /// Converts the permissions to rules, treating a missing list as allowing all subjects. This is
    /// how gnatsd 1.4.1 treats `cluster.permissions`.
    pub(crate) fn into_open_rules(mut self) -> Rules {
        for key in self.deny_all {
            match key {
                PUBLISH => self.rules.publish.allow = None,
                _ => self.rules.subscribe.allow = None,
            }
        }
        self.rules
    }
}

const PUBLISH: &str = "publish";
const SUBSCRIBE: &str = "subscribe";

fn verb(key: &str) -> &str {
    if key == SUBSCRIBE {
        "subscribe to"
    } else {
        key
    }
}

/// Permissions as written in the configuration file.
#[derive(Default)]
pub(crate) struct PermissionsDraft {
    pub(crate) publish: Option<Form>,
    pub(crate) subscribe: Option<Form>,
    pub(crate) responses: Option<Responses>,
}

/// Permissions for publishing or subscribing, as written in the configuration file.
pub(crate) enum Form {
    /// List of allowed subjects.
    List(Vec<Entry>),
    /// Map with lists of allowed and denied subjects. A list is `None` if its key is missing.
    Map {
        allow: Option<Vec<Entry>>,
        deny: Option<Vec<Entry>>,
    },
}

impl PermissionsDraft {
    /// Converts the permissions to rules. `position` is that of their block.
    pub(crate) fn resolve(self, position: Position) -> Permissions {
        let is_map = |form: &Option<Form>| matches!(form, Some(Form::Map { .. }));
        let has_maps = is_map(&self.publish) || is_map(&self.subscribe);
        let mut permissions = Permissions {
            rules: Rules {
                responses: self.responses,
                ..Rules::default()
            },
            position,
            deny_all: Vec::new(),
            missing: Vec::new(),
            allow_all: Vec::new(),
        };
        let answers = self.responses.is_some();
        // `allow_responses` alone does not limit subscriptions. Source: nats-server 2.x.
        let only_answers = answers && self.publish.is_none() && self.subscribe.is_none();
        let sides = [
            (PUBLISH, self.publish, answers),
            (SUBSCRIBE, self.subscribe, false),
        ];
        for (key, form, answers) in sides {
            let mut side = AccessLists::default();
            let mut is_empty_list = false;
            match form {
                None => permissions.missing.push(key),
                Some(Form::List(entries)) => {
                    is_empty_list = entries.is_empty();
                    side.allow = Some(entries);
                }
                Some(Form::Map { allow, deny }) => {
                    is_empty_list = allow.as_ref().is_some_and(Vec::is_empty);
                    side.allow = allow;
                    side.deny = deny.unwrap_or_default();
                }
            }
            let nothing_listed = side.allow.as_ref().is_none_or(Vec::is_empty);
            if nothing_listed && answers {
                // `allow_responses` without a list permits only responses. Source: nats-server 2.x.
                side.allow = Some(Vec::new());
            } else if only_answers {
                side.allow = None;
            } else if nothing_listed && has_maps {
                side.allow = None;
                if is_empty_list {
                    permissions.allow_all.push(key);
                }
            } else if nothing_listed {
                side.allow = Some(Vec::new());
                permissions.deny_all.push(key);
            }
            let side_of_rules = match key {
                PUBLISH => &mut permissions.rules.publish,
                _ => &mut permissions.rules.subscribe,
            };
            *side_of_rules = side;
        }
        permissions
    }
}
