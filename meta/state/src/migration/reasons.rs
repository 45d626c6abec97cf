//! Cluster versions before 7 store a reason as English text. Today's rules get that text as a
//! quotation, so it is shown as it is, and never translated.

use codis_problems::Reason;

use crate::reasons::{HasReasons, text_of};
use crate::version::V7;

/// Turns the texts in a stored message into codes.
pub fn read(message: &mut impl HasReasons) {
    message.visit(&mut |text, code| {
        let text = std::mem::take(text);
        if code.is_none() && !text.is_empty() {
            *code = Some(Reason::quote(text).into());
        }
    });
}

/// Puts the reasons in a message into the form that this version stores.
pub(crate) fn write(version: u32, message: &mut impl HasReasons) {
    if version < V7 {
        message.visit(&mut |text, code| {
            if let Some(code) = code.take() {
                *text = text_of(Some(&code));
            }
        });
    }
}
