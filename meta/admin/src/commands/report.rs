//! `codis-admin report`

use super::Session;
use crate::Failure;
use crate::redaction::redacted;
use codis_member::client::{Api, ClientError};
use codis_member::clock::time_text;
use codis_member::json;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_service::private_file;
use prost::Message;
use serde_json::{Map, Value, json};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

/// How long a member may take to report its own state, and that of the servers.
const MEMBER_MAX: Duration = Duration::from_secs(2);
const SERVERS_MAX: Duration = Duration::from_secs(30);

/// The parts of a report, and why the others are missing.
#[derive(Default)]
struct Report {
    parts: Map<String, Value>,
    missing: Map<String, Value>,
}

fn as_json(name: &str, message: &impl Message) -> Result<Value, Failure> {
    let value = json::of(&format!("codis.admin.v1.{name}"), message);
    value.map_err(|error| Failure::Said(error.to_string()))
}

/// Without a leader, most fields are not filled in. Unknown is not zero.
fn drop_defaults(value: &mut Value) {
    value.as_array_mut().into_iter().flatten().for_each(drop_defaults);
    if let Some(fields) = value.as_object_mut() {
        fields.values_mut().for_each(drop_defaults);
        fields.retain(|_, field| ![json!(0), json!(false), json!([])].contains(field));
    }
}

impl Report {
    /// The reply of a call; `None` if that has failed.
    fn reply<T>(&mut self, part: &str, reply: Result<T, ClientError>) -> Option<T> {
        reply.map_err(|error| self.missing.insert(part.to_owned(), error.to_string().into())).ok()
    }

    fn add(&mut self, part: &str, value: Value) {
        self.parts.insert(part.to_owned(), value);
    }
}

impl Session {
    pub(super) async fn report(&mut self, file: &Path, force: bool) -> Result<(), Failure> {
        let to_stdout = file == Path::new("-");
        if !to_stdout && !force && file.exists() {
            let text = format!("{} already exists: use --force to overwrite it", file.display());
            return Err(Failure::Said(text));
        }
        let Report { parts, missing } = self.collect().await?;
        let notes =
            Vec::from_iter(missing.keys().map(|part| format!("it lacks the {part}, and says why")));
        let mut report = json!({
            "time": time_text(codis_service::clock::own_unix_ms()),
            "codis_admin_version": codis_service::release::NAME,
            "missing": missing,
        });
        report.as_object_mut().into_iter().for_each(|fields| fields.extend(parts.clone()));
        let text = format!("{report:#}\n");
        let written = match to_stdout {
            true => io::stdout().lock().write_all(text.as_bytes()),
            false => {
                private_file::create(file).and_then(|mut file| file.write_all(text.as_bytes()))
            }
        };
        let name = file.display();
        written.map_err(|error| {
            Failure::Said(format!("cannot write the report to {name}: {error}"))
        })?;
        if !to_stdout {
            let said = format!(
                "the report is in {name}. It has addresses and the names of users and clients, but \
                 no password, key name or value"
            );
            self.output.said(&crate::output::noted(&said, &notes));
        }
        Ok(())
    }

    async fn collect(&mut self) -> Result<Report, Failure> {
        let mut report = Report::default();
        // Any member has a history. If none answers, there is nothing to report.
        let mut history =
            self.client.call(api::GetHistoryRequest::default(), Api::get_history).await?;
        for command in history.changes.iter_mut().filter_map(|change| change.command.as_mut()) {
            let (time_unix_ms, operator) =
                (command.time_unix_ms, std::mem::take(&mut command.operator));
            *command = meta::Command { time_unix_ms, operator, ..meta::Command::default() };
        }
        report.add("history", redacted(as_json("History", &history)?));
        let request = api::GetMembersRequest { local: true };
        let views = self.client.call_each(MEMBER_MAX, request, Api::get_members).await;
        let views = views.iter().map(|view| as_json("Members", view).map(redacted));
        report.add("members", views.collect::<Result<_, _>>()?);

        let status = self.client.call(api::GetStatusRequest::default(), Api::get_status).await;
        let has_leader = status.is_ok();
        let view = if let Some(status) = report.reply("leader's status", status) {
            let settings = self.client.call(api::GetSettingsRequest {}, Api::get_settings).await;
            api::LocalView { status: Some(status), settings: report.reply("settings", settings) }
        } else {
            let view =
                self.client.call_for(SERVERS_MAX, api::GetLocalViewRequest {}, Api::get_local_view);
            report.reply("servers and the settings", view.await).unwrap_or_default()
        };
        if let Some(status) = &view.status {
            let mut status = redacted(as_json("Status", status)?);
            if !has_leader {
                drop_defaults(&mut status);
            }
            report.add("status", status);
        }
        if let Some(api::Settings { settings, servers }) = view.settings {
            let product = Map::from_iter(settings.into_iter().map(|it| (it.name, it.value.into())));
            report.add("settings", json!({ "product": product, "servers": servers }));
        }
        Ok(report)
    }
}
