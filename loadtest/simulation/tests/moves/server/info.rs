//! What a model server answers to INFO.

use crate::world::World;
use codis_simulation::reply::Request;

/// A section of INFO, by the index of the server.
type Section = fn(&World, usize) -> String;

const SECTIONS: [(&str, Section); 7] = [
    ("server", World::server_info),
    ("memory", World::memory_info),
    ("persistence", World::persistence_info),
    ("stats", World::stats_info),
    ("commandstats", |_, _| "cmdstat_info:calls=1\r\n".to_owned()),
    ("replication", World::replication_info),
    ("keyspace", World::keyspace_info),
];

impl World {
    pub(super) fn info(&self, server: usize, args: &Request) -> String {
        let is_wanted =
            |name: &str| args.get(1).is_none_or(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        let wanted = SECTIONS.into_iter().filter(|(name, _)| is_wanted(name));
        wanted.map(|(_, section)| section(self, server)).collect()
    }

    fn server_info(&self, server: usize) -> String {
        format!("redis_version:7.0.15\r\nrun_id:{}\r\n", self.servers[server].run_id())
    }

    fn memory_info(&self, _: usize) -> String {
        let (limit, policy) =
            if self.plan.evicts { (1_000_000, "allkeys-random") } else { (0, "noeviction") };
        format!("used_memory:1000000\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n")
    }

    fn persistence_info(&self, server: usize) -> String {
        let run = &self.servers[server].run;
        format!(
            "rdb_bgsave_in_progress:{}\r\nrdb_last_bgsave_status:ok\r\nrdb_last_save_time:{}\r\n",
            u8::from(run.saving.is_some()),
            run.saves,
        )
    }

    fn stats_info(&self, server: usize) -> String {
        let run = &self.servers[server].run;
        format!("total_commands_processed:{}\r\nevicted_keys:{}\r\n", run.commands, run.evicted)
    }

    fn replication_info(&self, server: usize) -> String {
        let target = &self.servers[server];
        let mut info = format!(
            "role:master\r\nconnected_slaves:{}\r\nmaster_replid:{}\r\nmaster_repl_offset:{}\r\n\
             repl_backlog_active:1\r\n",
            u8::from(target.replica.is_some()),
            target.run_id(),
            self.reported_offset(server),
        );
        if target.replica.is_some() {
            let state = if self.now < target.replica_back_us { "send_bulk" } else { "online" };
            info += &format!("slave0:ip=10.0.0.2,port=1,state={state},offset=0,lag=0\r\n");
        }
        if let Some((id, offset)) = &target.run.former {
            info += &format!("master_replid2:{id}\r\nsecond_repl_offset:{}\r\n", offset + 1);
        }
        info
    }

    fn keyspace_info(&self, server: usize) -> String {
        let line = |database| {
            let keys = self.servers[server].data.of_database(database).count();
            (keys > 0).then(|| format!("db{database}:keys={keys},expires=0,avg_ttl=0\r\n"))
        };
        (0..16).filter_map(line).collect()
    }
}
