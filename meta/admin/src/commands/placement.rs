//! `codis-admin placement ...`

use super::Session;
use super::moves::refuse_lost;
use super::operation::WaitReport;
use super::shape::PLAN_TIME;
use crate::cli::MoveConsent;
use crate::confirm::{self, Answer};
use crate::{Failure, output};
use clap::{Args, Subcommand};
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_state::operations::Kind;
use codis_state::placement::{
    Program, extended, programs, replaced_by, shadowing, shown, whole_database,
};
use std::time::{Duration, Instant};

/// How often to check whether rules are in effect.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The keys that a rule applies to.
#[derive(Debug, Clone, Args)]
pub(crate) struct Keys {
    /// Only keys of this database; without --keys, all of them
    #[arg(long, value_name = "NUMBER")]
    pub(crate) db: Option<u32>,
    /// A pattern for keys, such as 'jobs:<queue>:*': a <name> matches any text, a * at the end
    /// matches the rest
    #[arg(long, value_name = "PATTERN")]
    pub(crate) keys: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PlacementCommand {
    /// List the rules, and what holds up new ones
    #[command(after_help = "Example:\n  codis-admin placement list")]
    List,
    /// Place keys together; existing keys are moved without interrupting clients
    #[command(after_help = "Examples:
  codis-admin placement add --db 1 --whole                                 # all of database 1 in one slot
  codis-admin placement add --keys 'jobs:<queue>:*' --tag 'jobs:<queue>'   # each queue in its own slot
  codis-admin placement add --program bullmq                               # see `placement programs`")]
    Add {
        #[command(flatten)]
        keys: Keys,
        /// The hash tag for these keys; it can contain names of the pattern
        #[arg(long, conflicts_with = "program", required_unless_present_any = ["program", "whole"])]
        tag: Option<String>,
        /// Make the database act as one Redis: keys with hash tags follow the rule too. This is the
        /// default for a new rule with --db and without --keys
        #[arg(long, requires = "db", conflicts_with_all = ["keys", "program"])]
        whole: bool,
        /// Leave the keys of the database that have hash tags in the slots of these
        #[arg(long, requires = "db", conflicts_with = "whole")]
        untagged: bool,
        /// The rules of a well-known program
        #[arg(long, value_name = "NAME", conflicts_with_all = ["db", "keys"])]
        program: Option<String>,
        /// Remove the narrower rules that would take keys from the new one, in the same step
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        consent: MoveConsent,
        /// Do not wait until the rules are in effect
        #[arg(long)]
        detach: bool,
    },
    /// Remove a rule; its keys go back to the slots of their names
    #[command(after_help = "Examples:
  codis-admin placement remove --db 1
  codis-admin placement remove --keys 'jobs:<queue>:*'
  codis-admin placement remove --program bullmq")]
    Remove {
        #[command(flatten)]
        keys: Keys,
        /// The rules of a well-known program
        #[arg(long, value_name = "NAME", conflicts_with_all = ["db", "keys"])]
        program: Option<String>,
        /// All rules
        #[arg(long, conflicts_with_all = ["db", "keys", "program"])]
        all: bool,
        #[command(flatten)]
        consent: MoveConsent,
        /// Do not wait until the change is in effect
        #[arg(long)]
        detach: bool,
    },
    /// Cancel a change that is not in effect yet
    #[command(after_help = "Example:\n  codis-admin placement cancel")]
    Cancel,
    /// Suggest rules for recent requests that were refused because their keys were on several
    /// servers. With one group: for the requests that a second one would break
    #[command(after_help = "Examples:
  codis-admin placement suggest             # shows them with the keys that they would move, then asks
  codis-admin placement suggest --confirm

Without a terminal and without --confirm, the rules are only shown.")]
    Suggest {
        #[command(flatten)]
        consent: MoveConsent,
        /// Do not wait until the rules are in effect
        #[arg(long)]
        detach: bool,
    },
    /// List the programs with known rules
    #[command(after_help = "Example:\n  codis-admin placement programs")]
    Programs,
}

impl Session {
    pub(super) async fn placement(&mut self, command: PlacementCommand) -> Result<(), Failure> {
        match command {
            PlacementCommand::List => {
                let placement = self.get_placement().await?;
                let text = || output::placement(&placement);
                self.output.answer("codis.meta.v1.Placement", &placement, text)
            }
            PlacementCommand::Add {
                keys,
                tag,
                whole,
                untagged,
                program,
                replace,
                consent,
                detach,
            } => {
                let (mut remove, add) = match (program, keys) {
                    (Some(program), _) => (Vec::new(), known(&program)?.rules.clone()),
                    (None, Keys { db: Some(database), keys: None }) if !untagged => {
                        self.edit_of_database(database, tag, whole).await?
                    }
                    (None, Keys { db: database, keys }) => {
                        let (keys, tag) = (keys.unwrap_or_default(), tag.unwrap_or_default());
                        let rule = meta::PlacementRule { database, keys, tag, whole: false };
                        (Vec::new(), vec![rule])
                    }
                };
                if replace {
                    let rules = extended(&self.last_rules().await?, &add);
                    for earlier in add.iter().flat_map(|rule| replaced_by(&rules, rule)) {
                        remove.extend((!remove.contains(&earlier)).then_some(earlier));
                    }
                }
                self.edit(remove, add, consent, detach).await
            }
            PlacementCommand::Remove { keys, program, all, consent, detach } => {
                let remove = match program {
                    Some(program) => known(&program)?.rules.clone(),
                    None if all => self.last_rules().await?,
                    None if keys.db.is_none() && keys.keys.is_none() => {
                        let text =
                            "choose the rules with --db, --keys, --program or --all".to_owned();
                        return Err(Failure::Said(text));
                    }
                    None => vec![self.find_rule(keys).await?],
                };
                if remove.is_empty() {
                    self.output.said("there are no rules");
                    return Ok(());
                }
                self.edit(remove, Vec::new(), consent, detach).await
            }
            PlacementCommand::Cancel => {
                let changed = self.edit_placement(Vec::new(), Vec::new(), Vec::new()).await?;
                self.changed("the change of the rules is cancelled", &changed)
            }
            PlacementCommand::Suggest { consent, detach } => self.suggest(consent, detach).await,
            PlacementCommand::Programs => {
                for program in programs() {
                    self.output.said(&format!("{:<19}{}", program.name, program.about));
                }
                Ok(())
            }
        }
    }

