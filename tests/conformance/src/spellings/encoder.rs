//! Generates random messages from the schema, in encodings that no Go encoder produces.

use api::schema::{Field, Kind, Message};
use api::wire::append_varint;
use fastrand::Rng;

/// A way in which bytes can differ from the canonical form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variant {
    PresentZero,
    PresentEmpty,
    RepeatedScalar,
    SplitMessage,
    SeveralOfOneof,
    OtherOrder,
    PaddedTag,
    PaddedLength,
    PaddedValue,
    LargeBool,
    EnumWithHighBits,
    TruncatedNegativeEnum,
    UnknownVarint,
    UnknownFixed64,
    UnknownBytes,
    UnknownGroup,
    UnknownFixed32,
    OtherWireType,
    InvalidUtf8,
    Truncated,
    InvalidNumber,
    InvalidWireType,
    OverlongVarint,
    UnbalancedGroup,
    ChangedByte,
}

impl Variant {
    /// The variants that protobuf permits.
    pub(super) const VALID: [Self; 18] = [
        Self::PresentZero,
        Self::PresentEmpty,
        Self::RepeatedScalar,
        Self::SplitMessage,
        Self::SeveralOfOneof,
        Self::OtherOrder,
        Self::PaddedTag,
        Self::PaddedLength,
        Self::PaddedValue,
        Self::LargeBool,
        Self::EnumWithHighBits,
        Self::TruncatedNegativeEnum,
        Self::UnknownVarint,
        Self::UnknownFixed64,
        Self::UnknownBytes,
        Self::UnknownGroup,
        Self::UnknownFixed32,
        Self::OtherWireType,
    ];
    pub(super) const INVALID: [Self; 7] = [
        Self::InvalidUtf8,
        Self::Truncated,
        Self::InvalidNumber,
        Self::InvalidWireType,
        Self::OverlongVarint,
        Self::UnbalancedGroup,
        Self::ChangedByte,
    ];
}

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const BYTES: u64 = 2;
const GROUP: u64 = 3;
const GROUP_END: u64 = 4;
const FIXED32: u64 = 5;
const UNKNOWN_FIELDS: [(Variant, u64); 5] = [
    (Variant::UnknownVarint, VARINT),
    (Variant::UnknownFixed64, FIXED64),
    (Variant::UnknownBytes, BYTES),
    (Variant::UnknownGroup, GROUP),
    (Variant::UnknownFixed32, FIXED32),
];
/// No request has a field with one of these numbers. The last is the largest that protobuf permits.
const UNKNOWN_NUMBERS: [u64; 6] = [14, 15, 63, 65, 19_000, (1 << 29) - 1];
const VARINT_BYTES_MAX: usize = 10;
/// From this depth on, an operation is not a transaction.
const TXN_DEPTH_MAX: usize = 5;
/// How often a message is generated before a variant counts as impossible for it.
const ATTEMPTS: usize = 200;

/// The bytes of a request, and the variants that they use.
pub(super) struct Encoding {
    pub(super) bytes: Vec<u8>,
    /// Each use, with the depth of the message in which it is. The request itself has depth 0.
    pub(super) uses: Vec<(Variant, usize)>,
}

/// Encodes a message canonically, except for `variant` and `others`. Returns `None` if the message
/// has no place for `variant`.
pub(super) fn encode_random(
    rng: &mut Rng,
    message: &Message,
    variant: Variant,
    others: &[Variant],
) -> Option<Encoding> {
    let variants = [&[variant], others].concat();
    (0..ATTEMPTS).find_map(|_| {
        // A single deviation in a large request is the hardest to notice.
        let rarity = 1 << rng.u8(1..=5);
        let mut encoder = Encoder { rng, variants: &variants, rarity, depth: 0, uses: Vec::new() };
        let bytes = encoder.message(message).concat();
        let uses = encoder.uses;
        uses.iter().any(|(used, _)| *used == variant).then_some(Encoding { bytes, uses })
    })
}

struct Encoder<'a> {
    rng: &'a mut Rng,
    variants: &'a [Variant],
    /// A variant is used with a probability of 1 in `rarity` wherever it is possible.
    rarity: u8,
    depth: usize,
    uses: Vec<(Variant, usize)>,
}

