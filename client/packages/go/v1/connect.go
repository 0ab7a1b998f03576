// Package covey has the gRPC API of covey, and Connect, which opens a connection to a server or a cluster.
package covey

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"gopkg.in/yaml.v3"
)

const (
	connectTimeout   = 3 * time.Second // for each address
	reconnectTimeout = 5 * time.Minute // for all addresses
	discoveryTimeout = 5 * time.Second
	enrollTimeout    = 30 * time.Second
	firstRetryPause  = 100 * time.Millisecond // doubles
	retries          = 6
	requestIDLife    = 9 * time.Minute // the cluster remembers a request ID for ten minutes
)

// ConnectOptions selects a server. The zero value selects the current remote of the covey command.
type ConnectOptions struct {
	// Remote names a remote of the covey command. "local" is the local socket.
	Remote string
	// Token is a token from `covey config trust add`. Connect makes the cluster that issued it trust this user's client
	// certificate. The token can be passed again afterwards. A refused token gives codes.PermissionDenied.
	Token string
}

// Connect opens a connection that moves to another member when its member is lost, and repeats unary calls there. A
// stream ends with codes.Unavailable. The context limits only Connect itself.
func Connect(ctx context.Context, options ConnectOptions) (*grpc.ClientConn, error) {
	if options.Remote != "" && options.Token != "" {
		return nil, errors.New("pass a remote or a token, not both")
	}
	config := configDirectory()
	var target *cluster
	var err error
	if options.Token != "" {
		target, err = readToken(options.Token)
	} else {
		target, err = readRemote(config, options.Remote)
	}
	if err != nil {
		return nil, err
	}
	if target != nil {
		return target.connect(ctx, config, strings.TrimSpace(options.Token))
	}
	path := filepath.Join(environment("COVEY_DIR", "/var/lib/covey"), "grpc.socket")
	return openChannel(ctx, func(ctx context.Context, _ string) (net.Conn, error) {
		connection, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, "unix", path)
		if err != nil {
			return nil, fmt.Errorf("cannot connect to %s: %w", path, err)
		}
		return connection, nil
	})
}

