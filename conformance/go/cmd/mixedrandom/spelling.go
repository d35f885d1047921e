package main

import (
	"math/rand/v2"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// speller encodes a request in one of the ways that protobuf permits. Unlike Go's encoder, it accepts invalid UTF-8.
type speller struct {
	// dice is nil for the usual spelling.
	dice *rand.Rand
	// isMalformed adds spellings that some decoders refuse, or read in a way of their own.
	isMalformed bool
}

func plain(request proto.Message) []byte { return speller{}.message(request.ProtoReflect()) }

func (s speller) oneIn(n int) bool { return s.dice != nil && s.dice.IntN(n) == 0 }

func (s speller) message(m protoreflect.Message) []byte {
	// The records of one field keep their order, because the last value counts.
	var groups [][]byte
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		groups = append(groups, s.field(m, fields.Get(i)))
	}
	if s.oneIn(4) {
		groups = append(groups, s.anyRecord(uint64(100+s.dice.IntN(3000)), s.anyType()))
	}
	if s.isMalformed && fields.Len() > 0 && s.oneIn(4) {
		groups = append(groups, s.malformed(fields.Get(s.dice.IntN(fields.Len()))))
	}
	if s.oneIn(2) {
		s.dice.Shuffle(len(groups), func(i, j int) { groups[i], groups[j] = groups[j], groups[i] })
	}
	return slices.Concat(groups...)
}

func (s speller) field(m protoreflect.Message, field protoreflect.FieldDescriptor) (records []byte) {
	value := m.Get(field)
	if field.IsList() {
		for i := range value.List().Len() {
			records = append(records, s.record(field, value.List().Get(i))...)
		}
		return records
	}
	if !m.Has(field) && (field.HasPresence() || !s.oneIn(2)) {
		return nil
	}
	if s.oneIn(6) {
		// An earlier record, which the real one replaces. In a oneof it may be another alternative.
		earlier := field
		if oneof := field.ContainingOneof(); oneof != nil {
			earlier = oneof.Fields().Get(s.dice.IntN(oneof.Fields().Len()))
		}
		records = s.decoy(earlier)
	}
	records = append(records, s.record(field, value)...)
	if field.Message() != nil && s.oneIn(20) {
		// Decoders merge the two records of a message, except that those of 3.5 and 3.6 keep only the last in a oneof.
		records = append(records, s.decoy(field)...)
	}
	return records
}

func (s speller) decoy(field protoreflect.FieldDescriptor) []byte {
	number := uint64(field.Number())
	switch {
	case field.Message() != nil:
		return s.delimited(number, nil)
	case wireType(field) == protowire.BytesType:
		return s.delimited(number, []byte("z"))
	default:
		return append(s.tag(number, protowire.VarintType), s.varint(1)...)
	}
}

func wireType(field protoreflect.FieldDescriptor) protowire.Type {
	switch field.Kind() {
	case protoreflect.MessageKind, protoreflect.BytesKind, protoreflect.StringKind:
		return protowire.BytesType
	default:
		return protowire.VarintType
	}
}

func (s speller) record(field protoreflect.FieldDescriptor, value protoreflect.Value) []byte {
	number := uint64(field.Number())
	var n uint64
	switch field.Kind() {
	case protoreflect.MessageKind:
		return s.delimited(number, s.message(value.Message()))
	case protoreflect.BytesKind:
		return s.delimited(number, value.Bytes())
	case protoreflect.StringKind:
		return s.delimited(number, []byte(value.String()))
	case protoreflect.BoolKind:
		n = protowire.EncodeBool(value.Bool())
		if s.oneIn(4) {
			n <<= s.dice.IntN(64)
		}
	case protoreflect.EnumKind:
		n = uint64(value.Enum())
		if s.oneIn(8) {
			// An enum has 32 bits.
			n ^= 1 << 40
		}
	case protoreflect.Uint64Kind:
		n = value.Uint()
	default:
		n = uint64(value.Int())
	}
	return append(s.tag(number, protowire.VarintType), s.varint(n)...)
}

func (s speller) delimited(number uint64, content []byte) []byte {
	return slices.Concat(s.tag(number, protowire.BytesType), s.varint(uint64(len(content))), content)
}

func (s speller) tag(number uint64, wire protowire.Type) []byte {
	return s.varint(number<<3 | uint64(wire))
}

// varint sometimes pads a number with zeros, up to the ten bytes that a varint may have.
func (s speller) varint(n uint64) []byte {
	bytes := protowire.AppendVarint(nil, n)
	if s.oneIn(8) {
		for length := s.dice.IntN(11); len(bytes) < length; bytes = append(bytes, 0) {
			bytes[len(bytes)-1] |= 0x80
		}
	}
	return bytes
}

func (s speller) anyType() protowire.Type {
	return pick(s.dice, protowire.VarintType, protowire.Fixed64Type, protowire.BytesType, protowire.StartGroupType, protowire.Fixed32Type)
}

func (s speller) anyRecord(number uint64, wire protowire.Type) []byte {
	tag := s.tag(number, wire)
	switch wire {
	case protowire.VarintType:
		return append(tag, s.varint(s.dice.Uint64N(3))...)
	case protowire.Fixed32Type:
		return protowire.AppendFixed32(tag, 1)
	case protowire.Fixed64Type:
		return protowire.AppendFixed64(tag, 1)
	case protowire.StartGroupType:
		return slices.Concat(tag, s.delimited(2, []byte("z")), s.tag(number, protowire.EndGroupType))
	default:
		return s.delimited(number, []byte("z")[:s.dice.IntN(2)])
	}
}

// malformed returns a record that a decoder either refuses or skips.
func (s speller) malformed(field protoreflect.FieldDescriptor) []byte {
	const unknown = 99
	switch s.dice.IntN(10) {
	case 0:
		// Numbers outside the range for fields. The last is 0 if it is cut to 32 bits.
		return s.anyRecord(pick[uint64](s.dice, 0, 1<<29, 1<<31, 1<<32), s.anyType())
	case 1:
		// A varint with more than 64 bits.
		return slices.Concat(s.tag(unknown, protowire.VarintType), slices.Repeat([]byte{0xff}, 9), []byte{0x7f})
	case 2:
		// A group that ends with another number.
		return append(s.tag(unknown, protowire.StartGroupType), s.tag(unknown+1, protowire.EndGroupType)...)
	}
	for {
		if wire := s.anyType(); wire != wireType(field) {
			return s.anyRecord(uint64(field.Number()), wire)
		}
	}
}
