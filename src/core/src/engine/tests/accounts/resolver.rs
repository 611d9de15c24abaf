//! Tests of the tables that a resolver sends.

use super::*;
use crate::auth::Refusal;

#[test]
fn change_of_an_account_checks_all_its_clients_and_no_others() {
    on_each_server(&[], |server| {
        let spec = AccountsSpec {
            has_resolver: true,
            ..AccountsSpec::default()
        };
        let mut table = Accounts::compile(spec, &server.accounts).unwrap();
        table.update(["A", "B"].map(AccountSpec::named).into());
        server.switch_to(Arc::new(table.clone()));
        let clients =
            ["A", "B", "A", "B", "A"].map(|name| (name, server.connect_as(name, None, "")));
        for shard in 0..server.shards.test_shards().len() {
            server.shards.test_shard(shard).sockets.login = Login::Refused(Refusal::default());
        }
        table.update(["A", "C"].map(AccountSpec::named).into());
        server.switch_to(Arc::new(table.clone()));
        for (name, client) in clients {
            assert_eq!(server.ended(client).is_some(), name == "A");
        }
    });
}
