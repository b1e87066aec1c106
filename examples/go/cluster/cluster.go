// Package cluster is what the examples share: a connection that moves on when its member fails.
//
// etcd's client reconnects by itself, but stays with a member that is cut off from the others, and is slow to leave
// one that hangs.
package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

var endpoints = strings.Split(cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:2379"), ",")

// Connection uses one member at a time, for one goroutine. The zero value is ready to use.
type Connection struct {
	client *clientv3.Client
	member int
}

// Call runs send, and runs it again on the next member whenever one fails, until ctx ends.
func (c *Connection) Call(ctx context.Context, send func(*clientv3.Client) error) error {
	for ctx.Err() == nil {
		err := c.connect()
		if err == nil {
			done, stop := context.WithCancel(context.Background())
			go closeOnFailure(done, c.client)
			err = send(c.client)
			stop()
			if err == nil || c.client.Ctx().Err() == nil && !isUnavailable(err) {
				return err
			}
		}
		log.Printf("leaving %s: %v", endpoints[c.member], err)
		if c.client != nil {
			c.client.Close()
		}
		// Even with a single address, a new connection lets a load balancer choose another member.
		c.client, c.member = nil, (c.member+1)%len(endpoints)
		time.Sleep(time.Second / time.Duration(2*len(endpoints)))
	}
	return context.Cause(ctx)
}

// Once returns the context for one write, which then takes effect once however often it is sent. Its timeout is well
// within the three minutes for which Quorate remembers a request id. etcd ignores the id.
func Once(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(metadata.AppendToOutgoingContext(ctx, "quorate-request-id", rand.Text()), 30*time.Second)
}

func (c *Connection) connect() (err error) {
	if c.client != nil {
		return nil
	}
	config := clientv3.Config{Endpoints: []string{endpoints[c.member]}, Logger: zap.NewNop()}
	if dir := os.Getenv("QUORATE_CERTS"); dir != "" { // Read for each connection, because certificates are renewed.
		files := transport.TLSInfo{TrustedCAFile: dir + "/ca.crt", CertFile: dir + "/tls.crt", KeyFile: dir + "/tls.key"}
		if config.TLS, err = files.ClientConfig(); err != nil {
			return err
		}
	}
	if c.client, err = clientv3.New(config); err != nil {
		return err
	}
	return probe(c.client)
}

// closeOnFailure probes the member every second until done ends. Closing the client ends its calls and watches.
func closeOnFailure(done context.Context, client *clientv3.Client) {
	for time.Sleep(time.Second); done.Err() == nil; time.Sleep(time.Second) {
		if probe(client) != nil {
			client.Close()
		}
	}
}

// probe makes a linearizable read, which succeeds only if the member is up to date and reaches a majority.
func probe(client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(client.Ctx(), 2*time.Second)
	defer cancel()
	_, err := pb.NewClusterClient(client.ActiveConnection()).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	return err
}

func isUnavailable(err error) bool {
	known, _ := errors.AsType[rpctypes.EtcdError](err)
	return known.Code() == codes.Unavailable || status.Code(err) == codes.Unavailable
}