    /// The rules to remove and to add, so that a database is in one slot. A stored rule keeps its
    /// meaning, unless the operator `insists` on the whole database.
    async fn edit_of_database(
        &mut self,
        database: u32,
        tag: Option<String>,
        insists: bool,
    ) -> Result<(Vec<meta::PlacementRule>, Vec<meta::PlacementRule>), Failure> {
        let is_it =
            |rule: &meta::PlacementRule| rule.database == Some(database) && rule.keys.is_empty();
        let stored = self.last_rules().await?.into_iter().find(is_it);
        let mut rule = whole_database(database);
        rule.tag = tag.or(stored.as_ref().map(|stored| stored.tag.clone())).unwrap_or(rule.tag);
        rule.whole = insists || stored.as_ref().is_none_or(|stored| stored.whole);
        let replaced = stored.filter(|stored| rule.whole && !stored.whole);
        Ok((replaced.into_iter().collect(), vec![rule]))
    }

    /// Shows rules for recently refused requests, and adds them if the operator agrees.
    async fn suggest(&mut self, consent: MoveConsent, detach: bool) -> Result<(), Failure> {
        let found =
            self.client.call(api::SuggestPlacementRequest {}, Api::suggest_placement).await?;
        let rules: Vec<_> = found.suggestions.iter().flat_map(|one| &one.rules).cloned().collect();
        if self.output.is_for_people() || !consent.confirm || rules.is_empty() {
            let text = || output::suggestions(&found);
            self.output.answer("codis.admin.v1.PlacementSuggestions", &found, text)?;
        }
        if rules.is_empty() || (!self.output.is_for_people() && !consent.confirm) {
            return Ok(());
        }
        let what = match rules.len() {
            1 => "this adds the rule".to_owned(),
            count => format!("this adds the {count} rules"),
        };
        match confirm::answer(&what, consent.confirm)? {
            Answer::Yes => self.edit(Vec::new(), rules, consent, detach).await,
            Answer::No => Err(Failure::Said("no rule was added".to_owned())),
            Answer::NobodyToAsk => {
                self.output.said("no rule was added: use --confirm to add them");
                Ok(())
            }
        }
    }

