// Collector runs OpenTelemetry's OTLP receiver, and prints each batch of spans that it gets as one line of JSON.
// It refuses the first batches as -refuse says, and ends when its standard input is closed.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/config/confignet"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	nometrics "go.opentelemetry.io/otel/metric/noop"
	notraces "go.opentelemetry.io/otel/trace/noop"
	"go.uber.org/zap"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

type batch struct {
	// Millis is the time of arrival, counted from the start of this program.
	Millis   int64  `json:"millis"`
	Accepted bool   `json:"accepted"`
	Spans    []span `json:"spans"`
}

type span struct {
	Resource   map[string]any `json:"resource"`
	Scope      string         `json:"scope"`
	Name       string         `json:"name"`
	Kind       string         `json:"kind"`
	Status     string         `json:"status"`
	Trace      string         `json:"trace"`
	ID         string         `json:"id"`
	Parent     string         `json:"parent"`
	Attributes map[string]any `json:"attributes"`
	Events     []string       `json:"events"`
}

// printer is the consumer to which the receiver passes what it has decoded.
type printer struct {
	begun    time.Time
	mu       sync.Mutex
	refusals []error
}

func (p *printer) consume(_ context.Context, traces ptrace.Traces) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var refusal error
	if len(p.refusals) > 0 {
		refusal, p.refusals = p.refusals[0], p.refusals[1:]
	}
	check(json.NewEncoder(os.Stdout).Encode(batch{time.Since(p.begun).Milliseconds(), refusal == nil, flatten(traces)}))
	return refusal
}

// addRefusal reads a gRPC code, which may be followed by a colon and the delay for a RetryInfo.
func (p *printer) addRefusal(text string) error {
	number, pause, hasPause := strings.Cut(text, ":")
	code, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return err
	}
	refusal := status.New(codes.Code(code), "refused for the test")
	if hasPause {
		delay, err := time.ParseDuration(pause)
		if err != nil {
			return err
		}
		// The exporter must find the RetryInfo among other details.
		refusal, err = refusal.WithDetails(&errdetails.ErrorInfo{Reason: "BUSY"}, &errdetails.RetryInfo{RetryDelay: durationpb.New(delay)})
		if err != nil {
			return err
		}
	}
	p.refusals = append(p.refusals, refusal.Err())
	return nil
}

func flatten(traces ptrace.Traces) []span {
	var all []span
	for _, resource := range traces.ResourceSpans().All() {
		for _, scope := range resource.ScopeSpans().All() {
			for _, it := range scope.Spans().All() {
				var events []string
				for _, event := range it.Events().All() {
					events = append(events, event.Name())
				}
				all = append(all, span{
					Resource:   resource.Resource().Attributes().AsRaw(),
					Scope:      scope.Scope().Name(),
					Name:       it.Name(),
					Kind:       it.Kind().String(),
					Status:     it.Status().Code().String(),
					Trace:      it.TraceID().String(),
					ID:         it.SpanID().String(),
					Parent:     it.ParentSpanID().String(),
					Attributes: it.Attributes().AsRaw(),
					Events:     events,
				})
			}
		}
	}
	return all
}

// host is a collector without extensions.
type host struct{}

func (host) GetExtensions() map[component.ID]component.Component { return nil }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	out := &printer{begun: time.Now()}
	listen := flag.String("listen", "", "host:port, or unix:// and a path")
	flag.Func("refuse", "`CODE[:DELAY]` for the next batch; may be repeated", out.addRefusal)
	flag.Parse()
	if *listen == "" {
		log.Fatal("-listen is required")
	}

	factory := otlpreceiver.NewFactory()
	config := factory.CreateDefaultConfig().(*otlpreceiver.Config)
	address := &config.Protocols.GRPC.GetOrInsertDefault().NetAddr
	address.Endpoint = *listen
	if path, isUnix := strings.CutPrefix(*listen, "unix://"); isUnix {
		address.Transport, address.Endpoint = confignet.TransportTypeUnix, path
	}
	settings := receiver.Settings{
		ID: component.NewID(factory.Type()),
		TelemetrySettings: component.TelemetrySettings{
			Logger:         zap.NewNop(),
			TracerProvider: notraces.NewTracerProvider(),
			MeterProvider:  nometrics.NewMeterProvider(),
		},
	}
	next, err := consumer.NewTraces(out.consume)
	check(err)
	ctx := context.Background()
	running, err := factory.CreateTraces(ctx, settings, config, next)
	check(err)
	check(running.Start(ctx, host{}))
	_, err = os.Stdout.WriteString("listening\n")
	check(err)
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
	check(running.Shutdown(ctx))
}
