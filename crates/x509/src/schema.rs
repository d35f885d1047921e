//! The ASN.1 types of RFC 5280, declared for the parser of the crate `der`.
//!
//! Each is as strict as Go's parser, and no stricter. That is why ready-made types do not fit: they
//! reject certificates that are in use, such as those without a start date, or skip constraints
//! that they cannot read. Go ignores what follows the last field that it needs, which [`Rest`]
//! stands for.

use std::fmt::Write as _;

use der::asn1::{AnyRef, BitStringRef, IntRef, OctetStringRef};
use der::{
    Choice, Decode, DecodeValue, FixedTag, Header, Reader, SliceReader, Tag, TagNumber, Tagged,
};

use crate::Error;

/// Parses the value at the start of `bytes`. `error_context` describes a failure, as Go reports it.
pub(crate) fn parse<'a, T>(bytes: &'a [u8], error_context: &str) -> Result<T, Error>
where
    T: Decode<'a, Error = der::Error>,
{
    let value = SliceReader::new(bytes).and_then(|mut reader| T::decode(&mut reader));
    value.map_err(|error| Error::Malformed(format!("{error_context}: {}", error.kind())))
}

/// Declares ASN.1 sequences.
macro_rules! sequences {
    ($($(#[$doc:meta])* struct $name:ident { $($field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(DecodeValue)]
        pub(crate) struct $name<'a> { $(pub(crate) $field: $type,)* }

        impl FixedTag for $name<'_> {
            const TAG: Tag = Tag::Sequence;
        }
    )*};
}

sequences! {
    struct Certificate {
        signed: Encoded<'a, TbsCertificate<'a>>,
        algorithm: Encoded<'a, AlgorithmIdentifier<'a>>,
        signature: Bits<'a>,
        _rest: Rest<'a>,
    }

    /// The part of a certificate that its issuer has signed.
    struct TbsCertificate {
        version: Optional<Explicit<0, i64>>,
        serial: IntRef<'a>,
        algorithm: Encoded<'a, AlgorithmIdentifier<'a>>,
        issuer: Encoded<'a, Name<'a>>,
        validity: Validity<'a>,
        subject: Encoded<'a, Name<'a>>,
        key: Encoded<'a, SubjectPublicKeyInfo<'a>>,
        // What Go reads of this depends on the version: nothing, `UniqueIds`, or these and
        // `TbsEnd`.
        end: Rest<'a>,
    }

    struct AlgorithmIdentifier {
        id: Oid<'a>,
        parameters: Option<Value<'a>>,
        _rest: Rest<'a>,
    }

    struct Attribute {
        id: Oid<'a>,
        value: Value<'a>,
        _rest: Rest<'a>,
    }

    struct Validity {
        not_before: Value<'a>,
        not_after: Value<'a>,
        _rest: Rest<'a>,
    }

    struct SubjectPublicKeyInfo {
        algorithm: AlgorithmIdentifier<'a>,
        key: Bits<'a>,
        _rest: Rest<'a>,
    }

    struct RsaPublicKey {
        modulus: IntRef<'a>,
        exponent: i64,
        _rest: Rest<'a>,
    }

    struct DsaParameters {
        p: IntRef<'a>,
        q: IntRef<'a>,
        g: IntRef<'a>,
        _rest: Rest<'a>,
    }

    struct PssParameters {
        hash: Explicit<0, AlgorithmIdentifier<'a>>,
        mask: Explicit<1, MaskAlgorithm<'a>>,
        salt_length: Explicit<2, i64>,
        trailer: Optional<Explicit<3, i64>>,
    }

    struct MaskAlgorithm {
        id: Oid<'a>,
        hash: AlgorithmIdentifier<'a>,
        _rest: Rest<'a>,
    }

    struct UniqueIds {
        _issuer_id: Optional<Primitive<1, &'a OctetStringRef>>,
        _subject_id: Optional<Primitive<2, &'a OctetStringRef>>,
        end: Rest<'a>,
    }

    struct TbsEnd {
        extensions: Optional<Constructed<3, Extensions<'a>>>,
        _rest: Rest<'a>,
    }

    struct Extensions {
        list: Vec<Extension<'a>>,
        _rest: Rest<'a>,
    }

    struct Extension {
        id: Oid<'a>,
        is_critical: Optional<bool>,
        value: &'a OctetStringRef,
        _rest: Rest<'a>,
    }

    struct BasicConstraints {
        is_ca: Optional<bool>,
        path_length: Optional<i64>,
        _rest: Rest<'a>,
    }

    struct AuthorityKeyIdentifier {
        id: Optional<Primitive<0, &'a OctetStringRef>>,
        _rest: Rest<'a>,
    }

    struct NameConstraints {
        permitted: Optional<Constructed<0, Vec<GeneralSubtree<'a>>>>,
        excluded: Optional<Constructed<1, Vec<GeneralSubtree<'a>>>>,
    }

    struct GeneralSubtree {
        base: Value<'a>,
        _rest: Rest<'a>,
    }

    struct PolicyInformation {
        id: LongOid<'a>,
        _rest: Rest<'a>,
    }

    struct PolicyMapping {
        issuer: UncheckedOid<'a>,
        subject: UncheckedOid<'a>,
        _rest: Rest<'a>,
    }

    struct PolicyConstraints {
        require_explicit: Optional<Primitive<0, i64>>,
        inhibit_mapping: Optional<Primitive<1, i64>>,
        _rest: Rest<'a>,
    }

    struct DistributionPoint {
        _name: Optional<Constructed<0, DistributionPointName<'a>>>,
        _rest: Rest<'a>,
    }

    struct DistributionPointName {
        _full_name: Constructed<0, Locations<'a>>,
        _rest: Rest<'a>,
    }

    /// The URIs at the start of a list of names.
    struct Locations {
        _uris: Leading<Primitive<6, &'a OctetStringRef>>,
        _rest: Rest<'a>,
    }

    struct AccessDescription {
        _method: Oid<'a>,
        _uri: Optional<Primitive<6, &'a OctetStringRef>>,
        _rest: Rest<'a>,
    }

    struct CertificateList {
        signed: TbsCertList<'a>,
        _algorithm: AlgorithmIdentifier<'a>,
        _signature: Bits<'a>,
    }

    struct TbsCertList {
        _version: Optional<i64>,
        _algorithm: AlgorithmIdentifier<'a>,
        _issuer: Name<'a>,
        _this_update: Time<'a>,
        _next_update: Option<Time<'a>>,
        revoked: Optional<Vec<RevokedCertificate<'a>>>,
        _extensions: Optional<Explicit<0, Vec<Extension<'a>>>>,
    }

    struct RevokedCertificate {
        serial: IntRef<'a>,
        _rest: Rest<'a>,
    }
}

