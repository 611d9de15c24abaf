//! A denied message reaches its reader in no way, under no kind of rule, and across no connection.
//!
//! [`ways`] has the table of the ways, and [`scene`] the rules and the places. Each way runs for a
//! denied subject and for an allowed one, so that it cannot pass by not working.

mod accounts;
mod copies;
mod definitions;
mod scene;
mod ways;
mod writes;

use std::collections::BTreeMap;
use std::path::Path;

use scene::{Place, Rule, Scene};
use ways::{UNSEEN, WAYS};

fn try_all_ways(place: Place, rules: &[Rule]) {
    for &rule in rules {
        let mut scene = Scene::start(place, rule);
        for way in WAYS {
            println!("{place:?}, {rule:?}: {}", way.name);
            (way.run)(&mut scene);
            scene.renew_clients();
        }
    }
}

#[test]
fn no_way_passes_a_rule_on_one_server() {
    try_all_ways(Place::OneServer, Rule::OF_USERS);
}

#[test]
fn no_way_passes_a_rule_across_a_route() {
    try_all_ways(Place::Route, Rule::OF_USERS);
}

#[test]
fn no_way_passes_a_rule_across_a_gateway() {
    try_all_ways(Place::Gateway, Rule::OF_USERS);
}

#[test]
fn no_way_passes_a_rule_from_a_hub_to_its_leaf() {
    try_all_ways(Place::AtLeaf, Rule::OF_USERS);
    try_all_ways(Place::AtLeaf, Rule::OF_LEAVES);
}

#[test]
fn no_way_passes_a_rule_from_a_leaf_to_its_hub() {
    try_all_ways(Place::AtHub, Rule::OF_USERS);
    try_all_ways(Place::AtHub, Rule::OF_LEAVES);
}

/// Adds the number of `calls` in each file below `folder` that is no test.
fn count_calls(folder: &Path, calls: &[&str], counts: &mut BTreeMap<String, usize>) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for entry in source.join(folder).read_dir().unwrap() {
        let path = folder.join(entry.unwrap().file_name());
        if source.join(&path).is_dir() {
            count_calls(&path, calls, counts);
        } else if !path.to_str().unwrap().contains("test") {
            let text = std::fs::read_to_string(source.join(&path)).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let code = String::from_iter(code.split_whitespace());
            if let count @ 1.. = calls.iter().map(|it| code.matches(it).count()).sum() {
                counts.insert(path.to_str().unwrap().to_owned(), count);
            }
        }
    }
}

/// A way needs code that reads a stored message, or that copies a message to a connection.
#[test]
fn table_has_each_place_that_reads_or_copies_a_message() {
    let mut found = BTreeMap::new();
    for folder in ["consumer", "contents", "stream"] {
        let folder = Path::new("streams/src").join(folder);
        count_calls(
            &folder,
            &[".read(", ".try_read(", "describe(&mut"],
            &mut found,
        );
    }
    let copies = ["outbox.push", ".push_message(output"];
    count_calls(Path::new("core/src/engine/deliver"), &copies, &mut found);
    let mut listed = BTreeMap::new();
    for (file, count) in WAYS.iter().flat_map(|it| it.code).chain(UNSEEN) {
        *listed.entry((*file).to_owned()).or_default() += count;
    }
    assert_eq!(
        found, listed,
        "add the new way to `WAYS`, or its code to `UNSEEN`"
    );
}
