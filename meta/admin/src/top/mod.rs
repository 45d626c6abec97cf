//! `codis-admin top`: the state and the load of the product, updated in the terminal.
//!
//! `content` turns a status into lists, and `draw` puts them on the screen.

mod content;
mod draw;

use crate::Failure;
use crate::output::Output;
use codis_member::client::{Api, Client, ClientError};
use codis_member::load::Meter;
use codis_proto::admin::v1 as api;
use content::Content;
use draw::View;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use std::io::{self, IsTerminal as _};
use std::time::Duration;
use tokio::sync::mpsc;

/// An event that changes the screen.
enum News {
    /// The group's status, or why there is none.
    Status(Result<Box<api::Status>, ClientError>),
    /// A key was pressed, or the size of the terminal has changed.
    Terminal(Event),
}

/// Shows the product until the operator quits. If the output is not a terminal, or with `once`, it
/// prints the content once.
///
/// # Errors
/// The group refuses the call, or did not answer at the start; or the terminal cannot be used.
pub(crate) async fn run(
    client: &mut Client,
    output: &Output,
    interval: Duration,
    once: bool,
) -> Result<(), Failure> {
    let mut meter = Meter::default();
    let first = status(client).await?;
    let mut content = Content::of(&first, &mut meter);
    if !output.is_for_people() {
        let mut latest = first;
        loop {
            output.line("codis.admin.v1.Status", &latest, String::new)?;
            if once {
                return Ok(());
            }
            tokio::time::sleep(interval).await;
            latest = status(client).await?;
        }
    }
    if once || !io::stdout().is_terminal() {
        // Rates need two readings of the proxies' counters, which arrive once per second.
        tokio::time::sleep(interval.max(Duration::from_millis(1100))).await;
        content = Content::of(&status(client).await?, &mut meter);
        output.said(&draw::as_text(&content));
        return Ok(());
    }
    let mut terminal = ratatui::try_init().map_err(|error| unusable(&error))?;
    let (sender, news) = mpsc::unbounded_channel();
    listen(sender.clone());
    let shown = tokio::select! {
        shown = show(&mut terminal, content, meter, news) => shown,
        () = poll(client, interval, &sender) => Ok(()),
    };
    ratatui::restore();
    shown
}

async fn status(client: &mut Client) -> Result<api::Status, ClientError> {
    let request = api::GetStatusRequest { brief: true };
    client.call(request, Api::get_status).await
}

/// Requests the status at each interval, until the receiver is gone.
async fn poll(client: &mut Client, interval: Duration, news: &mpsc::UnboundedSender<News>) {
    loop {
        tokio::time::sleep(interval).await;
        let status = status(client).await.map(Box::new);
        if news.send(News::Status(status)).is_err() {
            return;
        }
    }
}

/// Reads the keyboard on a separate thread, which ends with the process.
fn listen(news: mpsc::UnboundedSender<News>) {
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if news.send(News::Terminal(event)).is_err() {
                return;
            }
        }
    });
}

async fn show(
    terminal: &mut ratatui::DefaultTerminal,
    mut content: Content,
    mut meter: Meter,
    mut news: mpsc::UnboundedReceiver<News>,
) -> Result<(), Failure> {
    let mut view = View::default();
    loop {
        terminal
            .draw(|frame| draw::screen(frame, &content, &mut view))
            .map_err(|error| unusable(&error))?;
        match news.recv().await {
            None => return Ok(()),
            Some(News::Status(Ok(status))) => content = Content::of(&status, &mut meter),
            Some(News::Status(Err(error @ ClientError::Refused(_)))) => return Err(error.into()),
            // Keep the last content on the screen.
            Some(News::Status(Err(error))) => content.outdated = Some(error.to_string()),
            Some(News::Terminal(Event::Key(key))) if key.kind != KeyEventKind::Release => {
                let control = key.modifiers.contains(KeyModifiers::CONTROL);
                match key.code {
                    KeyCode::Char('q') => return Ok(()),
                    KeyCode::Char('c') if control => return Ok(()),
                    code => view.press(code, &content),
                }
            }
            Some(News::Terminal(_)) => {}
        }
    }
}

fn unusable(error: &io::Error) -> Failure {
    Failure::Said(format!("cannot use the terminal: {error}; try `codis-admin top --once`"))
}