func environment(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

func configDirectory() string {
	home, _ := os.UserHomeDir() // without one, the variables must name the directory
	base := environment("XDG_CONFIG_HOME", filepath.Join(home, ".config"))
	return environment("COVEY_CONF", filepath.Join(base, "covey"))
}

type cluster struct {
	fingerprint string
	identity    tls.Certificate
	lock        sync.Mutex
	addresses   []string // under lock; the last one that answered comes first
}

func readToken(token string) (*cluster, error) {
	var fields struct {
		ClientName  string `json:"client_name"`
		Addresses   []string
		Fingerprint string
	}
	data, err := base64.StdEncoding.DecodeString(strings.TrimSpace(token))
	if err == nil && json.Unmarshal(data, &fields) == nil && fields.ClientName != "" {
		if sum, err := hex.DecodeString(fields.Fingerprint); err == nil && len(sum) == sha256.Size {
			return &cluster{addresses: fields.Addresses, fingerprint: hex.EncodeToString(sum)}, nil
		}
	}
	return nil, errors.New("the token is not one that `covey config trust add` printed")
}

// readRemote returns nil for the local socket.
func readRemote(config, name string) (*cluster, error) {
	var settings struct {
		Current string `yaml:"default-remote"`
		Remotes map[string]struct {
			Addr, Protocol string
			AuthType       string `yaml:"auth_type"`
		}
	}
	path := filepath.Join(config, "config.yml")
	data, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	if err := yaml.Unmarshal(data, &settings); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if name == "" {
		name = settings.Current
	}
	if name == "" || name == "local" {
		return nil, nil
	}
	remote, found := settings.Remotes[name]
	if !found {
		return nil, fmt.Errorf("the remote %q does not exist in %s", name, path)
	}
	if remote.Protocol != "grpc" || remote.AuthType == "oidc" {
		return nil, fmt.Errorf("the remote %q must be a covey server that trusts a client certificate", name)
	}
	der, err := readPEM(filepath.Join(config, "servercerts", name+".crt"))
	if err != nil {
		return nil, err
	}
	return &cluster{addresses: []string{remote.Addr}, fingerprint: fmt.Sprintf("%x", sha256.Sum256(der))}, nil
}

func (c *cluster) connect(ctx context.Context, config, token string) (*grpc.ClientConn, error) {
	given, cache := c.addresses, filepath.Join(config, "members", c.fingerprint)
	cached, _ := os.ReadFile(cache) // absent at first
	c.addresses = unique(given, strings.Fields(string(cached)))
	var err error
	if c.identity, err = loadIdentity(config); err != nil {
		return nil, err
	}
	channel, err := openChannel(ctx, c.dial)
	if err != nil {
		return nil, err
	}
	if err := enroll(ctx, channel, config, token); err != nil {
		channel.Close()
		return nil, err
	}
	if members := discover(ctx, channel, given); len(members) > 0 {
		_ = writeFile(cache, []byte(strings.Join(members, "\n")+"\n"), os.Rename) // a read-only directory loses the cache
		c.lock.Lock()
		defer c.lock.Unlock()
		c.addresses = unique(c.addresses[:1], given, members)
	}
	return channel, nil
}

func unique(lists ...[]string) (all []string) {
	seen := map[string]bool{}
	for _, list := range lists {
		for _, item := range list {
			if !seen[item] {
				seen[item], all = true, append(all, item)
			}
		}
	}
	return all
}

// dial connects to the first member that presents the pinned certificate.
func (c *cluster) dial(ctx context.Context, _ string) (net.Conn, error) {
	c.lock.Lock()
	addresses := c.addresses
	c.lock.Unlock()
	var failures []string
	for _, address := range addresses {
		connection, err := c.handshake(ctx, address)
		if err == nil {
			c.lock.Lock()
			defer c.lock.Unlock()
			c.addresses = unique([]string{address}, c.addresses)
			return connection, nil
		}
		failures = append(failures, fmt.Sprintf("%s: %v", address, err))
	}
	return nil, errors.New("no member is reachable: " + strings.Join(failures, "; "))
}

// handshake sends no server name, to which a member might answer with its certificate from ACME.
func (c *cluster) handshake(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	plain, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	connection := tls.Client(plain, &tls.Config{
		MinVersion:           tls.VersionTLS13,
		NextProtos:           []string{"h2"},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.identity, nil },
		InsecureSkipVerify:   true, // the fingerprint replaces the checks of issuer and name
		VerifyConnection: func(state tls.ConnectionState) error {
			if fmt.Sprintf("%x", sha256.Sum256(state.PeerCertificates[0].Raw)) != c.fingerprint {
				return errors.New("its certificate is not the cluster's")
			}
			return nil
		},
	})
	if err := connection.HandshakeContext(ctx); err != nil {
		plain.Close()
		return nil, err
	}
	return connection, nil
}

