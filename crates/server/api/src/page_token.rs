//! Pagination: lists are returned in pages, each with a token for the next one.
//!
//! A token is the page's size and number, each a little-endian 16-bit integer, in URL-safe base64.
//! Error messages are those of fleet 1.0.

use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine};

/// Accepts stray bits in the last character, as fleet 1.0 does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// Maximum number of items that a request may ask for on a page.
const MAX_LIMIT: u16 = 10_000;

/// A page of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PageToken {
    /// Number of items on a page.
    limit: u16,
    /// Number of the page, from 1.
    number: u16,
}

impl PageToken {
    /// Reads the `nextPageToken` and `limit` parameters of a request. Without a token, it is the
    /// first page.
    pub(super) fn from_query(
        query: &[(String, String)],
        default_limit: u16,
    ) -> Result<PageToken, String> {
        let limit = requested_limit(query)?.unwrap_or(default_limit);
        let mut tokens = query.iter().filter(|(name, _)| name == "nextPageToken");
        match (tokens.next(), tokens.next()) {
            (None, _) => Ok(PageToken { limit, number: 1 }),
            (Some((_, token)), None) => PageToken::decode(token)?.validate(limit),
            _ => Err("too many values for page token".into()),
        }
    }

    /// Returns the page's items, and the next page unless this is the last one.
    pub(super) fn page_of<T: Clone>(self, items: &[T]) -> (Vec<T>, Option<PageToken>) {
        let limit = usize::from(self.limit);
        let start = (usize::from(self.number) - 1) * limit;
        let has_more = items.len() > start + limit;
        let next_number = self.number.checked_add(1).filter(|_| has_more);
        let page = items.iter().skip(start).take(limit).cloned().collect();
        (page, next_number.map(|number| PageToken { number, ..self }))
    }

    pub(super) fn encode(self) -> String {
        BASE64.encode([self.limit.to_le_bytes(), self.number.to_le_bytes()].concat())
    }

    fn decode(token: &str) -> Result<PageToken, String> {
        let bytes = BASE64
            .decode(token)
            .map_err(|error| base64_error(&error, token))?;
        match bytes[..] {
            [] => Err("EOF".into()),
            [a, b, c, d, ..] => Ok(PageToken {
                limit: u16::from_le_bytes([a, b]),
                number: u16::from_le_bytes([c, d]),
            }),
            _ => Err("unexpected EOF".into()),
        }
    }

    fn validate(self, limit: u16) -> Result<PageToken, String> {
        if self.limit != limit {
            return Err(format!("token limit must be {limit}"));
        }
        if self.number == 0 {
            return Err("token page must be greater than zero".into());
        }
        Ok(self)
    }
}

/// Reads the `limit` parameter, which fleet 1.0 ignores.
fn requested_limit(query: &[(String, String)]) -> Result<Option<u16>, String> {
    let Some((_, value)) = query.iter().find(|(name, _)| name == "limit") else {
        return Ok(None);
    };
    match value.parse() {
        Ok(limit) if (1..=MAX_LIMIT).contains(&limit) => Ok(Some(limit)),
        _ => Err(format!(
            "invalid limit {value:?}: expected a number from 1 to {MAX_LIMIT}"
        )),
    }
}

fn base64_error(error: &DecodeError, token: &str) -> String {
    let offset = match error {
        DecodeError::InvalidByte(offset, _) | DecodeError::InvalidLastSymbol(offset, _) => *offset,
        DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => token.len() / 4 * 4,
    };
    format!("illegal base64 data at input byte {offset}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn query(tokens: &[&str]) -> Vec<(String, String)> {
        let parameter = |token: &&str| ("nextPageToken".to_owned(), (*token).to_owned());
        tokens.iter().map(parameter).collect()
    }

    fn error_for(tokens: &[&str]) -> String {
        PageToken::from_query(&query(tokens), 100).unwrap_err()
    }

    #[test]
    fn second_page_has_the_same_token_as_in_fleet_1_0() {
        let first = PageToken::from_query(&[], 100).unwrap();
        let (items, next_token) = first.page_of(&(0..250).collect::<Vec<_>>());
        assert_eq!(
            (items.len(), next_token.unwrap().encode()),
            (100, "ZAACAA==".to_owned())
        );
    }

    #[test]
    fn following_the_tokens_returns_every_item_once() {
        for total in [0, 1, 99, 100, 101, 200, 250] {
            let all: Vec<i32> = (0..total).collect();
            let mut received = Vec::new();
            let mut parameters = Vec::new();
            loop {
                let page = PageToken::from_query(&parameters, 100).unwrap();
                let (items, next_token) = page.page_of(&all);
                assert!(!items.is_empty() || total == 0, "token for an empty page");
                received.extend(items);
                let Some(next_token) = next_token else { break };
                parameters = query(&[&next_token.encode()]);
            }
            assert_eq!(received, all);
        }
    }

    #[test]
    fn limit_parameter_sets_the_page_size() {
        let page = |limit: &str, token: Option<&str>| {
            let mut parameters = query(token.as_slice());
            parameters.push(("limit".to_owned(), limit.to_owned()));
            PageToken::from_query(&parameters, 100)
        };
        let all: Vec<i32> = (0..2500).collect();
        let (first_page, token) = page("1000", None).unwrap().page_of(&all);
        let token = token.unwrap().encode();
        assert_eq!(first_page.len(), 1000);
        let (second_page, _) = page("1000", Some(&token)).unwrap().page_of(&all);
        assert_eq!((second_page[0], second_page.len()), (1000, 1000));
        let error = page("2000", Some(&token)).unwrap_err();
        assert_eq!(error, "token limit must be 2000");
        for limit in ["0", "10001", "-1", "many", ""] {
            let error = page(limit, None).unwrap_err();
            assert!(error.starts_with("invalid limit"), "{error}");
        }
    }

    #[test]
    fn invalid_base64_is_refused_with_its_position() {
        let base64_error = "illegal base64 data at input byte 4";
        assert_eq!(error_for(&["ZAAC!AA="]), base64_error);
        assert_eq!(error_for(&["ZAACA"]), base64_error);
    }

    #[test]
    fn bytes_after_a_token_are_ignored() {
        let page = PageToken::from_query(&query(&["ZAACAAAA"]), 100).unwrap();
        let second = PageToken {
            limit: 100,
            number: 2,
        };
        assert_eq!(page, second);
    }
}
