//! Reduces a datagram to what Go's resolver reads of it. hickory would drop a whole response for a
//! fault in any other part.

use hickory_resolver::proto::op::{Edns, Header, Message, Query};
use hickory_resolver::proto::rr::{Name, Record, RecordType};
use hickory_resolver::proto::serialize::binary::{BinDecodable as _, BinDecoder};

/// Returns the response with only its question, and the records of the question's type. `None` if
/// those cannot be read.
pub(super) fn trim(datagram: &[u8]) -> Option<Vec<u8>> {
    let mut decoder = BinDecoder::new(datagram);
    let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
    if counts.queries != 1 {
        return None;
    }
    let question = Query::read(&mut decoder).ok()?;
    let mut message = Message::query();
    message.metadata = metadata;
    // A truncated message may end within a record.
    for _ in 0..if metadata.truncation { 0 } else { counts.answers } {
        let start = u16::try_from(decoder.index()).ok()?;
        if skip_record(&mut decoder)? == question.query_type {
            message.add_answer(Record::read(&mut decoder.clone(start)).ok()?);
        }
    }
    // A response without addresses is not a lame referral if it has any other record.
    if message.answers.is_empty() && (counts.answers > 0 || counts.additionals > 0) {
        message.edns = Some(Edns::new());
    }
    message.add_query(question);
    message.to_vec().ok()
}

/// Reads past a record without looking at its data, and returns its type.
fn skip_record(decoder: &mut BinDecoder<'_>) -> Option<RecordType> {
    const CLASS_AND_TTL_BYTES: usize = 6;
    Name::read(decoder).ok()?;
    let kind = decoder.read_u16().ok()?.unverified().into();
    decoder.read_slice(CLASS_AND_TTL_BYTES).ok()?;
    let length = decoder.read_u16().ok()?.unverified();
    decoder.read_slice(length.into()).ok()?;
    Some(kind)
}
