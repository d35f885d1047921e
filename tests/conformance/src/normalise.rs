//! Removes from an output what may differ between two runs of the same command: times, sizes,
//! pointers.
//!
//! IDs and facts about members, the cluster and Raft stay. Both servers run on the same ports in
//! turn, so these are equal.

/// A text, and the class of the characters after it that are replaced.
const VARYING: &[(&str, Class)] = &[
    ("took = ", Class::Duration),
    ("took ", Class::Duration),
    ("\"took\":\"", Class::Quoted),
    ("\"ts\":\"", Class::Quoted),
    ("\"ts\":", Class::Decimal),
    ("\"size\":\"", Class::Quoted),
    ("\"total-size-bytes\":", Class::Number),
    ("\"size-bytes\":", Class::Number),
    ("\"totalSize\":", Class::Number),
    ("\"TotalSize\" : ", Class::Number),
    ("\"Size\" : ", Class::Number),
    ("-bytes\": ", Class::Number),
    ("-diff\": ", Class::Decimal),
    ("\"took\": \"", Class::Quoted),
    ("-size\": \"", Class::Quoted),
    ("-in-use\": \"", Class::Quoted),
    ("\"dbSize\":", Class::Number),
    ("\"dbSizeInUse\":", Class::Number),
    ("\"DBSize\" : ", Class::Number),
    ("\"DBSizeInUse\" : ", Class::Number),
    ("0x", Class::Number),
    ("LocalAddr: '127.0.0.1:", Class::Number),
    ("remaining(", Class::Number),
    ("\"ttl\":", Class::Number),
    ("\"TTL\" : ", Class::Number),
];

#[derive(Clone, Copy, Debug)]
enum Class {
    /// `1.25ms`, `3s`, `17µs`.
    Duration,
    /// Digits, including hexadecimal ones.
    Number,
    /// Digits, a point, a sign.
    Decimal,
    /// Everything up to the closing quote.
    Quoted,
}

impl Class {
    fn covers(self, c: char) -> bool {
        match self {
            Self::Duration => c.is_ascii_digit() || matches!(c, '.' | 'n' | 'u' | 'µ' | 'm' | 's'),
            Self::Number => c.is_ascii_hexdigit(),
            Self::Decimal => c.is_ascii_digit() || matches!(c, '.' | '-'),
            Self::Quoted => c != '"',
        }
    }
}

/// Replaces what varies in `text`. `substitutions` has values of this run (IDs, paths) with the
/// names that replace them.
pub(super) fn normalise(text: &str, substitutions: &[(String, String)]) -> String {
    let mut text = text.to_owned();
    for (value, name) in substitutions {
        text = text.replace(value, name);
    }
    // The stack trace of a Go program that has failed.
    while let Some((head, tail)) = text.split_once(",\"stacktrace\":\"") {
        let suffix = tail.split_once('"').map_or("", |(_, suffix)| suffix);
        text = format!("{head}{suffix}");
    }
    let mut out = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(c) = rest.chars().next() {
        let rule = VARYING.iter().find(|(literal, _)| rest.starts_with(literal));
        if let Some((literal, class)) = rule {
            rest = rest[literal.len()..].trim_start_matches(|c| class.covers(c));
            out.push_str(literal);
            out.push('~');
        } else {
            out.push(c);
            rest = &rest[c.len_utf8()..];
        }
    }
    normalise_sizes(&out)
}

/// Replaces sizes such as `25 kB`, and percentages, by `~`. The widths of columns and boxes depend
/// on them, so repeated spaces and box lines are reduced to one. The time at the start of a console
/// log line is replaced, too.
fn normalise_sizes(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for mut line in text.split_inclusive('\n') {
        if let Some((time, rest)) = line.split_once("Z\t")
            && time.len() == "2026-01-01T00:00:00".len()
            && time.starts_with("20")
        {
            out.push_str("~Z\t");
            line = rest;
        }
        if line.contains(" member_id:") {
            // Protocol buffers as text: whether Go writes one blank between fields or two depends
            // on the build.
            out.push_str(&line.replace("  ", " "));
            continue;
        }
        if !line.contains("kB")
            && !line.contains("MB")
            && !line.contains('─')
            && !line.contains('%')
        {
            out.push_str(line);
            continue;
        }
        let words: Vec<&str> = line.split(' ').filter(|word| !word.is_empty()).collect();
        let mut tokens: Vec<String> = Vec::new();
        for word in words {
            let unit = word.trim_end_matches([',', '\n']);
            if matches!(unit, "B" | "kB" | "MB" | "GB")
                && tokens.last().is_some_and(|w| is_number(w))
            {
                tokens.pop();
                tokens.push(format!("~{}", &word[unit.len()..]));
            } else if unit.strip_suffix('%').is_some_and(is_number) {
                tokens.push(format!("~{}", &word[unit.len()..]));
            } else {
                tokens.push(word.to_owned());
            }
        }
        let mut line = tokens.join(" ");
        while line.contains("──") {
            line = line.replace("──", "─");
        }
        out.push_str(&line);
    }
    out
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_ascii_digit() || c == '.')
}

#[cfg(test)]
mod tests {
    use super::normalise;

    #[test]
    fn what_varies_is_replaced_and_the_rest_stays() {
        let substitutions = [("694d7".to_owned(), "$L".to_owned())];
        let cases = [
            ("lease 694d7 granted with TTL(5s)", "lease $L granted with TTL(5s)"),
            ("is healthy: took = 1.25ms\nnext", "is healthy: took = ~\nnext"),
            ("cluster_id:1  member_id:2  revision:3", "cluster_id:1 member_id:2 revision:3"),
            ("{\"ts\":\"2026-01-01T00:00:00\",\"a\":1}", "{\"ts\":\"~\",\"a\":1}"),
            ("a, 3.7.0, 25 kB, 16 kB, 34%, 2.1 GB, 7", "a, 3.7.0, ~, ~, ~, ~, 7"),
            ("{\"a\":1,\"stacktrace\":\"x.go:1\"}", "{\"a\":1}"),
            ("TTL(5s), remaining(4s)", "TTL(5s), remaining(~s)"),
            ("┌────┬──┐\n", "┌─┬─┐\n"),
            ("2026-11-21T11:30:51Z\tinfo\t{0xc0ffee}", "~Z\tinfo\t{0x~}"),
        ];
        for (text, expected) in cases {
            assert_eq!(normalise(text, &substitutions), expected);
        }
    }
}