pub(crate) type Name<'a> = Vec<Set<Attribute<'a>>>;

/// Declares a type with this tag whose contents are bytes, if `is_valid` accepts them.
macro_rules! bytes_with_tag {
    ($(#[$doc:meta])* $name:ident, $tag:ident, $is_valid:expr) => {
        $(#[$doc])*
        pub(crate) struct $name<'a>(pub(crate) &'a [u8]);

        impl FixedTag for $name<'_> {
            const TAG: Tag = Tag::$tag;
        }

        impl<'a> DecodeValue<'a> for $name<'a> {
            type Error = der::Error;

            fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
                let bytes = reader.read_slice(header.length())?;
                if $is_valid(bytes) { Ok(Self(bytes)) } else { Err(Self::TAG.value_error().into()) }
            }
        }
    };
}

bytes_with_tag!(
    /// An object identifier whose numbers have at most 31 bits.
    Oid,
    ObjectIdentifier,
    |bytes| is_oid(bytes) && arcs(bytes).all(has_31_bits)
);
bytes_with_tag!(
    /// An object identifier with numbers of any size.
    LongOid,
    ObjectIdentifier,
    is_oid
);
bytes_with_tag!(
    /// An object identifier that is only compared with others.
    UncheckedOid,
    ObjectIdentifier,
    |_| true
);

/// The encoded numbers of an object identifier.
fn arcs(oid: &[u8]) -> impl Iterator<Item = &[u8]> {
    oid.split_inclusive(u8::is_ascii)
}

