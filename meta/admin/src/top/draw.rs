//! Draws the content of `codis-admin top`.

use super::content::{Cell, Content, List, Tone};
use crate::output::folded;
use ratatui::Frame;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;
use ratatui::crossterm::terminal;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Table};
use std::io::IsTerminal as _;

/// How many warnings are shown above the lists.
const WARNINGS_MAX: usize = 5;

/// A list's title and the names of its columns.
const HEAD_LINES: u16 = 2;

/// How many rows of each list are printed when the output is not a terminal.
const PRINTED_ROWS_MAX: usize = 20;

/// More rows than any screen has.
const ROWS_MAX: u16 = 10_000;

/// The width of the output if neither a terminal nor `COLUMNS` gives one.
const PRINTED_COLUMNS: u16 = 80;

/// The columns that are left out of a list that is too wide, in this order.
const DISPENSABLE: [&str; 9] = [
    "version",
    "busiest core",
    "median",
    "bytes/s",
    "user",
    "memory",
    "server",
    "database",
    "name",
];

/// The space between two columns.
const SPACING: usize = 2;

/// No column is cut to less than this, so that an address stays whole.
const CUT_MIN: usize = 21;

const HELP: &str =
    "q quit   Tab, 1-7 single list   0 all lists   \u{2191} \u{2193} PgUp PgDn scroll";

/// What the operator has chosen to see.
#[derive(Debug, Default)]
pub(super) struct View {
    /// The index of the list that is shown alone; `None` for all lists.
    list: Option<usize>,
    /// The first row that is shown of that list.
    first: usize,
    /// How many rows fit on the screen.
    page: usize,
}

impl View {
    /// Reacts to a key.
    pub(super) fn press(&mut self, key: KeyCode, content: &Content) {
        let lists = content.lists.len();
        let before = self.list;
        match key {
            KeyCode::Esc | KeyCode::Char('0') => self.list = None,
            KeyCode::Char(digit @ '1'..='9') => {
                self.list = Some(digit as usize - '1' as usize).filter(|list| *list < lists);
            }
            KeyCode::Tab => {
                self.list = Some(self.list.map_or(0, |list| list + 1)).filter(|list| *list < lists);
            }
            KeyCode::Up => self.first = self.first.saturating_sub(1),
            KeyCode::Down => self.first += 1,
            KeyCode::PageUp => self.first = self.first.saturating_sub(self.page),
            KeyCode::PageDown => self.first += self.page,
            KeyCode::Home => self.first = 0,
            _ => {}
        }
        if self.list != before {
            self.first = 0;
        }
    }
}

fn color(tone: Tone) -> Style {
    match tone {
        Tone::Plain => Style::new(),
        Tone::Good => Style::new().fg(Color::Green),
        Tone::Warning => Style::new().fg(Color::Yellow),
        Tone::Bad => Style::new().fg(Color::Red).bold(),
    }
}

/// Draws the whole screen.
pub(super) fn screen(frame: &mut Frame<'_>, content: &Content, view: &mut View) {
    let head = head(content, frame.area().width);
    let parts = [
        Constraint::Length(u16::try_from(head.len()).unwrap_or(u16::MAX)),
        Constraint::Fill(1),
        Constraint::Length(1),
    ];
    let [top, body, bottom] = Layout::vertical(parts).areas(frame.area());
    frame.render_widget(Paragraph::new(head), top);
    frame.render_widget(Paragraph::new(HELP).dim(), bottom);
    match view.list.and_then(|list| content.lists.get(list)) {
        Some(list) => {
            view.page = usize::from(body.height.saturating_sub(HEAD_LINES)).max(1);
            view.first = view.first.min(list.rows.len().saturating_sub(view.page));
            draw_list(frame, list, view.first, body);
        }
        None => {
            let filled = content.lists.iter().filter(|list| !list.rows.is_empty());
            let filled: Vec<&List> = filled.collect();
            // An empty line follows each list.
            let rows =
                |list: &&List| u16::try_from(list.rows.len()).unwrap_or(u16::MAX).min(ROWS_MAX);
            let needs: Vec<u16> = filled.iter().map(|list| rows(list) + HEAD_LINES + 1).collect();
            let mut area = body;
            for (list, height) in filled.into_iter().zip(shares(&needs, body.height)) {
                let lines = height.saturating_sub(1);
                draw_list(frame, list, 0, Rect { height: lines, ..area });
                (area.y, area.height) = (area.y + height, area.height - height);
            }
        }
    }
}

