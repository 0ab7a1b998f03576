package covey

// This file keeps a connection's list of members current, and leaves a member that cannot serve.

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"math/rand"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

const (
	checkInterval   = 10 * time.Second
	questionTimeout = 5 * time.Second
	listLife        = 10 * time.Minute // the version does not cover client addresses
	probesMax       = 16               // at a time; a later check tries other addresses
)

type cluster struct {
	given       []string
	fingerprint string
	identity    tls.Certificate
	file        string // keeps the members' addresses
	channel     *grpc.ClientConn
	resolver    *manual.Resolver

	checking   chan struct{} // has an item during a check, which owns the next four fields
	members    []string
	version    string
	freshUntil time.Time
	moves      int

	lock      sync.Mutex // protects the rest
	addresses []string   // the last one that answered comes first
	project   string     // the client's only one
	checks    int        // those that have ended
}

// loadMembers reads the file. Two clusters may have the same certificate, so its name also depends on the address.
func (c *cluster) loadMembers(config string) {
	digest := sha256.Sum256([]byte(c.given[0]))
	c.file = fmt.Sprintf("%s-%x", filepath.Join(config, "members", c.fingerprint), digest[:8])
	data, _ := os.ReadFile(c.file) // absent at the first use
	if _, list, found := strings.Cut(string(data), "\n"); found {
		c.members = strings.Fields(list)
	}
	c.addresses = unique(c.given, c.members)
}

// keepChecking runs until the program closes the connection.
func (c *cluster) keepChecking() {
	for {
		time.Sleep(checkInterval)
		if c.channel.GetState() == connectivity.Shutdown {
			return
		}
		c.check(context.Background(), false)
	}
}

func (c *cluster) state() (addresses []string, project string, checks int) {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.addresses, c.project, c.checks
}

// check turns to another member if the present one cannot serve. Calls that fail together share one check.
func (c *cluster) check(ctx context.Context, hasNoLeader bool) {
	_, _, before := c.state()
	select {
	case c.checking <- struct{}{}:
		defer func() { <-c.checking }()
	case <-ctx.Done():
		return
	}
	if _, _, checks := c.state(); checks != before {
		return
	}
	ctx = context.WithValue(ctx, singleAttempt{}, true)
	if found := c.chooseMember(ctx, hasNoLeader); found != nil {
		c.follow(ctx, found)
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	c.checks++
}

// chooseMember returns the status of a member that serves, or nil.
func (c *cluster) chooseMember(ctx context.Context, hasNoLeader bool) *ConnectionStatus {
	present := askStatus(ctx, c.channel)
	candidates, _, _ := c.state()
	if present != nil && !present.CannotServe {
		if !hasNoLeader {
			return present
		}
		candidates = candidates[1:]
	}
	if c.channel.GetState() == connectivity.Shutdown {
		return nil
	}
	address, found := c.findMember(ctx, candidates)
	if found == nil {
		return nil
	}
	c.prefer(address)
	// For a new address, gRPC dials again, and lets running calls end on their connection.
	c.moves++
	c.resolver.UpdateState(resolverState(c.moves))
	return found
}

func resolverState(moves int) resolver.State {
	return resolver.State{Addresses: []resolver.Address{{Addr: fmt.Sprint("covey-", moves)}}}
}

func (c *cluster) prefer(address string) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.addresses = unique([]string{address}, c.addresses)
}

// askStatus returns nil if the member does not answer.
func askStatus(ctx context.Context, channel *grpc.ClientConn) *ConnectionStatus {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	found, _ := NewConnectionsClient(channel).CheckConnection(ctx, &Empty{}) // nil without an answer
	return found
}

func (c *cluster) probe(ctx context.Context, address string) *ConnectionStatus {
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return c.handshake(ctx, address) }
	channel, err := grpc.DialContext(ctx, "passthrough:///covey", grpc.WithContextDialer(dial), grpc.WithInsecure())
	if err != nil {
		return nil
	}
	defer channel.Close()
	return askStatus(ctx, channel)
}

// findMember returns the first member that reports that it can serve.
func (c *cluster) findMember(ctx context.Context, addresses []string) (string, *ConnectionStatus) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		address string
		found   *ConnectionStatus
	}
	order := rand.Perm(len(addresses))
	if len(order) > probesMax {
		order = order[:probesMax]
	}
	answers := make(chan answer, len(order))
	for _, i := range order {
		go func(address string) { answers <- answer{address, c.probe(ctx, address)} }(addresses[i])
	}
	for range order {
		if one := <-answers; one.found != nil && !one.found.CannotServe {
			return one.address, one.found
		}
	}
	return "", nil
}

// follow takes the project from a member's status, and lists the members again if they have changed.
func (c *cluster) follow(ctx context.Context, found *ConnectionStatus) {
	version := found.MembersVersion
	if version != "" {
		c.lock.Lock()
		c.project = found.SoleProject
		c.lock.Unlock()
	}
	if time.Now().Before(c.freshUntil) && (version == "" || version == c.version) {
		return
	}
	members, isKnown := discover(ctx, c.channel, c.given, c.members)
	if !isKnown {
		return // the next check tries again
	}
	c.members, c.version, c.freshUntil = members, version, time.Now().Add(listLife)
	text := strings.Join(append([]string{version}, members...), "\n") + "\n"
	_ = writeFile(c.file, []byte(text), os.Rename) // a read-only directory loses the list at the program's end
	c.lock.Lock()
	defer c.lock.Unlock()
	c.addresses = unique(c.addresses[:1], c.given, members)
}

// discover returns the addresses of all members, which are none for a single server, and whether it could list them.
func discover(ctx context.Context, channel *grpc.ClientConn, given, former []string) ([]string, bool) {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	servers := NewServerClient(channel)
	if server, _ := servers.GetServer(ctx, &GetServerRequest{}); !server.GetEnvironment().GetServerClustered() {
		return nil, server.GetEnvironment() != nil
	}
	listed, err := NewClusterClient(channel).ListMembers(ctx, &ListMembersRequest{Recursion: 1})
	if err != nil {
		return nil, false
	}
	addresses := make([][]string, len(listed.Members))
	for i, member := range listed.Members {
		addresses[i] = []string{strings.TrimPrefix(member.Url, "https://")}
	}
	if internal := unique(addresses...); len(unique(internal, given)) == len(internal) {
		return internal, true
	}
	// The members may have other addresses for clients than for each other. Those of a silent one are among the former.
	var calls sync.WaitGroup
	for i, member := range listed.Members {
		calls.Add(1)
		go func(i int, name string) {
			defer calls.Done()
			server, err := servers.GetServer(ctx, &GetServerRequest{Target: name})
			if err != nil {
				addresses[i] = unique(former, addresses[i])
			} else if public := server.GetEnvironment().GetAddresses(); len(public) > 0 {
				addresses[i] = public
			}
		}(i, member.ServerName)
	}
	calls.Wait()
	return unique(addresses...), true
}