fn has_31_bits(number: &[u8]) -> bool {
    number.len() < 5 || matches!(number, [..=0x87, _, _, _, _])
}

fn is_oid(bytes: &[u8]) -> bool {
    bytes.last().is_some_and(u8::is_ascii) && arcs(bytes).all(|number| number[0] != 0x80)
}

impl Oid<'_> {
    /// The dotted notation, such as `2.5.29.17`.
    pub(crate) fn dotted(&self) -> String {
        let value =
            |number: &[u8]| number.iter().fold(0, |sum, byte| sum << 7 | u32::from(byte & 0x7f));
        let mut values = arcs(self.0).map(value);
        let first_two = values.next().unwrap_or_default();
        let first = (first_two / 40).min(2);
        values.fold(format!("{first}.{}", first_two - first * 40), |mut text, value| {
            let _ = write!(text, ".{value}");
            text
        })
    }
}

/// A bit string whose unused bits are zero.
pub(crate) struct Bits<'a>(pub(crate) BitStringRef<'a>);

impl FixedTag for Bits<'_> {
    const TAG: Tag = Tag::BitString;
}

impl<'a> DecodeValue<'a> for Bits<'a> {
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
        let bits = BitStringRef::decode_value(reader, header)?;
        let zeros = bits.raw_bytes().last().map_or(0, |last| last.trailing_zeros());
        if zeros < u32::from(bits.unused_bits()) {
            return Err(Self::TAG.value_error().into());
        }
        Ok(Self(bits))
    }
}

impl Bits<'_> {
    /// The bits as a number in bytes, which is how Go reads keys and signatures.
    pub(crate) fn right_aligned(&self) -> Vec<u8> {
        let mut previous = 0;
        let shifted = |byte: &u8| {
            let pair = u16::from_be_bytes([std::mem::replace(&mut previous, *byte), *byte]);
            (pair >> self.0.unused_bits()).to_be_bytes()[1]
        };
        self.0.raw_bytes().iter().map(shifted).collect()
    }
}

/// A value of any type whose tag is one byte.
// DIFF(etcd): `der` rejects the universal types that it does not know, where Go skips them.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a>(pub(crate) AnyRef<'a>);

impl<'a> Decode<'a> for Value<'a> {
    type Error = der::Error;

    fn decode<R: Reader<'a>>(reader: &mut R) -> der::Result<Self> {
        let value = AnyRef::decode(reader)?;
        if value.tag().number().value() > 30 {
            return Err(der::ErrorKind::TagNumberInvalid.into());
        }
        Ok(Self(value))
    }
}

impl Tagged for Value<'_> {
    fn tag(&self) -> Tag {
        self.0.tag()
    }
}

impl<'a> Choice<'a> for Value<'a> {
    fn can_decode(_: Tag) -> bool {
        true
    }
}

/// A time in either format, which is not read.
pub(crate) struct Time<'a>(AnyRef<'a>);

impl<'a> Decode<'a> for Time<'a> {
    type Error = der::Error;

    fn decode<R: Reader<'a>>(reader: &mut R) -> der::Result<Self> {
        let value = AnyRef::decode(reader)?;
        if Self::can_decode(value.tag()) {
            Ok(Self(value))
        } else {
            Err(value.tag().unexpected_error(None).into())
        }
    }
}

impl Tagged for Time<'_> {
    fn tag(&self) -> Tag {
        self.0.tag()
    }
}

impl<'a> Choice<'a> for Time<'a> {
    fn can_decode(tag: Tag) -> bool {
        matches!(tag, Tag::UtcTime | Tag::GeneralizedTime)
    }
}

/// A value with its raw encoding, for data that is signed or compared byte for byte.
pub(crate) struct Encoded<'a, T> {
    pub(crate) bytes: &'a [u8],
    pub(crate) value: T,
}

impl<'a, T: Decode<'a, Error = der::Error>> Decode<'a> for Encoded<'a, T> {
    type Error = der::Error;

    fn decode<R: Reader<'a>>(reader: &mut R) -> der::Result<Self> {
        let bytes = reader.tlv_bytes()?;
        Ok(Self { bytes, value: T::from_der(bytes)? })
    }
}

