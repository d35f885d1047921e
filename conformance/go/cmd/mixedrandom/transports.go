package main

// This file sends requests as gRPC or as JSON. Both return messages and gRPC's errors, so that their answers compare.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// transport reaches a server. A method is named by its path in gRPC.
type transport interface {
	call(ctx context.Context, token, method string, request proto.Message) (proto.Message, error)
	open(ctx context.Context, token, method string) (stream, error)
}

type stream interface {
	// send does not wait for a response. If the stream has ended, receive reports why.
	send(requests ...proto.Message)
	closeSend()
	// receive returns io.EOF after the last response.
	receive() (proto.Message, error)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func describeMethod(method string) protoreflect.MethodDescriptor {
	name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
	return must(protoregistry.GlobalFiles.FindDescriptorByName(name)).(protoreflect.MethodDescriptor)
}

func newResponse(method string) proto.Message {
	return must(protoregistry.GlobalTypes.FindMessageByName(describeMethod(method).Output().FullName())).New().Interface()
}

type grpcTransport struct{ conn *grpc.ClientConn }

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

func (t grpcTransport) call(ctx context.Context, token, method string, request proto.Message) (proto.Message, error) {
	response := newResponse(method)
	return response, t.conn.Invoke(withToken(ctx, token), method, request, response)
}

func (t grpcTransport) open(ctx context.Context, token, method string) (stream, error) {
	opened, err := t.conn.NewStream(withToken(ctx, token), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	return grpcStream{opened, method}, err
}

type grpcStream struct {
	grpc.ClientStream
	method string
}

func (s grpcStream) send(requests ...proto.Message) {
	for _, request := range requests {
		_ = s.SendMsg(request)
	}
}

func (s grpcStream) closeSend() { _ = s.CloseSend() }

func (s grpcStream) receive() (proto.Message, error) {
	response := newResponse(s.method)
	return response, s.RecvMsg(response)
}

// jsonTransport uses the JSON gateway at an address, over HTTP/1.1.
type jsonTransport struct{ addr string }

// jsonStatus is an error of the gateway.
type jsonStatus struct {
	Code    codes.Code
	Message string
}

func (s jsonStatus) err() error { return status.Error(s.Code, s.Message) }

func (t jsonTransport) post(ctx context.Context, token, method string, body io.Reader) (*http.Response, error) {
	rule := proto.GetExtension(describeMethod(method).Options(), annotations.E_Http).(*annotations.HttpRule)
	request := must(http.NewRequestWithContext(ctx, http.MethodPost, "http://"+t.addr+rule.GetPost(), body))
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	request.Close = describeMethod(method).IsStreamingClient()
	return http.DefaultClient.Do(request)
}

func (t jsonTransport) call(ctx context.Context, token, method string, request proto.Message) (proto.Message, error) {
	answer, err := t.post(ctx, token, method, bytes.NewReader(must(protojson.Marshal(request))))
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode != http.StatusOK {
		var failure jsonStatus
		if json.Unmarshal(text, &failure) != nil || failure.Code == codes.OK {
			return nil, fmt.Errorf("%s: %s", answer.Status, text)
		}
		return nil, failure.err()
	}
	response := newResponse(method)
	return response, protojson.Unmarshal(text, response)
}

func (t jsonTransport) open(ctx context.Context, token, method string) (stream, error) {
	body, requests := io.Pipe()
	context.AfterFunc(ctx, func() { body.CloseWithError(ctx.Err()) })
	// The head of the response comes only with the first message.
	responses := sync.OnceValues(func() (*json.Decoder, error) {
		answer, err := t.post(ctx, token, method, body)
		if err != nil {
			return nil, err
		}
		return json.NewDecoder(answer.Body), nil
	})
	go responses()
	return jsonStream{method, requests, responses}, nil
}

type jsonStream struct {
	method    string
	requests  *io.PipeWriter
	responses func() (*json.Decoder, error)
}

func (s jsonStream) send(requests ...proto.Message) {
	var text []byte
	for _, request := range requests {
		text = append(text, must(protojson.Marshal(request))...)
	}
	_, _ = s.requests.Write(text)
}

func (s jsonStream) closeSend() { s.requests.Close() }

func (s jsonStream) receive() (proto.Message, error) {
	var line struct {
		Result json.RawMessage
		Error  *jsonStatus
	}
	decoder, err := s.responses()
	if err == nil {
		err = decoder.Decode(&line)
	}
	switch {
	case err != nil:
		return nil, err
	case line.Error != nil:
		return nil, line.Error.err()
	}
	response := newResponse(s.method)
	return response, protojson.Unmarshal(line.Result, response)
}
