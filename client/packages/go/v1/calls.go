package covey

// This file has what the package adds to each call: a request ID, retries, the client's project, and the end of an
// input. The receiver of its methods is nil for the local socket.

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const (
	firstRetryPause = 100 * time.Millisecond // doubles
	retries         = 6
	requestIDLife   = 9 * time.Minute // the cluster remembers a request ID for ten minutes

	waitInstanceSeconds = 300 // without timeout_seconds
)

// singleAttempt is the key of a context whose calls are not repeated.
type singleAttempt struct{}

// optionsOf takes a path such as "/covey.v1.Server/GetServer", and returns nil for a method of another API.
func optionsOf(path string) *Rpc {
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(path, "/"), "/", "."))
	method, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil {
		return nil
	}
	options, _ := proto.GetExtension(method.Options(), E_Rpc).(*Rpc)
	return options
}

// withProject returns the request, or a copy that names the client's only project. Public images stay those of the
// project "default".
func (c *cluster) withProject(path string, request interface{}) interface{} {
	message, known := request.(proto.Message)
	if c == nil || !known || !message.ProtoReflect().IsValid() {
		return request
	}
	_, project, _ := c.state()
	fields := message.ProtoReflect().Descriptor().Fields()
	field, all := fields.ByName("project"), fields.ByName("all_projects")
	isSet := message.ProtoReflect().Has
	if project == "" || field == nil || isSet(field) || all != nil && isSet(all) {
		return request
	}
	if scope := optionsOf(path).GetScope(); scope != Scope_SCOPE_PROJECT && scope != Scope_SCOPE_ROWS {
		return request
	}
	message = proto.Clone(message)
	message.ProtoReflect().Set(field, protoreflect.ValueOfString(project))
	return message
}

func (c *cluster) openStream(ctx context.Context, description *grpc.StreamDesc, channel *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, description, channel, method, options...)
	if err != nil || c == nil {
		return stream, err
	}
	return &clusterStream{ClientStream: stream, cluster: c, path: method}, nil
}

// clusterStream names the project in its first message, and has the member checked after a loss.
type clusterStream struct {
	grpc.ClientStream
	cluster *cluster
	path    string
	begun   bool
}

func (s *clusterStream) SendMsg(request interface{}) error {
	if !s.begun {
		request, s.begun = s.cluster.withProject(s.path, request), true
	}
	return s.ClientStream.SendMsg(request)
}

func (s *clusterStream) RecvMsg(response interface{}) error {
	err := s.ClientStream.RecvMsg(response)
	if status.Code(err) == codes.Unavailable {
		go s.cluster.check(context.Background(), hadNoLeader(status.Convert(err)))
	}
	return err
}

// markEnd lets the server tell a complete upload or input from one that broke off.
func markEnd(ctx context.Context, description *grpc.StreamDesc, channel *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, description, channel, method, options...)
	if err != nil || !description.ClientStreams {
		return stream, err
	}
	return &markedStream{ClientStream: stream, ctx: ctx}, nil
}

// markedStream promises a final message in the first one, and sends it at CloseSend.
type markedStream struct {
	grpc.ClientStream
	ctx   context.Context
	begun bool
	last  protoreflect.Message         // the final message, while it is owed
	final protoreflect.FieldDescriptor // the field that marks it
}

func (s *markedStream) SendMsg(request interface{}) error {
	message, known := request.(proto.Message)
	if !known {
		return s.ClientStream.SendMsg(request)
	}
	fields := message.ProtoReflect().Descriptor().Fields()
	if promise := fields.ByName("explicit_end"); promise != nil && !s.begun && message.ProtoReflect().IsValid() {
		if s.final = fields.ByName("end"); s.final == nil {
			s.final = fields.ByName("close_stdin")
		}
		s.last = message.ProtoReflect().New()
		s.last.Set(s.final, protoreflect.ValueOfBool(true))
		message = proto.Clone(message) // the program's message stays as it is
		message.ProtoReflect().Set(promise, protoreflect.ValueOfBool(true))
	}
	s.begun = true
	if s.last != nil && message.ProtoReflect().Get(s.final).Bool() {
		s.last = nil
	}
	return s.ClientStream.SendMsg(message)
}

// CloseSend confirms nothing after a cancellation, which gRPC may not have acted on yet.
func (s *markedStream) CloseSend() error {
	if s.last != nil && s.ctx.Err() == nil {
		_ = s.ClientStream.SendMsg(s.last.Interface()) // RecvMsg returns the reason
	}
	s.last = nil
	return s.ClientStream.CloseSend()
}

// wasLost includes the calls that a stopping daemon has not begun, which gRPC cancels without a reason.
func wasLost(result *status.Status) bool {
	wasDropped := result.Code() == codes.Canceled && (result.Message() == "" || result.Message() == "CANCELLED")
	return wasDropped || result.Code() == codes.Unavailable || result.Code() == codes.Unknown
}

