//! The filter of a share group (`share.filter`): a condition on the headers of records. `topic_rules` has the same
//! language.
//!
//! ```text
//! region = 'eu' AND (kind IN ('order', 'refund') OR amount >= 100) AND NOT test
//! ```
//!
//! A name alone tests whether the record has the header. A comparison with a missing header is false. Numbers are
//! compared as numbers, everything else as text. Keywords are case-insensitive. Names with characters other than
//! letters, digits, `.`, `-` and `_` need double quotes. In the pattern of `LIKE`, `%` is any text, `_` is one
//! character, and a backslash takes the next one literally.

/// The longest filter, in bytes.
const LENGTH_MAX: usize = 4_096;
/// The deepest nesting of parentheses and `NOT`.
const DEPTH_MAX: usize = 32;

/// A condition on the headers of a record.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordFilter {
    /// Both conditions are true.
    And(Box<Self>, Box<Self>),
    /// At least one of the two conditions is true.
    Or(Box<Self>, Box<Self>),
    /// The inner condition is false.
    Not(Box<Self>),
    /// The record has this header.
    Has(String),
    /// Compares the header's value with a literal.
    Compare(String, Comparison, Literal),
    /// The header has one of these values.
    In(String, Vec<Literal>),
    /// The header's value fits the pattern.
    Like(String, Vec<PatternPart>),
}

/// A part of the pattern of `LIKE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternPart {
    /// `%`
    AnyText,
    /// `_`
    AnyCharacter,
    Character(char),
}

fn pattern(text: &str) -> Vec<PatternPart> {
    let mut characters = text.chars();
    let mut parts = Vec::new();
    while let Some(character) = characters.next() {
        parts.push(match character {
            '%' => PatternPart::AnyText,
            '_' => PatternPart::AnyCharacter,
            '\\' => PatternPart::Character(characters.next().unwrap_or(character)),
            _ => PatternPart::Character(character),
        });
    }
    parts
}

/// Whether the whole text fits the pattern of `LIKE`, in which `AnyText` is `%` and `AnyCharacter`
/// is `_`.
///
/// After a mismatch, the last `%` takes one more character, and matching goes on from there. Earlier
/// ones are never tried again.
fn is_like(mut text: &str, mut pattern: &[PatternPart]) -> bool {
    // The pattern after the last `%`, and the text from which it is being matched.
    let mut retry = None;
    loop {
        let mut rest = text.chars();
        match (pattern, rest.next()) {
            ([], None) | ([PatternPart::AnyText], _) => return true,
            ([PatternPart::AnyText, after @ ..], _) => {
                pattern = after;
                retry = Some((after, text));
            }
            // One character matches.
            ([part, after @ ..], Some(next))
                if [PatternPart::AnyCharacter, PatternPart::Character(next)].contains(part) =>
            {
                pattern = after;
                text = rest.as_str();
            }
            (_, None) => return false,
            // A mismatch. Let the last `%` take one more character, and match what follows it
            // again.
            _ => {
                let Some((after, from)) = retry else { return false };
                let mut rest = from.chars();
                rest.next();
                pattern = after;
                text = rest.as_str();
                retry = Some((after, rest.as_str()));
            }
        }
    }
}

/// How two values are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `!=` or `<>`
    Different,
    /// `<`
    Less,
    /// `<=`
    AtMost,
    /// `>`
    Greater,
    /// `>=`
    AtLeast,
}

/// A value in a filter.
#[derive(Clone, Debug, PartialEq)]
pub enum Literal {
    /// A string, written in single quotes.
    Text(String),
    /// A number, written without quotes.
    Number(f64),
}

/// A syntax error in a filter, with its position, counted in characters from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why} at character {place}")]
pub struct FilterSyntaxError {
    place: usize,
    why: &'static str,
}

