//! Text that comes line by line → statements. The server cuts them, too; here it has to be known where one ends that is being
//! written, and where one begins that is wrong.

/// A statement, without its end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Statement {
    /// Its text.
    pub text: String,
    /// The line in which it begins, from 1.
    pub line: usize,
    /// It ends with `\G`: each of its rows is to be shown as a list.
    pub listed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Inside {
    #[default]
    Nothing,
    Quotes(char),
    Comment,
}

/// Cuts text.
#[derive(Clone, Debug, Default)]
pub struct Cutter {
    text: String,
    inside: Inside,
    lines: usize,
    /// Where the text begins that is more than space and comments.
    began: Option<usize>,
    /// What the DELIMITER command has put in the place of `;`.
    delimiter: Option<String>,
}

impl Cutter {
    /// Takes the next line, and gives the statements that end in it.
    pub fn line(&mut self, line: &str) -> Vec<Statement> {
        self.lines += 1;
        let (mut ended, mut rest) = (Vec::new(), line);
        let mut words = line.trim_start_matches('\u{feff}').split_whitespace();
        if self.began.is_none()
            && self.inside == Inside::Nothing
            && words.next().is_some_and(|command| command.eq_ignore_ascii_case("delimiter"))
            && let Some(delimiter) = words.next()
        {
            self.delimiter = Some(delimiter.to_owned());
            return ended;
        }
        while let Some(first) = rest.chars().next() {
            let mut length = first.len_utf8();
            match self.inside {
                Inside::Quotes(quote) => {
                    if first == '\\' && quote != '`' {
                        length += rest[1..].chars().next().map_or(0, char::len_utf8);
                    } else if first == quote {
                        self.inside = Inside::Nothing;
                    }
                }
                Inside::Comment => {
                    if rest.starts_with("*/") {
                        self.inside = Inside::Nothing;
                        length = 2;
                    }
                }
                // A byte order mark, or DOS's end-of-file mark. Concatenated files have them between statements.
                Inside::Nothing if matches!(first, '\u{feff}' | '\x1a') && self.began.is_none() => {
                    rest = &rest[length..];
                    continue;
                }
                // The server ends comments at line feeds only.
                Inside::Nothing if first == '\r' => {
                    self.text.push('\n');
                    rest = &rest[length..];
                    continue;
                }
                Inside::Nothing => {
                    let ends = [self.delimiter.as_deref().unwrap_or(";"), "\\g", "\\G"];
                    if let Some(&end) = ends.iter().find(|end| rest.starts_with(**end)) {
                        let listed = end == "\\G";
                        rest = &rest[end.len()..];
                        ended.extend(self.end(listed));
                        continue;
                    }
                    let is_dashes =
                        rest.strip_prefix("--").is_some_and(|rest| !rest.starts_with(|next| next > ' '));
                    if first == '#' || is_dashes {
                        length = rest.find('\r').unwrap_or(rest.len());
                    } else if rest.starts_with("/*") {
                        self.inside = Inside::Comment;
                        length = 2;
                        // What stands in such a comment is read.
                        if rest.starts_with("/*!") {
                            self.began.get_or_insert(self.lines);
                        }
                    } else if !first.is_whitespace() {
                        self.began.get_or_insert(self.lines);
                        if matches!(first, '\'' | '"' | '`') {
                            self.inside = Inside::Quotes(first);
                        }
                    }
                }
            }
            self.text.push_str(&rest[..length]);
            rest = &rest[length..];
        }
        self.text.push('\n');
        ended
    }

    /// What has come since the last end, if it says anything.
    pub fn end(&mut self, listed: bool) -> Option<Statement> {
        // An unclosed comment may have swallowed statements: let the server report it.
        if std::mem::take(&mut self.inside) == Inside::Comment {
            self.began.get_or_insert(self.lines);
        }
        let text = std::mem::take(&mut self.text).trim().to_owned();
        self.began.take().map(|line| Statement { text, line, listed })
    }

    /// All statements of a text, the last of which may lack its end, and whether it has one. Only the delimiter carries over.
    pub fn all(&mut self, text: &str) -> (Vec<Statement>, bool) {
        self.lines = 0;
        let mut statements: Vec<Statement> = text.lines().flat_map(|line| self.line(line)).collect();
        let rest = self.end(false);
        let is_whole = rest.is_none();
        statements.extend(rest);
        (statements, is_whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> (Vec<Statement>, bool) {
        Cutter::default().all(text)
    }

    #[test]
    fn a_delimiter_replaces_the_semicolon() {
        let found = cut("delimiter $$\nBEGIN a; b '$$';\nEND$$ c$$\n  DELIMITER ;\nSELECT\ndelimiter x;");
        let expected = [("BEGIN a; b '$$';\nEND", 2), ("c", 3), ("SELECT\ndelimiter x", 5)];
        assert_eq!(found, expected.map(|(text, line)| (text.to_owned(), line)));
    }

    fn cut(text: &str) -> Vec<(String, usize)> {
        all(text).0.into_iter().map(|statement| (statement.text, statement.line)).collect()
    }

    #[test]
    fn statements_end_where_they_end_for_the_server() {
        let found = cut(
            "SELECT 1; SELECT\n  ';' , \"a\\\";\" , `;`, '''';\n\n-- no; end\nSELECT 2 -- ; neither\n + 3",
        );
        let expected = [
            ("SELECT 1", 1),
            ("SELECT\n  ';' , \"a\\\";\" , `;`, ''''", 1),
            ("-- no; end\nSELECT 2 -- ; neither\n + 3", 5),
        ];
        assert_eq!(found, expected.map(|(text, line)| (text.to_owned(), line)));
        assert_eq!(cut("SELECT 1--1; # a; b\n/* c; \n d */; ;\n"), [("SELECT 1--1".to_owned(), 1)]);
        assert_eq!(cut("/*!40101 SET NAMES utf8 */;").len(), 1);
        assert_eq!(cut("SELECT 'Blåbær;\n' ;").len(), 1);
    }

    #[test]
    fn marks_that_editors_add_are_skipped_between_statements() {
        let found = cut("\u{feff}SELECT '\u{feff}';\r\n\u{feff}-- a\rSELECT 2;\x1a");
        assert_eq!(found, [("SELECT '\u{feff}'".to_owned(), 1), ("-- a\nSELECT 2".to_owned(), 2)]);
    }

    #[test]
    fn whether_there_is_more_to_come_is_known() {
        for (text, is_whole) in [
            ("", true),
            ("SELECT 1", false),
            ("SELECT 1;", true),
            ("SELECT 1; ", true),
            ("SELECT ';", false),
            ("/* SELECT 1;", false),
            ("SELECT 1; SELECT", false),
            ("SELECT 1\\G", true),
            ("SELECT 1; -- done", true),
        ] {
            assert_eq!(all(text).1, is_whole, "{text}");
        }
        assert!(all("SELECT 1\\G").0[0].listed && !all("SELECT 1\\g").0[0].listed);
    }
}
