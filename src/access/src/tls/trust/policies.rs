//! Certificate policies: a certificate can require that its chain has a policy in common.
//!
//! This is the part of RFC 5280, section 6.1 that needs no tree of policies. If a policy is
//! required, a chain with policy mappings is refused, and any `inhibitAnyPolicy` applies to the
//! whole chain.

use std::collections::HashSet;

use x509_parser::extensions::ParsedExtension;

use super::certificate::Certificate;
use super::refusal::Flaw;

/// DER-encoded OID of `anyPolicy`, without the header.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// Checks the policies of a chain. `chain` starts with the leaf and does not include the trusted
/// CA, whose policy constraints are ignored as in Go.
///
/// # Errors
///
/// Returns the flaw, and the index of the certificate that requires a policy or maps `anyPolicy`.
pub(super) fn check(chain: &[&Certificate<'_>]) -> Result<(), (Flaw, usize)> {
    for (at, certificate) in chain.iter().enumerate() {
        for extension in certificate.parsed_extensions() {
            match extension {
                ParsedExtension::PolicyConstraints(constraints) => {
                    // The number says how many certificates below this one need no policy.
                    let skipped = constraints.require_explicit_policy;
                    let is_required = skipped.is_some_and(|skipped| skipped as usize <= at);
                    if is_required && !has_common_policy(chain) {
                        return Err((Flaw::Policy, at));
                    }
                }
                ParsedExtension::PolicyMappings(list) if at > 0 => {
                    let mut policies = list.mappings.iter().flat_map(|mapping| {
                        [
                            &mapping.issuer_domain_policy,
                            &mapping.subject_domain_policy,
                        ]
                    });
                    // RFC 5280 does not allow a mapping from or to `anyPolicy`.
                    if policies.any(|policy| policy.as_bytes() == ANY_POLICY) {
                        return Err((Flaw::Malformed, at));
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Returns whether some policy is valid for all certificates without a mapping.
fn has_common_policy(chain: &[&Certificate<'_>]) -> bool {
    let mut lists = Vec::new();
    let mut allows_any = true;
    for extension in chain.iter().flat_map(|one| one.parsed_extensions()) {
        match extension {
            ParsedExtension::CertificatePolicies(list) => {
                let policies = list.iter().map(|policy| policy.policy_id.as_bytes());
                lists.push(policies.collect::<HashSet<_>>());
            }
            ParsedExtension::InhibitAnyPolicy(_) => allows_any = false,
            ParsedExtension::PolicyMappings(_) => return false,
            _ => {}
        }
    }
    let is_common = |policy: &&[u8]| {
        lists.iter().all(|list| {
            *policy != ANY_POLICY && list.contains(policy)
                || allows_any && list.contains(ANY_POLICY)
        })
    };
    // No certificate has an extension twice.
    lists.len() == chain.len() && lists.iter().flatten().any(is_common)
}