// hadNoLeader means that the member has carried out nothing.
func hadNoLeader(result *status.Status) bool {
	for _, detail := range result.Details() {
		if info, is := detail.(*errdetails.ErrorInfo); is && info.Reason == "NO_LEADER" {
			return result.Code() == codes.Unavailable
		}
	}
	return false
}

// withTimeLeft returns the request, or for a wait a copy whose timeout is the time that is left.
func withTimeLeft(request interface{}, elapsed time.Duration) interface{} {
	switch wait := request.(type) {
	case *WaitInstanceRequest:
		if wait != nil && wait.TimeoutSeconds >= 0 {
			wait = proto.Clone(wait).(*WaitInstanceRequest)
			if wait.TimeoutSeconds == 0 {
				wait.TimeoutSeconds = waitInstanceSeconds
			}
			if wait.TimeoutSeconds -= int64(elapsed.Seconds()); wait.TimeoutSeconds < 1 {
				wait.TimeoutSeconds = 1
			}
			return wait
		}
	case *WaitOperationRequest:
		if seconds, err := strconv.ParseFloat(wait.GetTimeout(), 64); err == nil && seconds >= 0 {
			wait = proto.Clone(wait).(*WaitOperationRequest)
			wait.Timeout = fmt.Sprintf("%.3f", math.Max(seconds-elapsed.Seconds(), 0))
			return wait
		}
	}
	return request
}

// concerns tells whether the request sets the field of the change.
func concerns(change *ChangedResult, request interface{}) bool {
	known, is := request.(proto.Message)
	if !is {
		return false
	}
	message, names := known.ProtoReflect(), strings.Split(change.Field, ".")
	for _, name := range names[:len(names)-1] {
		message = message.Get(message.Descriptor().Fields().ByTextName(name)).Message()
	}
	field := message.Descriptor().Fields().ByTextName(names[len(names)-1])
	return message.Has(field) && (change.Value == "" || message.Get(field).String() == change.Value)
}

// release returns 1002 for "1.2.3", and 0 for a server that does not tell its version.
func release(version string) int {
	var major, minor int
	_, _ = fmt.Sscanf(version, "%d.%d", &major, &minor)
	return major*1000 + minor
}

// checkVersion refuses a request for which the server would give another result. The server hides its version from an
// untrusted client, and refuses that client's request itself.
func checkVersion(ctx context.Context, channel *grpc.ClientConn, declared *Rpc, request interface{}) error {
	for _, change := range declared.GetChanged() {
		if !concerns(change, request) {
			continue
		}
		server, err := NewServerClient(channel).GetServer(ctx, &GetServerRequest{WithCoveyVersion: true})
		if err != nil {
			return err
		}
		if server.Auth == "trusted" && release(server.GetEnvironment().GetCoveyVersion()) < release(change.Since) {
			return status.Errorf(codes.FailedPrecondition,
				"The server's version of covey %s, so upgrade all members to %s first", change.Earlier, change.Since)
		}
	}
	return nil
}

// retry gives all attempts one request ID, so the cluster applies a write only once.
func (c *cluster) retry(ctx context.Context, method string, request, response interface{}, channel *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if ctx.Value(singleAttempt{}) != nil {
		return invoke(ctx, method, request, response, channel, options...)
	}
	declared := optionsOf(method)
	if err := checkVersion(ctx, channel, declared, request); err != nil {
		return err
	}
	isRepeatable := !declared.GetWrite() || declared.GetRoute() == Route_ROUTE_LEADER || declared.GetPassesRequestId()
	if !isRepeatable { // a read finds a working member for its only attempt
		if _, err := NewServerClient(channel).ListVersions(ctx, &ListVersionsRequest{}); err != nil {
			return err
		}
	}
	if sent, _ := metadata.FromOutgoingContext(ctx); len(sent.Get("covey-request-id")) == 0 {
		id := make([]byte, 16)
		if _, err := rand.Read(id); err != nil {
			return err
		}
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // a random UUID
		text := fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
		ctx = metadata.AppendToOutgoingContext(ctx, "covey-request-id", text)
	}
	began, sent := time.Now(), request
	for attempt := 0; ; attempt++ {
		err := invoke(ctx, method, c.withProject(method, sent), response, channel, options...)
		result := status.Convert(err)
		if !wasLost(result) {
			return err
		}
		if c != nil {
			c.check(ctx, hadNoLeader(result))
		}
		if !(isRepeatable || hadNoLeader(result)) || attempt == retries || time.Since(began) > requestIDLife {
			return err
		}
		select {
		case <-time.After(firstRetryPause << attempt):
			sent = withTimeLeft(request, time.Since(began))
		case <-ctx.Done():
			return err
		}
	}
}
