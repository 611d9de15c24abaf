//! Rules for the structure of the engine, which keep each part readable on its own.

use super::structure::{code_of, imports, module_path};
use super::{TextFile, assert_no_findings, sources};

const FOLDER: &str = "src/core/src/engine/";

/// Files that may have methods of `Engine`, which can reach all state.
const FILES_WITH_ENGINE: [&str; 12] = [
    "control.rs",
    "halt.rs",
    "input/lanes.rs",
    "input/read.rs",
    "input/servers.rs",
    "mod.rs",
    "reload.rs",
    "report/held.rs",
    "report/pages.rs",
    "stop.rs",
    "turn.rs",
    "upkeep.rs",
];

fn engine_sources() -> impl Iterator<Item = TextFile> {
    let is_wanted = |source: &TextFile| {
        source.path.starts_with(FOLDER) && source.is_product_code_in("src/core/src/")
    };
    sources().into_iter().filter(is_wanted)
}

#[test]
fn few_files_can_reach_all_state() {
    let mut findings = Vec::new();
    for source in engine_sources() {
        let (code, name) = (code_of(&source), &source.path[FOLDER.len()..]);
        if code.contains("impl Engine {") && !FILES_WITH_ENGINE.contains(&name) {
            findings.push(format!(
                "{name}: give these methods to the owner of their state"
            ));
        }
        if code.contains("impl Parts") {
            findings.push(format!("{name}: `Parts` has no methods"));
        }
    }
    assert_no_findings(&findings);
}

#[test]
fn modules_use_only_those_above_them_in_the_table() {
    let documentation = TextFile::read(format!("{FOLDER}mod.rs"));
    let rows = documentation.text.lines();
    let order: Vec<&str> = rows
        .filter_map(|row| row.strip_prefix("//! | `")?.split('`').next())
        .collect();
    let place = |name: &str| order.iter().position(|other| *other == name);
    let mut findings = Vec::new();
    for source in engine_sources() {
        let module = module_path(&source.path, "src/core/src/");
        let Some(own) = module.get(1) else { continue };
        if place(own).is_none() {
            findings.push(format!("the table in mod.rs lacks `{own}`"));
        }
        for import in imports(&code_of(&source), &module) {
            if let [engine, used, ..] = &import[..]
                && engine == "engine"
                && place(used) > place(own)
            {
                findings.push(format!("{}: `{own}` uses `{used}`", source.path));
            }
        }
    }
    assert_no_findings(&findings);
}