impl RecordFilter {
    /// Parses a filter; none if the text is blank.
    ///
    /// # Errors
    /// The first syntax error in the filter.
    pub fn parse(text: &str) -> Result<Option<Self>, FilterSyntaxError> {
        if text.len() > LENGTH_MAX {
            return Err(FilterSyntaxError { place: LENGTH_MAX, why: "the condition is too long" });
        }
        let tokens = tokens(text)?;
        if tokens.len() == 1 {
            return Ok(None);
        }
        let mut parser = Parser { tokens, position: 0, depth: 0 };
        let filter = parser.disjunction()?;
        match parser.next() {
            (_, Token::End) => Ok(Some(filter)),
            (place, _) => Err(FilterSyntaxError { place, why: "expected AND, OR or the end" }),
        }
    }

    /// Whether a record meets the condition. `header` finds the value of a header: none if the record lacks it.
    pub fn matches(&self, header: &dyn Fn(&str) -> Option<Vec<u8>>) -> bool {
        match self {
            Self::And(left, right) => left.matches(header) && right.matches(header),
            Self::Or(left, right) => left.matches(header) || right.matches(header),
            Self::Not(inner) => !inner.matches(header),
            Self::Has(name) => header(name).is_some(),
            Self::Compare(name, comparison, literal) => {
                header(name).is_some_and(|value| comparison.holds(&value, literal))
            }
            Self::In(name, literals) => header(name).is_some_and(|value| {
                literals.iter().any(|literal| Comparison::Equal.holds(&value, literal))
            }),
            Self::Like(name, pattern) => {
                header(name).is_some_and(|value| is_like(&String::from_utf8_lossy(&value), pattern))
            }
        }
    }
}