    pub(super) async fn get_placement(&mut self) -> Result<meta::Placement, Failure> {
        Ok(self.client.call(api::GetPlacementRequest {}, Api::get_placement).await?)
    }

    async fn edit_placement(
        &mut self,
        remove: Vec<meta::PlacementRule>,
        add: Vec<meta::PlacementRule>,
        allows: Vec<i32>,
    ) -> Result<api::Changed, Failure> {
        let call = self.allowing(allows);
        let request = api::EditPlacementRequest { call, remove, add };
        Ok(self.client.call(request, Api::edit_placement).await?)
    }

    /// The rules after the pending change, or the current ones if there is none.
    pub(super) async fn last_rules(&mut self) -> Result<Vec<meta::PlacementRule>, Failure> {
        let placement = self.get_placement().await?;
        Ok(placement.change.map_or(placement.rules, |change| change.rules))
    }

    /// The rule for these keys, among the rules that can be removed.
    async fn find_rule(&mut self, keys: Keys) -> Result<meta::PlacementRule, Failure> {
        let wanted = meta::PlacementRule {
            database: keys.db,
            keys: keys.keys.unwrap_or_default(),
            ..Default::default()
        };
        let is_it = |rule: &meta::PlacementRule| {
            (rule.database, &rule.keys) == (wanted.database, &wanted.keys)
        };
        let found = self.last_rules().await?.into_iter().find(is_it);
        found.ok_or_else(|| {
            Failure::Said(format!("there is no rule for {}: see `placement list`", shown(&wanted)))
        })
    }

    pub(super) async fn edit(
        &mut self,
        remove: Vec<meta::PlacementRule>,
        add: Vec<meta::PlacementRule>,
        consent: MoveConsent,
        detach: bool,
    ) -> Result<(), Failure> {
        let request =
            api::EditPlacementRequest { call: None, remove: remove.clone(), add: add.clone() };
        let checked = self.client.call_for(PLAN_TIME, request, Api::check_placement).await?;
        self.ask_before_moves(
            &checked,
            ["keys will move to other groups", "they need this rule"],
            consent,
        )?;
        let allows = confirm::allows(checked.needs, consent);
        let mut changed = self.edit_placement(remove.clone(), add.clone(), allows).await?;
        if detach {
            return self.changed("the change of the rules is queued", &changed);
        }
        tokio::select! {
            ended = self.await_rules() => ended?,
            _ = tokio::signal::ctrl_c() => return Err(Failure::Said(
                "the change continues without this command: `codis-admin placement list` shows it"
                    .to_owned(),
            )),
        }
        let rules = self.get_placement().await?.rules;
        let is_so = add.iter().all(|rule| rules.contains(rule))
            && !remove.iter().any(|rule| rules.contains(rule));
        changed.epoch = self.list_slots().await?.epoch;
        let is_shadowed = add.iter().any(|rule| !shadowing(&rules, rule).is_empty());
        match is_so {
            true if is_shadowed => {
                self.changed("the rules are in effect only where no earlier rule matches", &changed)
            }
            true => self.changed("the rules are in effect", &changed),
            false => Err(Failure::Said(
                "another command has cancelled or changed the rules: see `codis-admin placement \
                 list`"
                    .to_owned(),
            )),
        }
    }

    /// Waits until no change of rules is pending, and the moved keys are safe. Reports what holds
    /// it up.
    async fn await_rules(&mut self) -> Result<(), Failure> {
        let (mut said, mut report) = (String::new(), WaitReport::new(Kind::Rules));
        while let Some(change) = self.get_placement().await?.change {
            report.update(self).await?;
            if change.failure != said && !change.failure.is_empty() {
                self.output.said(&format!("not yet: {}", change.failure));
                said = change.failure;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let began = Instant::now();
        loop {
            let mut open = self.moves().await?.unsafe_moves;
            open.retain(|one| one.slots.is_empty());
            refuse_lost(&open)?;
            let Some(first) = open.first().map(output::unsafe_move) else { return Ok(()) };
            if first != said && began.elapsed() >= output::QUIET {
                self.output.said(&format!("waiting: {first}"));
                said = first;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

fn known(program: &str) -> Result<&'static Program, Failure> {
    let known = programs().iter().find(|known| known.name == program);
    known.ok_or_else(|| {
        let text = format!(
            "there are no known rules for {program:?}: see `codis-admin placement programs`"
        );
        Failure::Said(text)
    })
}
