//! Writes the alert rules for the causes into `configs/prometheus-alerts.yml`, and their table into
//! the manual.

use std::path::Path;
use std::{env, fs};

use super::KINDS;
use super::kind::Gravity;

/// Start of the part of the file that is written.
const HEAD: &str = "  # The server's list of causes is the source of these rules.\n  - name: gnatsd-causes\n    rules:";

fn rules() -> String {
    let mut text = HEAD.to_owned();
    for kind in KINDS {
        let Some((alert, delay)) = kind.alert else {
            continue;
        };
        let severity = match kind.gravity {
            Gravity::Warning => "warning",
            _ => "critical",
        };
        let item = "{{ with $labels.item }} ({{ . }}){{ end }}";
        let summary = format!("{{{{ $labels.server_id }}}}: {}{item}.", kind.heading());
        // The item of other kinds is no plain name, or a client has chosen it.
        let description = match kind.name {
            "member_missing" => kind.remedy.replace("NAME", "{{ $labels.item }}"),
            _ => kind.remedy.to_owned(),
        };
        text += &format!(
            "
      - alert: {alert}
        expr: gnatsd_health_cause{{cause={:?}}} == 1
        for: {delay}
        labels: {{ severity: {severity} }}
        annotations:
          summary: {summary:?}
          description: {:?}
",
            kind.name, description
        );
    }
    text
}

/// Start of the table in the manual.
const TABLE_HEAD: &str = "| cause | meaning | what to do | alert |\n| --- | --- | --- | --- |\n";

fn table() -> String {
    let rows = KINDS.iter().map(|kind| {
        format!(
            "| `{}` | {}. | {} | {} |\n",
            kind.name,
            kind.heading(),
            kind.remedy,
            kind.alert.map_or("", |it| it.0)
        )
    });
    TABLE_HEAD.to_owned() + &String::from_iter(rows)
}

#[test]
fn alerts_are_up_to_date() {
    for (file, head, end) in [
        ("configs/prometheus-alerts.yml", HEAD, rules()),
        ("configs/manual/reference/causes.md", TABLE_HEAD, table()),
    ] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        let text = fs::read_to_string(&path).unwrap();
        let (own, _) = text.split_once(head).expect("the part for the causes");
        let wanted = format!("{own}{end}");
        if env::var_os("UPDATE_PAGES").is_some() {
            fs::write(&path, wanted).unwrap();
        } else {
            assert!(
                text == wanted,
                "run UPDATE_PAGES=1 cargo test --workspace --lib alerts"
            );
        }
    }
}