impl Comparison {
    /// Compares a header's `value` with `literal`. A value that is no number differs from every number.
    fn holds(self, value: &[u8], literal: &Literal) -> bool {
        let order = match literal {
            Literal::Text(text) => Some(value.cmp(text.as_bytes())),
            Literal::Number(number) => std::str::from_utf8(value)
                .ok()
                .and_then(|text| text.trim().parse::<f64>().ok())
                .and_then(|value| value.partial_cmp(number)),
        };
        let Some(order) = order else { return self == Self::Different };
        match self {
            Self::Equal => order.is_eq(),
            Self::Different => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::AtMost => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::AtLeast => order.is_ge(),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Token {
    /// A name or a word such as `AND`.
    Word(String),
    /// A name in double quotes.
    Name(String),
    Value(Literal),
    Comparison(Comparison),
    Open,
    Close,
    Comma,
    End,
}

/// Splits a filter into tokens, each with the position of its first character, counted from 1. The
/// last token marks the end.
fn tokens(text: &str) -> Result<Vec<(usize, Token)>, FilterSyntaxError> {
    let characters: Vec<char> = text.chars().collect();
    let mut tokens = Vec::new();
    let mut position = 0;
    while let Some(first) = characters.get(position).copied() {
        let second = characters.get(position + 1).copied();

        // The token that begins here, and its length in characters.
        let (token, length) = match (first, second) {
            (space, _) if space.is_whitespace() => {
                position += 1;
                continue;
            }
            ('(', _) => (Token::Open, 1),
            (')', _) => (Token::Close, 1),
            (',', _) => (Token::Comma, 1),
            ('!', Some('=')) | ('<', Some('>')) => (Token::Comparison(Comparison::Different), 2),
            ('<', Some('=')) => (Token::Comparison(Comparison::AtMost), 2),
            ('>', Some('=')) => (Token::Comparison(Comparison::AtLeast), 2),
            ('<', _) => (Token::Comparison(Comparison::Less), 1),
            ('>', _) => (Token::Comparison(Comparison::Greater), 1),
            ('=', _) => (Token::Comparison(Comparison::Equal), 1),
            ('\'' | '"', _) => quoted(&characters, position)?,
            _ => word(&characters, position)?,
        };
        tokens.push((position + 1, token));
        position += length;
    }
    tokens.push((characters.len() + 1, Token::End));
    Ok(tokens)
}

/// Parses a quoted string, and returns it with its length in the source. A doubled quote is an escaped quote.
fn quoted(characters: &[char], begin: usize) -> Result<(Token, usize), FilterSyntaxError> {
    let quote = characters[begin];
    let mut text = String::new();
    let mut position = begin + 1;
    while let Some(next) = characters.get(position).copied() {
        if next == quote && characters.get(position + 1) != Some(&quote) {
            let token =
                if quote == '"' { Token::Name(text) } else { Token::Value(Literal::Text(text)) };
            return Ok((token, position + 1 - begin));
        }
        text.push(next);
        position += if next == quote { 2 } else { 1 };
    }
    Err(FilterSyntaxError { place: begin + 1, why: "the quote is not closed" })
}

/// Parses a word or a number, and returns it with its length in the source.
fn word(characters: &[char], begin: usize) -> Result<(Token, usize), FilterSyntaxError> {
    let is_part = |next: &&char| next.is_alphanumeric() || matches!(next, '.' | '-' | '_' | '+');
    let text: String = characters[begin..].iter().take_while(is_part).collect();
    let length = text.chars().count();
    if length == 0 {
        return Err(FilterSyntaxError { place: begin + 1, why: "an unexpected character" });
    }

    // Words such as `inf` and `nan` are names, although Rust would parse them as numbers.
    let token = match text.parse::<f64>() {
        Ok(number) if text.contains(|c: char| c.is_ascii_digit()) => {
            Token::Value(Literal::Number(number))
        }
        _ => Token::Word(text),
    };
    Ok((token, length))
}

/// A recursive-descent parser. `OR` binds less tightly than `AND`, and that less than `NOT`.
struct Parser {
    tokens: Vec<(usize, Token)>,
    position: usize,
    depth: usize,
}

impl Parser {
    /// Consumes the next token. The end token is never consumed.
    fn next(&mut self) -> (usize, Token) {
        let token = self.tokens[self.position].clone();
        self.position = (self.position + 1).min(self.tokens.len() - 1);
        token
    }

    /// Takes the next token if it is this word.
    fn take_word(&mut self, word: &str) -> bool {
        let is_next = matches!(&self.tokens[self.position].1, Token::Word(next) if next.eq_ignore_ascii_case(word));
        self.position += usize::from(is_next);
        is_next
    }

    /// Parses conditions that are joined by `OR`.
    fn disjunction(&mut self) -> Result<RecordFilter, FilterSyntaxError> {
        let mut filter = self.conjunction()?;
        while self.take_word("OR") {
            filter = RecordFilter::Or(filter.into(), self.conjunction()?.into());
        }
        Ok(filter)
    }

    /// Parses conditions that are joined by `AND`.
    fn conjunction(&mut self) -> Result<RecordFilter, FilterSyntaxError> {
        let mut filter = self.operand()?;
        while self.take_word("AND") {
            filter = RecordFilter::And(filter.into(), self.operand()?.into());
        }
        Ok(filter)
    }

    /// Parses a negation, a filter in parentheses, or the condition on one header.
    fn operand(&mut self) -> Result<RecordFilter, FilterSyntaxError> {
        if self.depth == DEPTH_MAX {
            let (place, _) = self.tokens[self.position];
            return Err(FilterSyntaxError { place, why: "nested too deeply" });
        }

        self.depth += 1;
        let filter = if self.take_word("NOT") {
            RecordFilter::Not(self.operand()?.into())
        } else {
            match self.next() {
                (_, Token::Open) => {
                    // A whole filter again: conditions joined by `AND` and `OR`.
                    let filter = self.disjunction()?;
                    self.expect_close()?;
                    filter
                }
                (_, Token::Word(name) | Token::Name(name)) => self.condition(name)?,
                (place, _) => {
                    return Err(FilterSyntaxError { place, why: "a name is missing" });
                }
            }
        };
        self.depth -= 1;
        Ok(filter)
    }

    /// Parses what follows the header `name`: `[NOT] IN`, `[NOT] LIKE`, a comparison, or nothing.
    fn condition(&mut self, name: String) -> Result<RecordFilter, FilterSyntaxError> {
        let is_negated = self.take_word("NOT");
        let negate = |filter: RecordFilter| {
            if is_negated { RecordFilter::Not(filter.into()) } else { filter }
        };

        if self.take_word("IN") {
            return self.list(name).map(negate);
        }
        if self.take_word("LIKE") {
            return match self.next() {
                (_, Token::Value(Literal::Text(text))) => {
                    Ok(negate(RecordFilter::Like(name, pattern(&text))))
                }
                (place, _) => {
                    Err(FilterSyntaxError { place, why: "a pattern in single quotes is missing" })
                }
            };
        }
        if is_negated {
            let (place, _) = self.tokens[self.position];
            return Err(FilterSyntaxError { place, why: "IN or LIKE is missing after NOT" });
        }

        if let (_, Token::Comparison(comparison)) = self.tokens[self.position] {
            self.position += 1;
            return Ok(RecordFilter::Compare(name, comparison, self.value()?));
        }
        // A name alone tests whether the record has that header.
        Ok(RecordFilter::Has(name))
    }

    /// Parses the values in parentheses after `IN`.
    fn list(&mut self, name: String) -> Result<RecordFilter, FilterSyntaxError> {
        let (place, token) = self.next();
        if token != Token::Open {
            return Err(FilterSyntaxError { place, why: "( is missing after IN" });
        }
        let mut values = vec![self.value()?];
        while self.tokens[self.position].1 == Token::Comma {
            self.position += 1;
            values.push(self.value()?);
        }
        self.expect_close()?;
        Ok(RecordFilter::In(name, values))
    }

    fn value(&mut self) -> Result<Literal, FilterSyntaxError> {
        match self.next() {
            (_, Token::Value(literal)) => Ok(literal),
            (place, _) => Err(FilterSyntaxError {
                place,
                why: "a number or a text in single quotes is missing",
            }),
        }
    }

    fn expect_close(&mut self) -> Result<(), FilterSyntaxError> {
        match self.next() {
            (_, Token::Close) => Ok(()),
            (place, _) => Err(FilterSyntaxError { place, why: ") is missing" }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(filter: &str, headers: &[(&str, &str)]) -> bool {
        let filter = RecordFilter::parse(filter).unwrap().unwrap();
        filter.matches(&|name| {
            let found = headers.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| value.as_bytes().to_vec())
        })
    }

    #[test]
    fn conditions_hold_for_headers() {
        let headers = [("region", "eu"), ("amount", "99.5"), ("a b", ""), ("note", "it's")];
        for (filter, expected) in [
            ("region = 'eu'", true),
            ("region='us'", false),
            ("region != 'us'", true),
            ("region <> 'eu'", false),
            ("region in ('us', 'eu')", true),
            ("region IN (1, 2)", false),
            ("amount < 100", true),
            ("amount >= 100", false),
            ("amount = 99.50", true),
            ("amount = '99.50'", false),
            ("region > 5", false),
            ("region", true),
            ("missing", false),
            ("missing != 'x'", false),
            ("NOT missing = 'x'", true),
            ("\"a b\" and note = 'it''s'", true),
            ("missing OR region AND missing", false),
            ("(missing OR region) AND NOT missing", true),
            ("not not region", true),
            ("region NOT IN ('us')", true),
            ("note LIKE 'i%''_'", true),
            ("note LIKE '%t'", false),
            ("amount like '%9.%5%'", true),
            ("region NOT LIKE 'e\\_'", true),
            ("\"a b\" LIKE '%%'", true),
            ("missing LIKE '%'", false),
        ] {
            assert_eq!(matches(filter, &headers), expected, "{filter}");
        }
    }

    #[test]
    fn a_blank_filter_is_none() {
        assert_eq!(RecordFilter::parse("  "), Ok(None));
    }

    #[test]
    fn syntax_errors_have_their_position() {
        for (filter, place) in [
            ("region =", 9),
            ("region = eu", 10),
            ("= 5", 1),
            ("a b", 3),
            ("(a OR b", 8),
            ("a IN 5", 6),
            ("a IN (5,)", 9),
            ("a = 'x", 5),
            ("a & b", 3),
            ("a AND", 6),
            ("a LIKE 5", 8),
            ("a NOT = 5", 7),
        ] {
            let mistake = RecordFilter::parse(filter).unwrap_err();
            assert_eq!(mistake.place, place, "{filter}: {mistake}");
        }
        assert!(RecordFilter::parse(&"(".repeat(100)).is_err());
        assert!(RecordFilter::parse(&"NOT ".repeat(1_000)).is_err());
        assert!(RecordFilter::parse(&"a AND ".repeat(1_000)).is_err());
    }
}