func openChannel(ctx context.Context, dial func(context.Context, string) (net.Conn, error)) (*grpc.ClientConn, error) {
	probe, err := dial(ctx, "") // gRPC would report a failure only at the first call
	if err != nil {
		return nil, err
	}
	probe.Close()
	return grpc.DialContext(ctx, "passthrough:///covey",
		grpc.WithContextDialer(dial),
		grpc.WithInsecure(), // the dialer does TLS, so that it can try the next member after a failed handshake
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: firstRetryPause, Multiplier: 2, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: reconnectTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithUnaryInterceptor(retry),
		grpc.WithStreamInterceptor(markEnd))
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

// retry gives all attempts one request ID, so the cluster applies a write only once.
func retry(ctx context.Context, method string, request, response interface{}, channel *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if sent, _ := metadata.FromOutgoingContext(ctx); len(sent.Get("covey-request-id")) == 0 {
		id := make([]byte, 16)
		if _, err := rand.Read(id); err != nil {
			return err
		}
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // a random UUID
		text := fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
		ctx = metadata.AppendToOutgoingContext(ctx, "covey-request-id", text)
	}
	began := time.Now()
	for attempt := 0; ; attempt++ {
		err := invoke(ctx, method, request, response, channel, options...)
		if !wasLost(status.Convert(err)) || attempt == retries || time.Since(began) > requestIDLife {
			return err
		}
		select {
		case <-time.After(firstRetryPause << attempt):
		case <-ctx.Done():
			return err
		}
	}
}

func enroll(ctx context.Context, channel *grpc.ClientConn, config, token string) error {
	ctx, cancel := context.WithTimeout(ctx, enrollTimeout)
	defer cancel()
	server, err := NewServerClient(channel).GetServer(ctx, &GetServerRequest{})
	if err != nil || server.Auth == "trusted" {
		return err
	}
	if token == "" {
		return fmt.Errorf("the server does not trust %s", filepath.Join(config, "client.crt"))
	}
	request := &CreateCertificateRequest{Type: "client", TrustToken: token}
	_, err = NewCertificatesClient(channel).CreateCertificate(ctx, request)
	refusal := status.Convert(err)
	if refusal.Code() == codes.PermissionDenied || refusal.Code() == codes.FailedPrecondition {
		return status.Errorf(codes.PermissionDenied, "the cluster has refused the token (%s); a token works for one client "+
			"and may expire, so get a new one with `covey config trust add`", refusal.Message())
	}
	return err
}

// discover returns the addresses of all members; none for a single server, or if the cluster cannot list them now.
func discover(ctx context.Context, channel *grpc.ClientConn, given []string) []string {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	servers := NewServerClient(channel)
	if server, _ := servers.GetServer(ctx, &GetServerRequest{}); !server.GetEnvironment().GetServerClustered() {
		return nil
	}
	listed, err := NewClusterClient(channel).ListMembers(ctx, &ListMembersRequest{Recursion: 1})
	if err != nil {
		return nil
	}
	addresses := make([][]string, len(listed.Members))
	for i, member := range listed.Members {
		addresses[i] = []string{strings.TrimPrefix(member.Url, "https://")}
	}
	if internal := unique(addresses...); len(unique(internal, given)) == len(internal) {
		return internal
	}
	// The members may have other addresses for clients than for each other.
	var calls sync.WaitGroup
	for i, member := range listed.Members {
		calls.Add(1)
		go func(i int, name string) {
			defer calls.Done()
			server, _ := servers.GetServer(ctx, &GetServerRequest{Target: name})
			if public := server.GetEnvironment().GetAddresses(); len(public) > 0 {
				addresses[i] = public
			}
		}(i, member.ServerName)
	}
	calls.Wait()
	return unique(addresses...)
}

func readPEM(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(data)
	if block == nil {
		return nil, fmt.Errorf("%s is not a PEM file", path)
	}
	return block.Bytes, nil
}

// writeFile writes a private file atomically. With os.Link as publish, an existing file stays.
func writeFile(path string, data []byte, publish func(from, to string) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Dir(path), ".new")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if _, err := file.Write(data); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	if err := publish(file.Name(), path); !os.IsExist(err) {
		return err
	}
	return nil
}

// loadIdentity returns the key and the certificate of the covey command, which are created if they are missing.
func loadIdentity(config string) (tls.Certificate, error) {
	path, keyPath := filepath.Join(config, "client.crt"), filepath.Join(config, "client.key")
	if _, err := os.Stat(path); os.IsNotExist(err) {
		if err := createKey(keyPath); err != nil {
			return tls.Certificate{}, err
		}
		if err := createCertificate(path, keyPath); err != nil {
			return tls.Certificate{}, err
		}
	}
	return tls.LoadX509KeyPair(path, keyPath)
}

func createKey(path string) error {
	key, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return writeFile(path, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), os.Link)
}

// createCertificate reads the key from its file, because another process may have been the first to create it.
func createCertificate(path, keyPath string) error {
	der, err := readPEM(keyPath)
	if err != nil {
		return err
	}
	parsed, _ := x509.ParsePKCS8PrivateKey(der)
	key, usable := parsed.(*ecdsa.PrivateKey)
	if !usable {
		return fmt.Errorf("%s is missing, and cannot be created for the key in %s", path, keyPath)
	}
	start := time.Now().Add(-time.Hour)
	template := &x509.Certificate{SerialNumber: big.NewInt(start.UnixNano()), NotBefore: start,
		NotAfter: start.AddDate(10, 0, 0), Subject: pkix.Name{CommonName: "covey client"}}
	if der, err = x509.CreateCertificate(rand.Reader, template, template, key.Public(), key); err != nil {
		return err
	}
	return writeFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), os.Link)
}
