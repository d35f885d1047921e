//! Reads the stored hash of a password by the rules of Go's `x/crypto/bcrypt`.
//!
//! A client may set a hash that any tool has made. Go takes more forms than the crate `bcrypt`, and
//! a user must be able to authenticate at all members of a mixed cluster.

use bcrypt::HashParts;

/// The digits of bcrypt's base64.
const DIGITS: &[u8; 64] = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const SALT_DIGITS: usize = 22;
const DIGEST_DIGITS: usize = 31;
/// The bits of the salt's last digit that belong to its 16 bytes.
const LAST_SALT_BITS: usize = 0b11_0000;

/// Parses `$2a$10$`, the salt and the digest. Returns `None` if no password matches, as for an
/// empty hash.
///
/// Go accepts any version up to `2`, with any letter or none. It does not look at the two later
/// `$`, at the unused bits of the salt, or at bytes after the digest.
///
/// DIFF(etcd): Go skips line breaks within the salt, and accepts a digest that was made with the
/// shortened salt.
pub(super) fn parse(hash: &[u8]) -> Option<HashParts> {
    let ([b'$', ..=b'2', b'$', rest @ ..] | [b'$', ..=b'2', _, _, rest @ ..]) = hash else {
        return None;
    };
    let ([tens, ones, _], rest) = rest.split_first_chunk()?;
    let cost = str::from_utf8(&[*tens, *ones]).ok()?.parse::<u32>().ok();
    let cost = cost.filter(|cost| (4..=31).contains(cost))?;
    let ([salt @ .., last], rest) = rest.split_first_chunk::<SALT_DIGITS>()?;
    let last = DIGITS[DIGITS.iter().position(|digit| digit == last)? & LAST_SALT_BITS];
    let salt = str::from_utf8(salt).ok()?;
    let digest = rest.get(..DIGEST_DIGITS)?;
    let digest = str::from_utf8(digest).ok()?;
    format!("$2a${cost:02}${salt}{}{digest}", char::from(last)).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What Go accepts: `cd conformance/go && go run ./cmd/bcryptforms`, which describes the lines.
    const FORMS: &str = include_str!("../../../tests/testdata/bcrypt_forms.txt");

    /// The numbers in a list like `0-3 7`.
    fn numbers(ranges: &[&str]) -> Vec<usize> {
        let number = |text: &str| text.parse::<usize>().expect("a number");
        let ends = ranges.iter().map(|range| range.split_once('-').unwrap_or((range, range)));
        ends.flat_map(|(first, last)| number(first)..=number(last)).collect()
    }

    #[test]
    fn a_password_matches_the_same_hashes_as_in_go() {
        let mut hash = Vec::new();
        let mut expected = None;
        for line in FORMS.lines() {
            let matches = |hash: &[u8]| parse(hash) == expected;
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["hash", text, password] => {
                    hash = text.into();
                    let salt = parse(&hash).expect(line).get_salt_raw();
                    expected = bcrypt::hash_with_salt(password, 4, salt).ok();
                    assert_eq!(parse(&hash), expected);
                }
                ["byte", position, ref ranges @ ..] => {
                    let position = numbers(&[position])[0];
                    let mut changed = hash.clone();
                    let values = (0..=u8::MAX).filter(|value| {
                        changed[position] = *value;
                        matches(&changed)
                    });
                    assert!(values.map(usize::from).eq(numbers(ranges)), "{line}");
                }
                ["lengths", ref ranges @ ..] => {
                    let long = [&hash[..], b"\n\r \0\xff$.abcd"].concat();
                    let lengths = (0..=long.len()).filter(|len| matches(&long[..*len]));
                    assert!(lengths.eq(numbers(ranges)), "{line}");
                }
                ["costs", ref costs @ ..] => {
                    let position = hash.len() - 56;
                    let mut changed = hash.clone();
                    let found = (0..=u16::MAX).map(u16::to_be_bytes).filter_map(|digits| {
                        changed[position..position + 2].copy_from_slice(&digits);
                        let cost = parse(&changed)?.get_cost();
                        Some(format!("{}={cost}", digits.escape_ascii()))
                    });
                    assert_eq!(found.collect::<Vec<_>>(), costs);
                }
                _ => panic!("an unknown line: {line}"),
            }
        }
    }
}