/// All bytes up to the end of a sequence.
pub(crate) struct Rest<'a>(pub(crate) &'a [u8]);

impl<'a> Decode<'a> for Rest<'a> {
    type Error = der::Error;

    fn decode<R: Reader<'a>>(reader: &mut R) -> der::Result<Self> {
        reader.read_slice(reader.remaining_len()).map(Self)
    }
}

impl<'a> Rest<'a> {
    /// Parses the bytes as further fields of the sequence.
    pub(crate) fn fields<T>(&self, error_context: &str) -> Result<T, Error>
    where
        T: DecodeValue<'a, Error = der::Error> + Choice<'a>,
    {
        let fields = AnyRef::new(Tag::Sequence, self.0).and_then(AnyRef::decode_as);
        fields.map_err(|error| Error::Malformed(format!("{error_context}: {}", error.kind())))
    }
}

/// A field that is absent unless its tag comes next. Unlike `Option`, this allows any other bytes
/// to come next.
pub(crate) struct Optional<T>(pub(crate) Option<T>);

impl<'a, T: Decode<'a, Error = der::Error> + FixedTag> Decode<'a> for Optional<T> {
    type Error = der::Error;

    fn decode<R: Reader<'a>>(reader: &mut R) -> der::Result<Self> {
        let is_next = Tag::peek(reader).is_ok_and(|tag| tag == T::TAG);
        Ok(Self(if is_next { Some(T::decode(reader)?) } else { None }))
    }
}

/// Any number of values of one type, which are checked and dropped.
pub(crate) struct Leading<T>(std::marker::PhantomData<T>);

impl<'a, T: Decode<'a, Error = der::Error> + FixedTag> Decode<'a> for Leading<T> {
    type Error = der::Error;

    fn decode<R: Reader<'a>>(reader: &mut R) -> der::Result<Self> {
        while Optional::<T>::decode(reader)?.0.is_some() {}
        Ok(Self(std::marker::PhantomData))
    }
}

/// A set, in any order.
pub(crate) struct Set<T>(pub(crate) Vec<T>);

impl<T> FixedTag for Set<T> {
    const TAG: Tag = Tag::Set;
}

impl<'a, T: Decode<'a, Error = der::Error>> DecodeValue<'a> for Set<T> {
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
        Vec::decode_value(reader, header).map(Self)
    }
}

/// A field with an implicit tag.
pub(crate) struct Implicit<const NUMBER: u32, const IS_CONSTRUCTED: bool, T>(pub(crate) T);
pub(crate) type Primitive<const NUMBER: u32, T> = Implicit<NUMBER, false, T>;
pub(crate) type Constructed<const NUMBER: u32, T> = Implicit<NUMBER, true, T>;

impl<const NUMBER: u32, const IS_CONSTRUCTED: bool, T> FixedTag
    for Implicit<NUMBER, IS_CONSTRUCTED, T>
{
    const TAG: Tag =
        Tag::ContextSpecific { constructed: IS_CONSTRUCTED, number: TagNumber(NUMBER) };
}

impl<'a, const NUMBER: u32, const IS_CONSTRUCTED: bool, T> DecodeValue<'a>
    for Implicit<NUMBER, IS_CONSTRUCTED, T>
where
    T: DecodeValue<'a, Error = der::Error>,
{
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
        T::decode_value(reader, header).map(Self)
    }
}

/// A field with an explicit tag.
pub(crate) struct Explicit<const NUMBER: u32, T>(pub(crate) T);

impl<const NUMBER: u32, T> FixedTag for Explicit<NUMBER, T> {
    const TAG: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(NUMBER) };
}

impl<'a, const NUMBER: u32, T: Decode<'a, Error = der::Error>> DecodeValue<'a>
    for Explicit<NUMBER, T>
{
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, _: Header) -> der::Result<Self> {
        T::decode(reader).map(Self)
    }
}

/// The bytes of an integer without leading zeros; `None` if it is negative.
pub(crate) fn unsigned<'a>(integer: IntRef<'a>) -> Option<&'a [u8]> {
    match integer.as_bytes() {
        [0x80..=0xff, ..] => None,
        [0, rest @ ..] => Some(rest),
        bytes => Some(bytes),
    }
}
