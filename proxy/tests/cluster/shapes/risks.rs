//! Risks in `status`, and flushes in the history.

use super::*;

#[test]
fn a_risk_fails_the_check_until_it_is_acknowledged() {
    let (cluster, servers) = created(1, 2);
    let admin = &cluster.admin;
    await_health(admin);
    assert!(json(admin, "risk list")["open"] == Json::Array(Vec::new()));
    servers.iter().for_each(|server| _ = server.client().run("CONFIG SET replica-priority 0"));
    let advice = problem(admin, "GroupsWithoutSuccessor")["details"][0]["text"].to_string();
    assert_eq!(admin.try_run("status --check").code, Some(1));
    let command = advice.split('`').find_map(|part| part.strip_prefix("codis-admin "));
    let command = command.expect("it offers a command");
    admin.run(command);
    await_health(admin);
    assert!(admin.run("risk list").contains("acknowledged for all groups"));
    admin.run(&format!("{command} --undo"));
    problem(admin, "GroupsWithoutSuccessor");
    assert!(admin.refused("risk acknowledge --code NoProxy").contains("GroupsWithoutReplica"));
}

#[test]
fn a_flush_is_in_the_history_with_its_client() {
    let (cluster, _servers) = created(1, 4);
    let mut client = cluster.proxies[0].client();
    for line in ["CLIENT SETNAME cleaner", "FLUSHALL", "MULTI", "SELECT 3", "FLUSHDB", "EXEC"] {
        assert_eq!(client.run(line).error(), None, "{line}");
    }
    for event in ["(cleaner) sends FLUSHALL through", "(cleaner) sends FLUSHDB for database 3"] {
        eventually(event, || cluster.admin.run("history").contains(event));
    }
}
