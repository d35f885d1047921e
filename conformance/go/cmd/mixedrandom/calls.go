package main

import (
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// methods has the path of the unary method for each type of request.
var methods = func() map[protoreflect.MessageDescriptor]string {
	paths := map[protoreflect.MessageDescriptor]string{}
	services := pb.File_rpc_proto.Services()
	for i := range services.Len() {
		service := services.Get(i)
		for j := range service.Methods().Len() {
			if method := service.Methods().Get(j); !method.IsStreamingServer() {
				paths[method.Input()] = fmt.Sprintf("/%s/%s", service.FullName(), method.Name())
			}
		}
	}
	return paths
}()

// rawCodec passes messages as bytes, so that the test chooses their spelling.
type rawCodec struct{}

func (rawCodec) Name() string                  { return "proto" }
func (rawCodec) Marshal(v any) ([]byte, error) { return v.([]byte), nil }

func (rawCodec) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = slices.Clone(data)
	return nil
}

// as adds a user's token to a context, and limits its time.
func (c *cluster) as(ctx context.Context, user string) (context.Context, context.CancelFunc) {
	if token, ok := c.tokens.Load(user); ok {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token.(string))
	}
	return context.WithTimeout(ctx, patience)
}

// call sends the bytes of a request, and returns those of the response. If the user's token is missing or too old, the
// request fails, and the user logs in for the next one.
func (c *cluster) call(ctx context.Context, m *member, user string, request proto.Message, spelled []byte) (response []byte, err error) {
	callCtx, cancel := c.as(ctx, user)
	defer cancel()
	method := methods[request.ProtoReflect().Descriptor()]
	err = m.conn.Invoke(callCtx, method, spelled, &response, grpc.ForceCodec(rawCodec{}))
	if needsLogin(err) {
		c.logIn(ctx, m, user)
	}
	return response, err
}

func needsLogin(err error) bool {
	return slices.Contains([]error{rpctypes.ErrUserEmpty, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision}, rpctypes.Error(err))
}

func (c *cluster) logIn(ctx context.Context, m *member, user string) {
	if !slices.Contains(c.founders, m) {
		// A learner serves no logins.
		m = c.founders[0]
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var raw []byte
	var response pb.AuthenticateResponse
	request := plain(&pb.AuthenticateRequest{Name: user, Password: password})
	err := m.conn.Invoke(ctx, pb.Auth_Authenticate_FullMethodName, request, &raw, grpc.ForceCodec(rawCodec{}))
	if err == nil && proto.Unmarshal(raw, &response) == nil {
		c.tokens.Store(user, response.Token)
	} else {
		c.tokens.Delete(user)
	}
}

// withLogins repeats a call that fails for its token. Other clients may revoke each new token before it is used.
func withLogins(call func() ([]byte, error)) (response []byte, err error) {
	for range 20 {
		if response, err = call(); !needsLogin(err) {
			break
		}
	}
	return response, err
}

// askRaw sends root's request that changes nothing.
func (c *cluster) askRaw(m *member, request proto.Message) ([]byte, error) {
	return withLogins(func() ([]byte, error) { return c.call(context.Background(), m, root, request, plain(request)) })
}

func (c *cluster) ask(m *member, request, response proto.Message) error {
	raw, err := c.askRaw(m, request)
	if err != nil {
		return fmt.Errorf("%s at %v: %w", proto.MessageName(request).Name(), m, err)
	}
	return proto.Unmarshal(raw, response)
}

// isRefusal says whether an error promises that the request had no effect. A timeout does not.
func isRefusal(err error) bool {
	return !slices.Contains([]codes.Code{codes.OK, codes.Unknown, codes.Unavailable, codes.DeadlineExceeded, codes.Canceled}, status.Code(err))
}