impl Encoder<'_> {
    /// Decides whether to use a variant here, and records the use.
    fn should_use(&mut self, variant: Variant) -> bool {
        let is_used = self.variants.contains(&variant) && self.one_in(self.rarity);
        self.uses.extend(is_used.then_some((variant, self.depth)));
        is_used
    }

    fn one_in(&mut self, count: u8) -> bool {
        self.rng.u8(..count) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    /// The encoded fields of a message, one by one.
    fn message(&mut self, message: &Message) -> Vec<Vec<u8>> {
        let may_nest = self.depth < TXN_DEPTH_MAX;
        let fields = message.fields.iter().filter(|field| may_nest || field.name != "request_txn");
        let members: Vec<&Field> = fields.clone().filter(|field| field.oneof.is_some()).collect();
        let chosen = self.rng.choice(members).map(|field| field.number);
        let mut parts = Vec::new();
        for field in fields {
            let count = match field.oneof {
                Some(_) => (chosen == Some(field.number)
                    || self.should_use(Variant::SeveralOfOneof))
                .into(),
                None if field.is_list => self.rng.usize(0..=2),
                None => self.is_present(field).into(),
            };
            self.field(field, count, &mut parts);
        }
        for (variant, wire_type) in UNKNOWN_FIELDS {
            if self.should_use(variant) {
                let number = self.pick(&UNKNOWN_NUMBERS);
                let at = self.rng.usize(..=parts.len());
                parts.insert(at, self.unknown_field(number, wire_type));
            }
        }
        if parts.len() > 1 && self.should_use(Variant::OtherOrder) {
            let first = self.rng.usize(1..parts.len());
            let second = self.rng.usize(..parts.len());
            parts.swap(first, if first == second { 0 } else { second });
        }
        self.corrupt(&mut parts);
        parts
    }

    /// Most requests must pass the server's checks, or they would not reach the log.
    fn is_present(&mut self, field: &Field) -> bool {
        match field.name {
            "key" | "name" | "password" | "leader" => !self.one_in(16),
            "ignore_value" | "ignore_lease" => self.one_in(16),
            _ => self.rng.bool(),
        }
    }

    /// Appends `count` values of a field, and what the variants add to them.
    fn field(&mut self, field: &Field, count: usize, parts: &mut Vec<Vec<u8>>) {
        let number = u64::from(field.number);
        let is_delimited = matches!(field.kind, Kind::Bytes | Kind::String | Kind::Message(_));
        if let Kind::Message(inner) = field.kind {
            for _ in 0..count {
                self.depth += 1;
                let mut fields = self.message(inner);
                self.depth -= 1;
                if !field.is_list && self.should_use(Variant::SplitMessage) {
                    let rest = fields.split_off(self.rng.usize(..=fields.len()));
                    parts.push(self.delimited(number, &fields.concat()));
                    fields = rest;
                }
                parts.push(self.delimited(number, &fields.concat()));
            }
        } else {
            let is_repeated =
                count == 1 && !field.is_list && self.should_use(Variant::RepeatedScalar);
            for _ in 0..count + usize::from(is_repeated) {
                parts.push(self.scalar(field));
            }
            if is_delimited && self.should_use(Variant::PresentEmpty) {
                parts.push(self.delimited(number, b""));
            } else if !is_delimited && self.should_use(Variant::PresentZero) {
                parts.push(self.number(number, 0));
            }
        }
        if self.should_use(Variant::OtherWireType) {
            let other = if is_delimited { VARINT } else { BYTES };
            let wire_type = self.pick(&[other, other, FIXED64, GROUP, FIXED32]);
            parts.push(self.unknown_field(number, wire_type));
        }
    }

    /// A field with a value that is not zero.
    fn scalar(&mut self, field: &Field) -> Vec<u8> {
        let number = u64::from(field.number);
        let value = match field.kind {
            Kind::Bytes | Kind::Message(_) => {
                let length = self.pick(&[1, 2, 3, 3, 3, 127, 128]);
                let bytes = self.bytes(length);
                return self.delimited(number, &bytes);
            }
            Kind::String => {
                let text = self.text(field);
                return self.delimited(number, text);
            }
            Kind::Bool if self.should_use(Variant::LargeBool) => {
                self.pick(&[2, 256, 1 << 32, u64::MAX])
            }
            Kind::Bool => 1,
            Kind::Enum(_) if self.should_use(Variant::TruncatedNegativeEnum) => {
                self.pick(&[u64::from(u32::MAX), 1 << 31])
            }
            Kind::Enum(enum_type) if self.should_use(Variant::EnumWithHighBits) => {
                self.pick(&[1 << 32, 1 << 63]) | self.rng.u64(..enum_type.values.len() as u64)
            }
            Kind::Enum(_) if self.one_in(32) => self.pick(&[99, u64::MAX]),
            Kind::Enum(enum_type) => self.rng.u64(1..enum_type.values.len() as u64),
            Kind::Int32 | Kind::Uint32 => self.rng.u64(1..1 << 31),
            Kind::Int64 | Kind::Uint64 => {
                let any = self.rng.u64(1..);
                self.pick(&[1, 127, 128, 1 << 32, 1 << 63, u64::MAX >> 1, u64::MAX, any])
            }
        };
        self.number(number, value)
    }

    /// No text is a URL, so no member is ever added.
    fn text(&mut self, field: &Field) -> &'static [u8] {
        if self.should_use(Variant::InvalidUtf8) {
            return self.pick::<&[u8]>(&[b"\xff", b"a\xc3", b"\xc0\x80", b"\xed\xa0\x80"]);
        }
        let usual = if field.name == "version" { "3.6" } else { super::ROOT };
        self.pick(&[usual, usual, usual, usual, "a", "\u{e9}\0\u{10ffff}"]).as_bytes()
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        std::iter::repeat_with(|| self.rng.u8(..)).take(length).collect()
    }

    /// A well-formed field that the schema does not describe.
    fn unknown_field(&mut self, number: u64, wire_type: u64) -> Vec<u8> {
        let content = match wire_type {
            VARINT => varint(self.rng.u64(..) >> self.rng.u32(..64)),
            FIXED64 => self.bytes(8),
            FIXED32 => self.bytes(4),
            GROUP => {
                // The field in the group has a number that the message around it may know.
                let inner = self.pick(&[VARINT, FIXED64, BYTES, GROUP, FIXED32]);
                [self.unknown_field(2, inner), self.tag(number, GROUP_END)].concat()
            }
            _ => {
                let length = self.rng.usize(..4);
                [varint(length as u64), self.bytes(length)].concat()
            }
        };
        [self.tag(number, wire_type), content].concat()
    }

    /// Makes a message invalid.
    fn corrupt(&mut self, parts: &mut Vec<Vec<u8>>) {
        if self.should_use(Variant::InvalidNumber) {
            let number: u64 = self.pick(&[0, 1 << 29, (1 << 32) + 1]);
            parts.push([varint(number << 3), vec![1]].concat());
        }
        if self.should_use(Variant::InvalidWireType) {
            let number = self.pick(&[1, 15]);
            let wire_type = self.pick(&[6, 7]);
            parts.push([self.tag(number, wire_type), vec![0]].concat());
        }
        if self.should_use(Variant::OverlongVarint) {
            let number = self.pick(&[1, 3, 15]);
            let end = self.pick::<&[u8]>(&[&[2], &[0x80, 0]]);
            parts.push([&self.tag(number, VARINT), &[0x81; 9][..], end].concat());
        }
        if self.should_use(Variant::UnbalancedGroup) {
            let start = self.tag(15, GROUP);
            let end = self.tag(14, GROUP_END);
            parts.push(self.pick(&[[&start[..], &[]], [&[], &end], [&start, &end]]).concat());
        }
        if !parts.is_empty() && self.should_use(Variant::ChangedByte) {
            let at = self.rng.usize(..parts.len());
            // Tags and lengths are at the start.
            let byte = self.rng.usize(..parts[at].len().min(3));
            parts[at][byte] ^= 1 << self.rng.u8(..8);
        }
        if let Some(last) = parts.last_mut().filter(|last| last.len() > 1)
            && self.should_use(Variant::Truncated)
        {
            last.truncate(self.rng.usize(1..last.len()));
        }
    }

    fn number(&mut self, number: u64, value: u64) -> Vec<u8> {
        [self.tag(number, VARINT), self.padded(value, Variant::PaddedValue)].concat()
    }

    fn delimited(&mut self, number: u64, content: &[u8]) -> Vec<u8> {
        let length = self.padded(content.len() as u64, Variant::PaddedLength);
        [&self.tag(number, BYTES), &length, content].concat()
    }

    fn tag(&mut self, number: u64, wire_type: u64) -> Vec<u8> {
        self.padded(number << 3 | wire_type, Variant::PaddedTag)
    }

    /// A varint, which `variant` makes longer than it must be.
    fn padded(&mut self, value: u64, variant: Variant) -> Vec<u8> {
        let mut bytes = varint(value);
        if bytes.len() < VARINT_BYTES_MAX && self.should_use(variant) {
            let length = self.rng.usize(bytes.len() + 1..=VARINT_BYTES_MAX);
            bytes.resize(length, 0);
            bytes[..length - 1].iter_mut().for_each(|byte| *byte |= 0x80);
        }
        bytes
    }
}

fn varint(value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    append_varint(&mut bytes, value);
    bytes
}