/// The lines above the lists.
fn head(content: &Content, width: u16) -> Vec<Line<'_>> {
    let mut lines = vec![Line::from(content.product.as_str()).bold()];
    lines.extend(folded(&content.load, width, "   ").map(Line::from));
    if let Some(why) = &content.outdated {
        let text = format!("out of date: {why}");
        lines.extend(folded(&text, width, " ").map(|line| Line::styled(line, color(Tone::Bad))));
    }
    let shown = content.warnings.iter().take(WARNINGS_MAX);
    for Cell { text, tone } in shown {
        lines.extend(folded(text, width, " ").map(|line| Line::styled(line, color(*tone))));
    }
    match content.warnings.len().saturating_sub(WARNINGS_MAX) {
        0 if content.warnings.is_empty() => {
            lines.push(Line::styled("everything is well", color(Tone::Good)));
        }
        0 => {}
        more => lines.push(Line::from(format!("{more} more: see codis-admin status")).dim()),
    }
    lines.push(Line::default());
    lines
}

/// The columns of a list that fit into `width`, each with its position and its width.
fn fitting(list: &List, width: u16) -> Vec<(usize, usize)> {
    let widest = |column: usize| {
        let cells = list.rows.iter().filter_map(|row| row.get(column));
        cells
            .map(|cell| Span::from(&cell.text).width())
            .fold(list.columns[column].len(), usize::max)
    };
    let mut columns: Vec<(usize, usize)> =
        (0..list.columns.len()).map(|at| (at, widest(at))).collect();
    let excess = |columns: &[(usize, usize)], most: usize| {
        let needed: usize = columns.iter().map(|(_, width)| (*width).min(most) + SPACING).sum();
        needed.saturating_sub(usize::from(width) + SPACING)
    };
    for name in DISPENSABLE {
        if excess(&columns, CUT_MIN) > 0 {
            columns.retain(|(at, _)| list.columns[*at] != name);
        }
    }
    let most =
        (1..=usize::from(width)).rev().find(|most| excess(&columns, *most) == 0).unwrap_or(1);
    columns.into_iter().map(|(at, width)| (at, width.min(most))).collect()
}

/// Divides `total` lines among lists that need this many each. Short lists get all the lines that
/// they need, and the others share the rest evenly.
fn shares(needs: &[u16], total: u16) -> Vec<u16> {
    let mut shares = vec![0; needs.len()];
    let mut order: Vec<usize> = (0..needs.len()).collect();
    order.sort_by_key(|place| needs[*place]);
    let mut left = total;
    for (done, place) in order.into_iter().enumerate() {
        let waiting = u16::try_from(needs.len() - done).unwrap_or(u16::MAX);
        shares[place] = needs[place].min(left / waiting);
        left -= shares[place];
    }
    shares
}

fn draw_list(frame: &mut Frame<'_>, list: &List, first: usize, area: Rect) {
    let [title, table] = Layout::vertical([Constraint::Length(1), Constraint::Fill(1)]).areas(area);
    let hidden = first + usize::from(area.height.saturating_sub(HEAD_LINES));
    let more = match list.rows.len().saturating_sub(hidden) {
        0 => Span::default(),
        more => Span::from(format!("   {more} more")).dim(),
    };
    frame.render_widget(Line::from(vec![Span::from(list.title).bold(), more]), title);
    let columns = fitting(list, area.width);
    let row = |row: &Vec<Cell>| {
        let cells = columns.iter().filter_map(|(at, _)| row.get(*at));
        let cells = cells.map(|Cell { text, tone }| Span::styled(text.clone(), color(*tone)));
        Row::new(cells.collect::<Vec<_>>())
    };
    let widths = columns.iter().map(|(_, width)| Constraint::Length(*width as u16));
    let widget = Table::new(list.rows.iter().skip(first).map(row), widths)
        .header(Row::new(columns.iter().map(|(at, _)| list.columns[*at])).dim())
        .column_spacing(SPACING as u16);
    frame.render_widget(widget, table);
}

/// The content as text, for output that is not a terminal.
pub(super) fn as_text(content: &Content) -> String {
    let of_terminal = || Some(terminal::size().ok().filter(|_| std::io::stdout().is_terminal())?.0);
    let given = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
    let width = given.or_else(of_terminal).filter(|width| (20..=1000).contains(width));
    text_of_width(content, width.unwrap_or(PRINTED_COLUMNS))
}

