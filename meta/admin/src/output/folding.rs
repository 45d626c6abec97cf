//! Lines for a screen of a given width.

use ratatui::text::Span;

/// Splits text into lines of at most `width` columns, at `gap` where possible.
pub(crate) fn folded(text: &str, width: u16, gap: &str) -> impl Iterator<Item = String> + use<> {
    let columns = |text: &str| Span::from(text).width();
    let (width, mut lines) = (usize::from(width.max(2)), Vec::<String>::new());
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_inclusive(gap) {
            let needed = columns(word.trim_end());
            if columns(&line) + needed > width && needed <= width {
                lines.push(std::mem::take(&mut line));
            }
            for letter in word.chars() {
                if letter != ' '
                    && columns(&line) + columns(letter.encode_utf8(&mut [0; 4])) > width
                {
                    lines.push(std::mem::take(&mut line));
                }
                line.push(letter);
            }
        }
        lines.push(line);
    }
    lines.into_iter().map(|line| line.trim_end().to_owned())
}
