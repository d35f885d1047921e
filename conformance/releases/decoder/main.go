// Command decoder prints what the generated decoders of one release of etcd read from messages.
//
// Each line of the input has the full name of a message, a space, and the message in hexadecimal. Each line of the output is
// JSON: a string with the decoder's error, or an object with the fields under their numbers. Bytes and strings are
// hexadecimal, and all else is an unsigned number. Zero values are left out, except in a oneof. So a field of bytes that is
// empty but not nil appears as "". Unknown fields appear under "unknown".
package main

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"

	// This package is the only one that has the messages of all releases. It calls their own decoders.
	"github.com/golang/protobuf/proto"
	_ "go.etcd.io/etcd/api/v3/etcdserverpb"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

const lineBytesMax = 16 << 20

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineBytesMax)
	out := bufio.NewWriter(os.Stdout)
	encoder := json.NewEncoder(out)
	for lines.Scan() {
		name, digits, _ := strings.Cut(lines.Text(), " ")
		data, err := hex.DecodeString(digits)
		if err != nil {
			return err
		}
		pointer := proto.MessageType(name)
		if pointer == nil {
			return fmt.Errorf("this release has no message %s", name)
		}
		if err := encoder.Encode(decode(pointer.Elem(), data)); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return out.Flush()
}

func decode(kind reflect.Type, data []byte) any {
	message := reflect.New(kind)
	if err := proto.Unmarshal(data, message.Interface().(proto.Message)); err != nil {
		return err.Error()
	}
	return describe(message)
}

func describe(value reflect.Value) any {
	switch value.Kind() {
	case reflect.Pointer:
		return describeFields(value.Elem())
	case reflect.String:
		return hex.EncodeToString([]byte(value.String()))
	case reflect.Bool:
		if value.Bool() {
			return 1
		}
		return 0
	case reflect.Int32, reflect.Int64:
		return uint64(value.Int())
	case reflect.Slice:
		if value.Type().Elem().Kind() == reflect.Uint8 {
			return hex.EncodeToString(value.Bytes())
		}
		list := make([]any, value.Len())
		for i := range list {
			list[i] = describe(value.Index(i))
		}
		return list
	default:
		return value.Uint()
	}
}

func describeFields(message reflect.Value) map[string]any {
	fields := map[string]any{}
	for i := 0; i < message.NumField(); i++ {
		field, value := message.Type().Field(i), message.Field(i)
		switch {
		case value.IsZero():
		case field.Name == "XXX_unrecognized" || field.Name == "unknownFields":
			fields["unknown"] = describe(value)
		case field.Tag.Get("protobuf_oneof") != "":
			member := value.Elem().Elem()
			fields[number(member.Type().Field(0))] = describe(member.Field(0))
		case field.Tag.Get("protobuf") != "":
			fields[number(field)] = describe(value)
		}
	}
	return fields
}

// number returns the number of a field, from a tag such as `protobuf:"bytes,1,opt,name=key"`.
func number(field reflect.StructField) string {
	return strings.Split(field.Tag.Get("protobuf"), ",")[1]
}