fn text_of_width(content: &Content, width: u16) -> String {
    let lines = |list: &List| list.rows.len().min(PRINTED_ROWS_MAX) + usize::from(HEAD_LINES) + 1;
    let lists = content.lists.iter().filter(|list| !list.rows.is_empty());
    let height = head(content, width).len() + lists.map(lines).sum::<usize>() + 1;
    let backend = TestBackend::new(width, u16::try_from(height).unwrap_or(u16::MAX));
    // Drawing to memory cannot fail.
    let Ok(mut terminal) = Terminal::new(backend);
    let _ = terminal.draw(|frame| screen(frame, content, &mut View::default()));
    let buffer = terminal.backend().buffer();
    let rows = buffer.content().chunks(usize::from(width));
    let line = |row: &[ratatui::buffer::Cell]| {
        let mut line = String::new();
        // A wide character also covers the next cell.
        let mut covered = 0;
        for symbol in row.iter().map(ratatui::buffer::Cell::symbol) {
            if covered == 0 {
                line.push_str(symbol);
                covered = Span::from(symbol).width().max(1);
            }
            covered -= 1;
        }
        line.trim_end().to_owned()
    };
    let mut lines: Vec<String> = rows.map(line).collect();
    // The last line explains the keys.
    lines.pop();
    lines.join("\n").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_lists_leave_their_lines_to_long_ones() {
        assert_eq!(shares(&[3, 100, 5, 100], 40), [3, 16, 5, 16]);
        assert_eq!(shares(&[3, 4], 40), [3, 4]);
    }

    #[test]
    fn the_lists_and_the_warnings_are_printed() {
        let cell = |text: &str| Cell { text: text.to_owned(), tone: Tone::Bad };
        let rows = (0..30).map(|row| vec![cell(&format!("key:{row}")), cell("7")]).collect();
        let content = Content {
            product: "shop".into(),
            load: "12 requests/s".into(),
            warnings: vec![cell("group 1: its master is down")],
            lists: vec![
                List { title: "Hot keys", columns: &["key", "requests/s"], rows },
                List { title: "Big keys", columns: &["key"], rows: Vec::new() },
            ],
            outdated: None,
        };
        let text = as_text(&content);
        let lines: Vec<&str> = text.lines().collect();
        let start = ["shop", "12 requests/s", "group 1: its master is down", ""];
        assert_eq!(lines[..4], start);
        assert_eq!(lines[4..7], ["Hot keys   10 more", "key     requests/s", "key:0   7"]);
        assert_eq!(lines.len(), 4 + 2 + PRINTED_ROWS_MAX);
    }

    #[test]
    fn eighty_columns_have_the_address_the_rates_and_the_state_whole() {
        let cell = |text: &str| Cell { text: text.to_owned(), tone: Tone::Plain };
        let columns = &[
            "proxy",
            "requests/s",
            "errors/s",
            "median",
            "p99",
            "clients",
            "busiest core",
            "memory",
            "version",
            "state",
        ];
        let row = [
            "192.168.100.200:19000",
            "120k",
            "0",
            "0.3 ms",
            "12.0 ms",
            "2000",
            "80 %",
            "120.0 MB",
            "0.1.0",
            "not connected",
        ];
        let problem = "342 个槽位（33% 的键）自 02:03:39 UTC 起不可用：组 2 的两台服务器都已宕机。请启动其中一台。";
        let content = Content {
            product: "shop".into(),
            load: ["120k requests/s"; 7].join("   "),
            warnings: vec![cell(problem)],
            lists: vec![List { title: "Proxies", columns, rows: vec![row.map(cell).to_vec()] }],
            outdated: None,
        };
        let text = text_of_width(&content, 80);
        assert_eq!(text.matches("120k requests/s").count(), 7, "{text}");
        assert!(text.replace(['\n', ' '], "").contains(&problem.replace(' ', "")), "{text}");
        let last = "192.168.100.200:19000  120k        0         12.0 ms  2000     not connected";
        assert_eq!(text.lines().last(), Some(last), "{text}");
    }

    #[test]
    fn keys_choose_a_list_and_scroll_it() {
        let list = |title| List { title, columns: &[], rows: Vec::new() };
        let content = Content {
            product: String::new(),
            load: String::new(),
            warnings: Vec::new(),
            lists: vec![list("a"), list("b")],
            outdated: None,
        };
        let mut view = View::default();
        let mut press = |key| {
            view.press(key, &content);
            (view.list, view.first)
        };
        assert_eq!(press(KeyCode::Char('2')), (Some(1), 0));
        assert_eq!(press(KeyCode::Down), (Some(1), 1));
        assert_eq!(press(KeyCode::Tab), (None, 0), "after the last list, all are shown");
        assert_eq!(press(KeyCode::Tab), (Some(0), 0));
        assert_eq!(press(KeyCode::Char('9')), (None, 0));
    }
}
